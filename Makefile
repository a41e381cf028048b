# Everything that can be done with this repository. `make help` lists the main targets, and CI calls the same targets.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
# Prerequisites run in the order in which they are listed, so that checks and downloads fail before the long compilation.
.NOTPARALLEL:

# Programs of the cluster, tools and base images. They are slow to build, so another checkout finds them here.
export MYCELIUM_HOME ?= $(HOME)/.cache/mycelium
# The folder of cargo and rust-analyzer, so that nothing is compiled twice.
export CARGO_TARGET_DIR ?= $(CURDIR)/target
# `release` tests the optimised programs, and takes much longer to compile.
export PROFILE ?= dev
# `--version` prints it. It is empty outside a git checkout.
export MYCELIUM_COMMIT := $(shell git rev-parse --short=8 HEAD 2>/dev/null)
BIN := $(CARGO_TARGET_DIR)/$(PROFILE:dev=debug)
VENV := $(MYCELIUM_HOME)/venv
# Programs of conda-forge: folder PACKAGE/VERSION.
TOOLS := $(MYCELIUM_HOME)/tools
DENY := $(TOOLS)/cargo-deny/0.19.0/bin/cargo-deny
MDBOOK := $(TOOLS)/mdbook/0.5.2/bin/mdbook
export NEXTEST := $(TOOLS)/cargo-nextest/0.9.132/bin/cargo-nextest
SHELLCHECK := $(TOOLS)/shellcheck/0.11.0/bin/shellcheck
export HELM := $(TOOLS)/$(subst =,/,$(shell grep helm e2e/programs/packages.txt))/bin/helm
# The charts must also work with Helm 4, which applies objects on the server.
export HELM_4 := $(TOOLS)/kubernetes-helm/4.2.0/bin/helm
# The tests of `import` compare with `docker compose config`.
export COMPOSE := $(TOOLS)/docker-compose/5.5.1/bin/docker-compose
GO := $(TOOLS)/$(subst =,/,$(shell grep go-nocgo e2e/programs/packages.txt))/bin/go
# For the judges and the linter. This Go only downloads and starts the toolchain that each go.mod names.
export PATH := $(dir $(GO)):$(PATH)
export GOTOOLCHAIN := auto
unexport GOROOT
# Programs that tests start.
export MYCELIUM_DEVCHAIN := $(BIN)/mycelium-devchain
export MYCELIUM_OPERATOR := $(BIN)/mycelium-operator
export MYCELIUM_PLUGIN := $(BIN)/kubectl-mycelium
export MYCELIUM_SIDECAR := $(BIN)/mycelium-sidecar
# The sidecar of `make install`, which the benchmarks compare with the optimised one.
export MYCELIUM_LITE_SIDECAR := $(CARGO_TARGET_DIR)/release-lite/mycelium-sidecar

.PHONY: help
help: ## List the main targets
	@awk 'BEGIN { FS = ":.*## " } /^[a-z0-9-]+:.*## / { printf "  %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

# ---- your cluster ------------------------------------------------------------------------------

# make passes the variables of its command line to the script.
.PHONY: install
install: ## Build and push the images, and install or upgrade Mycelium in the current cluster (REGISTRY=registry.example/me|k3s|kind, SET=, VALUES=)
	@charts/install.sh

# ---- without a cluster -------------------------------------------------------------------------

.PHONY: demo
demo: TO_COMPILE := the sidecar, the development chain and the Python package
demo: COMPILE_MINUTES := 10 to 25
demo: preflight-build $(VENV)/.demo announce package ## Show keyless validators, elections and the store, as processes. Needs no root (KEEP=1 keeps them running)
	@$(BUILD) --bin mycelium-devchain --bin mycelium-sidecar
	@$(VENV)/bin/pip install --quiet --force-reinstall --no-deps "$$(ls -t $(BIN)/wheels/*-abi3-*.whl | head -1)"
	@PYTHONPATH=e2e/subnet/tests:e2e/devchain/python exec $(VENV)/bin/python e2e/demo.py $(if $(filter-out 0,$(KEEP)),--keep)

# ---- the local cluster ---------------------------------------------------------------------------

# kind runs only on request, or if its cluster exists. Docker then compiles everything, so those recipes must not need Rust.
KIND_KUBECONFIG := $(MYCELIUM_HOME)/kind.kubeconfig$(addprefix -,$(filter-out mycelium,$(MYCELIUM_CLUSTER_NAME)))
CHOSEN_CLUSTER := $(or $(CLUSTER),$(if $(wildcard $(KIND_KUBECONFIG)),kind,local))
STARTED := $(shell date +%s 2>/dev/null)

.PHONY: up
up: TO_COMPILE := Mycelium, etcd and CoreDNS
up: COMPILE_MINUTES := 15 to 30
up: $(if $(filter kind,$(CHOSEN_CLUSTER)),,preflight $(VENV)/.build announce build package) ## Start Kubernetes, a chain, the operator and three subnets, and wait for revealed weights (NODES=3, CLUSTER=local|kind, STORE=mycelium)
ifeq ($(CHOSEN_CLUSTER),kind)
	@e2e/kind.sh up
else
	@# The processes of a cluster outlive make. So Ctrl-C removes a new cluster, but never one that has data.
	@if $(BIN)/mycelium-cluster kubeconfig >/dev/null 2>&1; then \
	  trap 'echo; echo "Interrupted. The cluster keeps running: make up continues, and make down removes it."' INT; \
	else \
	  trap 'echo; echo "Interrupted. Removing the unfinished cluster."; $(BIN)/mycelium-cluster down' INT; \
	fi; \
	$(BIN)/mycelium-cluster up $(addprefix --build-started=,$(STARTED))
endif

.PHONY: down
down: ## Remove the cluster
	@if [ -e '$(KIND_KUBECONFIG)' ] || [ '$(CLUSTER)' = kind ]; then e2e/kind.sh down; \
	elif [ -x $(BIN)/mycelium-cluster ]; then $(BIN)/mycelium-cluster down; \
	elif command -v cargo >/dev/null; then cargo run --quiet --profile $(PROFILE) -p e2e --bin mycelium-cluster -- down; \
	else echo 'There is no kind cluster. Removing a cluster of CLUSTER=local needs Rust.'; fi

.PHONY: kubeconfig
kubeconfig: ## Print the path of the cluster's kubeconfig
	@if [ -e '$(KIND_KUBECONFIG)' ]; then echo '$(KIND_KUBECONFIG)'; else $(BIN)/mycelium-cluster kubeconfig; fi

.PHONY: preflight preflight-build preflight-tests
preflight:
	@[ "$$(uname -s)" = Linux ] || { echo 'error: a cluster without Docker needs Linux: run `make up CLUSTER=kind`' >&2; exit 1; }
	@e2e/preflight.sh
preflight-build:
	@e2e/preflight.sh build
preflight-tests:
	@e2e/preflight.sh build
	@.ci/test --preflight $(or $(ONLY),$(TESTS))

# ---- building ------------------------------------------------------------------------------------

# The whole workspace is named so that the dependencies keep the features, and the builds, of the tests.
BUILD := cargo build --profile $(PROFILE) --workspace
# With `--zig`, maturin finds Zig through the Python in PATH.
MATURIN = PATH=$(VENV)/bin:$$PATH maturin build --quiet --manifest-path
# Panic messages contain the paths of dependencies, and the same commit should give the same program on every machine.
REPRODUCIBLE := RUSTFLAGS=--remap-path-prefix=$(or $(CARGO_HOME),$(HOME)/.cargo)=/cargo
# A wheel for users: on Linux, Zig links it for glibc 2.17 and newer.
PORTABLE := --release --out $(CARGO_TARGET_DIR)/wheels $(if $(filter Linux,$(shell uname)),--zig --compatibility manylinux2014)

# Each target that starts with a long compilation sets both variables.
.PHONY: announce
announce:
	@echo 'Compiling $(TO_COMPILE). From scratch, this takes $(COMPILE_MINUTES) minutes on two cores.'

.PHONY: build
build: ## Build the programs
	@$(BUILD) --bin kubectl-mycelium --bin mycelium-cluster --bin mycelium-devchain --bin mycelium-operator --bin mycelium-sidecar

# `maturin build` selects the features of one crate, and would compile 200 dependencies again. So maturin only writes the metadata.
.PHONY: package
package: $(VENV)/.build ## Build the Python package for this machine
ifeq ($(shell uname),Linux)
	@$(BUILD) --lib
	@rm -rf $(BIN)/package && mkdir -p $(BIN)/package $(BIN)/wheels
	@tar -c -C python/python --exclude=__pycache__ mycelium | tar -x -C $(BIN)/package
	@strip -o $(BIN)/package/mycelium/_native.abi3.so $(BIN)/lib_native.so
	@cd python && PATH=$(VENV)/bin:$$PATH maturin pep517 write-dist-info --compatibility linux --metadata-directory $(BIN)/package >/dev/null
	@SOURCE_DATE_EPOCH=0 $(VENV)/bin/wheel pack --dest-dir $(BIN)/wheels $(BIN)/package
else
	@$(MATURIN) python/Cargo.toml --profile $(PROFILE) --out $(BIN)/wheels
endif

.PHONY: wheel
wheel: $(VENV)/.build ## Build the wheels of the Python package, the development chain and the sidecar for users, in target/wheels
	@# pip cannot install `*.whl` if an earlier version is still there.
	@rm -f $(CARGO_TARGET_DIR)/wheels/*.whl
	@$(REPRODUCIBLE) $(MATURIN) python/Cargo.toml $(PORTABLE)
	@$(REPRODUCIBLE) $(MATURIN) e2e/devchain/Cargo.toml $(PORTABLE)
	@$(REPRODUCIBLE) $(MATURIN) sidecar/Cargo.toml $(PORTABLE)

# The wheel for all versions of Python does not work without the GIL.
FREE_THREADED := $(TOOLS)/python-freethreading/3.14/bin/python

.PHONY: free-threaded-wheel
free-threaded-wheel: $(FREE_THREADED) $(VENV)/.build ## Build the wheel of the Python package for free-threaded Python 3.14
	@$(REPRODUCIBLE) $(MATURIN) python/Cargo.toml $(PORTABLE) --interpreter $<

.PHONY: sdist
sdist: $(VENV)/.build ## Build the source package for Python, and a wheel from it in an empty environment (takes minutes)
	@rm -rf $(CARGO_TARGET_DIR)/sdist && mkdir -p $(CARGO_TARGET_DIR)/sdist
	@$(VENV)/bin/maturin sdist --manifest-path python/Cargo.toml --out $(CARGO_TARGET_DIR)/sdist
	@# In another folder, pip does not find the settings and build results of this one.
	@cd / && env -u CARGO_TARGET_DIR $(VENV)/bin/pip wheel --quiet --no-deps --wheel-dir $(CARGO_TARGET_DIR)/sdist $(CARGO_TARGET_DIR)/sdist/*.tar.gz

.PHONY: release
release: ## Publish images and charts to an OCI registry (REGISTRY=registry.example/mycelium, TAG=0.2.0)
	@: $(if $(REGISTRY),,$(error REGISTRY is not set: name a registry and a path in it, such as REGISTRY=registry.example/mycelium))
	@: $(if $(TAG),,$(error TAG is not set: name the version of the release, such as TAG=0.2.0))
	@$(REPRODUCIBLE) $(MAKE) --no-print-directory build package PROFILE=release
	@$(CARGO_TARGET_DIR)/release/mycelium-cluster release --registry '$(REGISTRY)' --tag '$(TAG)'

.PHONY: generate
generate: build $(VENV)/.test ## Generate the CRDs, the description of the sidecar's API and docs/reference from the code
	@.ci/publish copy-version
	@$(BUILD) --bin crdgen
	@$(BIN)/mycelium-sidecar openapi >sidecar/openapi.json.new
	@mv sidecar/openapi.json.new sidecar/openapi.json
	@$(BIN)/crdgen charts/mycelium-crds/templates
	@$(VENV)/bin/python e2e/compatibility/reference.py

.PHONY: generate-etcd
generate-etcd: ## Generate the messages of etcd's API from sidecar/etcd/api/proto
	@cargo run --quiet --manifest-path sidecar/etcd/api/generate/Cargo.toml
	@cargo fmt -p sidecar-etcd-api

# ---- tests -----------------------------------------------------------------------------------------

# The prerequisites of all test targets. The argument lists further tools.
TESTED = preflight-tests $(VENV)/.test $(VENV)/.libraries $(NEXTEST) test-tools $(1) announce build package
test test-all test-long: TO_COMPILE := all programs and their tests
test test-all test-long: COMPILE_MINUTES := 15 to 30

# `ONLY` names parts or steps. `.ci/test --list` shows them, and when each has last run.
.PHONY: test test-all test-long
test: TESTS := quick
test: $(call TESTED,$(if $(ONLY),$(GO))) ## Test all crates, the Python package and the hook in short forms, without root (TEST_SEED=0)
	@.ci/test $(or $(ONLY),$(TESTS))

test-all: TESTS := all
test-all: $(call TESTED,$(GO)) ## Also test other clients, and Kubernetes as root. Most parts take under 15 minutes (ONLY=parts in CONTRIBUTING.md)
	@.ci/test $(or $(ONLY),$(TESTS))

test-long: TESTS := long
test-long: $(call TESTED,$(GO)) ## Run all tests, with a new seed. A part takes up to two hours (ONLY=parts in CONTRIBUTING.md)
	@.ci/test --new-seed $(or $(ONLY),$(TESTS))

# The steps of `.ci/test` call most of the following targets. Contributors call them to select single cases.

# The whole workspace is named so that the dependencies keep the features, and the builds, of the tests.
SIMULATE := cargo test --quiet --profile $(PROFILE) --workspace --lib -- --exact --nocapture

# Simulate one hotkey on several subnets, the whole operator, and groups under faults (SEEDS=1000, SEED=n repeats one).
# `simulate-releases` sends many releases to one validator (RELEASES=1000).
SIMULATIONS := $(addprefix simulate-,signer fleet failover watchtower raft releases)
.PHONY: simulate $(SIMULATIONS)
simulate: $(SIMULATIONS)
simulate-signer:
	@SEEDS=$(or $(SEEDS),10000) $(SIMULATE) simulation::schedules_of_submissions_include_each_request_once_or_report_that_it_failed
simulate-fleet:
	@SEEDS=$(or $(SEEDS),1000) $(SIMULATE) simulation::fleets_converge_to_the_same_state_whatever_happens
simulate-failover:
	@SEEDS=$(or $(SEEDS),100) $(SIMULATE) simulation::failover::every_subnet_continues_when_kube_nodes_fail
simulate-watchtower:
	@SEEDS=$(or $(SEEDS),100) $(SIMULATE) simulation::watchtower::the_newest_release_runs_in_the_end_if_it_works_under_watchtower
simulate-releases:
	@RELEASES=$(or $(RELEASES),1000) $(SIMULATE) $(addprefix simulation::endurance::nothing_grows_with_the_number_of_,images git_commits)
simulate-raft:
	@SEEDS=$(or $(SEEDS),100) cargo test --quiet --profile $(PROFILE) --workspace --test cluster -- --nocapture schedules::

# Let random events happen on the running local cluster, and check that weights continue with one signer (SEEDS=20, SEED=n repeats one).
.PHONY: seeds
seeds:
	@SEEDS=$(or $(SEEDS),20) cargo test --quiet --profile $(PROFILE) --workspace --test suites -- --ignored --nocapture --test-threads=1 schedules

# Run unmodified clients against the development chain (ONLY=part of a name, GATEWAY=1).
.PHONY: conformance
conformance: $(VENV)/.build build
	@$(BUILD) --bin conformance-subxt
	@e2e/conformance/run.py $(if $(ONLY),--only "$(ONLY)") $(if $(GATEWAY),--gateway)

# Run the tests of Fiber against the Python package (FIBER_DIR=checkout of Fiber).
.PHONY: fiber-tests
fiber-tests: package
	@.ci/fiber-tests '$(FIBER_DIR)'

# Versions of Python, as packages of conda-forge.
PYTHONS := $(addprefix python/,3.10 3.11 3.12 3.13 3.14 3.15) python-freethreading/3.14

# Run the tests of the Python package on Python 3.10 to 3.15 (PYTHONS=python/3.10, QUICK=1).
.PHONY: python-versions
python-versions: build package $(PYTHONS:%=$(TOOLS)/%/bin/python)
	@$(if $(findstring freethreading,$(PYTHONS)),$(MATURIN) python/Cargo.toml --profile $(PROFILE) --compatibility linux --out $(BIN)/wheels --interpreter $(FREE_THREADED),true)
	@QUICK=$(QUICK) .ci/test --pythons $(PYTHONS:%=$(TOOLS)/%/bin/python)

UV := $(TOOLS)/uv/0.12.21/bin/uv
PM2 := $(MYCELIUM_HOME)/pm2/node_modules/.bin/pm2

# Run programs without a key: all library versions, Python 3.9 and 3.12, uv and pm2 (ONLY=part of a name).
.PHONY: subnets
subnets: build package $(VENV)/.test $(UV) $(PM2) $(TOOLS)/python/3.9/bin/python $(TOOLS)/python/3.12/bin/python
	@cd e2e/subnet && PYTHONPATH=$(CURDIR)/e2e/devchain/python:$(BIN)/package UV=$(UV) PM2=$(PM2) $(VENV)/bin/python -m pytest -q -n 2 -k '$(ONLY)'

# Judge the store with etcd's own client and checker (ONLY=etcdctl|access|etcd-client|history|planted|group|perf|scans|roles|outside|tokens|clients|outages|update|mixed, BEFORE=older sidecar for the last two).
.PHONY: judge
judge: $(VENV)/.interpreter $(GO) build
	@MYCELIUM_SIDECAR_BEFORE=$(BEFORE) $(VENV)/bin/python e2e/judges/run.py $(if $(ONLY),--only $(ONLY))

# ---- measurements ------------------------------------------------------------------------------------

REPORT := $(CURDIR)/target/bench/report.json
# The name of such a program in ONLY selects all its measurements.
BENCHES := build devchain failover operator sidecar store updates
COMMA := ,

.PHONY: bench
bench: ## Measure the optimised programs, and write the tables of docs/benchmarks.md. ONLY=prefix,prefix measures others, and leaves the page alone
	@rm -f $(REPORT)
ifneq ($(findstring store,$(or $(ONLY),store)),)
	@cargo build --profile release-lite --workspace --bin mycelium-sidecar
endif
ifeq ($(ONLY),)
	@# A missed limit is written too. The page has no row for 10,000 nodes.
	@status=0; NODES_MAX=2000 $(MAKE) --no-print-directory measure PROFILE=release ONLY="$$(e2e/benches/page.py names)" || status=$$?; \
	e2e/benches/page.py write $(REPORT) && exit $$status
else
	@$(MAKE) --no-print-directory measure PROFILE=release
	@e2e/benches/page.py check $(REPORT) $(filter-out $(BENCHES),$(subst $(COMMA), ,$(ONLY)))
endif

NOISY_REPORTS := $(foreach run,1 2 3 4 5,$(CURDIR)/target/bench/noisy-$(run).json)

.PHONY: bench-noisy
bench-noisy: ## Run the noisy measurements five times, and write their medians and ranges to docs/benchmarks.md
	@rm -f $(NOISY_REPORTS)
	@for report in $(NOISY_REPORTS); do \
	  $(MAKE) --no-print-directory measure PROFILE=release ONLY="$$(e2e/benches/page.py noisy-names)" REPORT=$$report; \
	done
	@e2e/benches/page.py write-noisy $(NOISY_REPORTS)

.PHONY: measure
measure: build package $(GO) $(PM2) $(VENV)/.test
	@# The whole workspace is named so that the dependencies keep the features, and the builds, of the tests.
	@# The failover is measured on the cluster of the tests, next to that of `make up`.
	@MYCELIUM_CLUSTER_NAME=mycelium-test MYCELIUM_NETWORK=$(or $(TEST_NETWORK),10.46.0.0/15) PM2=$(PM2) \
		cargo bench --quiet --profile $(PROFILE) --workspace $(addprefix --bench ,$(BENCHES)) --no-fail-fast -- --only '$(ONLY)' \
		--report $(REPORT)

# ---- checks ------------------------------------------------------------------------------------------

# The Python code of the documentation.
SNIPPETS := $(CARGO_TARGET_DIR)/snippets

.PHONY: check
check: $(DENY) $(GO) $(HELM) $(SHELLCHECK) $(VENV)/.test ## Run the quick checks: format, licences, layers, charts, Python, shell, Go
	@cargo fmt --all --check
	@$(DENY) --log-level error check bans licenses sources
	@$(VENV)/bin/python .ci/charts $(HELM)
	@.ci/lint $(SHELLCHECK)
	@$(VENV)/bin/mypy --strict .ci/test .ci/runner
	@$(VENV)/bin/mypy --strict e2e/benches/page.py e2e/interpreter.py
	@cd e2e/compatibility && MYPYPATH=../devchain/python:../../python/python $(VENV)/bin/mypy --strict --follow-imports=silent .
	@cd python && $(VENV)/bin/mypy
	@cd python && $(VENV)/bin/pyright --pythonpath $(VENV)/bin/python
	@rm -rf $(SNIPPETS) && cd python && $(VENV)/bin/python tests/snippets.py $(SNIPPETS) && $(VENV)/bin/mypy $(SNIPPETS) && \
	  $(VENV)/bin/pyright --pythonpath $(VENV)/bin/python $(SNIPPETS)
	@cd e2e/judges && $(VENV)/bin/mypy --strict *.py
	@cd e2e/conformance && $(VENV)/bin/mypy --strict --ignore-missing-imports run.py clients/operations.py
	@cd operator/installer && $(VENV)/bin/mypy --strict src
	@cd operator/plugin/src && $(VENV)/bin/mypy --strict migrate/prepare/load_check.py migrate/adopt/pm2/packages.py
	@cd sidecar/hook && $(VENV)/bin/mypy --strict src probe.py
	@cd e2e/subnet && $(VENV)/bin/mypy *.py && $(VENV)/bin/mypy v11
	@MYPYPATH=e2e/subnet/tests:e2e/devchain/python:python/python $(VENV)/bin/mypy --strict --follow-imports=silent e2e/subnet/tests/world.py e2e/beacon.py e2e/demo.py
	@cd e2e/endurance && $(VENV)/bin/mypy
	@cd e2e/benches/sidecar && MYPYPATH=../../subnet/tests:../../devchain/python $(VENV)/bin/mypy --strict doctor.py health.py hook.py fleet.py faults.py stray.py validators.py
	@cd e2e/benches/sidecar && $(VENV)/bin/mypy --strict --ignore-missing-imports validator.py
	@MYPYPATH=python/python $(VENV)/bin/mypy --strict --follow-imports=silent e2e/benches/store/leader.py e2e/benches/store/client_loads.py e2e/benches/sidecar/signed_requests.py
	@MYPYPATH=python/python:e2e/devchain/python:e2e/judges $(VENV)/bin/mypy --strict --follow-imports=silent e2e/benches/store/client.py

# In the dev profile, Clippy and rustdoc share the macros and build scripts of the tests.
.PHONY: lint
lint: ## Run clippy; warnings are errors
	@cargo clippy --workspace --all-targets -- -D warnings

# C code of dependencies needs a compiler for the target, and Zig is one.
ZIG_CC := $(VENV)/bin/maturin zig cc -- -target aarch64-macos

.PHONY: check-macos
check-macos: $(VENV)/.build ## Check that the Python package, the development chain, the sidecar and the plugin compile for macOS
	@rustup target add aarch64-apple-darwin
	@PATH=$(VENV)/bin:$$PATH CC_aarch64_apple_darwin='$(ZIG_CC)' AR_aarch64_apple_darwin='$(VENV)/bin/maturin zig ar --' CRATE_CC_NO_DEFAULTS=1 \
	  cargo check --target aarch64-apple-darwin -p python -p e2e-devchain -p sidecar -p kubectl-mycelium

.PHONY: docs
docs: $(MDBOOK) ## Build the documentation: docs/ into target/book, and that of the code; broken links are errors
	@$(MDBOOK) build --dest-dir $(CURDIR)/target/book docs
	@# A link to a private item is not broken, because private items are documented too.
	@RUSTDOCFLAGS="-D warnings -A rustdoc::private-intra-doc-links" cargo doc --keep-going --workspace --no-deps --document-private-items

.PHONY: verify
verify: check lint docs ## Run everything that changes no file of the checkout and needs no cluster, apart from tests

.PHONY: advisories
advisories: $(DENY) ## Report dependencies with known vulnerabilities (needs the internet)
	@$(DENY) --log-level error check advisories

# ---- tools ---------------------------------------------------------------------------------------------

# The script runs every time, and changes this file only if it replaces the environment.
.PHONY: always
$(VENV)/.interpreter: always
	@e2e/interpreter.py

$(VENV)/.build: python/requirements-build.txt $(VENV)/.interpreter
	@$(VENV)/bin/pip install --quiet -r $<
	@touch $@

# Each Bittensor library has an environment of its own, which is patched to work with the development chain.
LIBRARY_SOURCES := $(wildcard e2e/conformance/environments/requirements-*.txt) e2e/beacon.py

$(VENV)/.demo: python/requirements-test.txt $(LIBRARY_SOURCES) $(VENV)/.build
	@echo 'Installing the Bittensor SDK, with the beacon key of the development chain'
	@$(VENV)/bin/pip install --quiet --constraint $< h11 pydantic
	@e2e/conformance/run.py --python bittensor-11 >/dev/null
	@touch $@

# The libraries that `make test` uses. Other parts install theirs when they run.
$(VENV)/.libraries: $(LIBRARY_SOURCES) $(VENV)/.build
	@echo 'Installing the Bittensor libraries'
	@printf '%s\n' bittensor-10 bittensor-11 substrate-interface turbobt | xargs -P 2 -n 1 e2e/conformance/run.py --python >/dev/null
	@touch $@

# Installs Helm and Docker Compose for a plain `cargo test`, which finds these links without the variables of this file.
.PHONY: test-tools
test-tools: $(HELM) $(HELM_4) $(COMPOSE)
	@mkdir -p $(MYCELIUM_HOME)/test-tools
	@ln -sf $(HELM) $(COMPOSE) $(MYCELIUM_HOME)/test-tools

$(VENV)/.test: python/requirements-test.txt .ci/requirements.txt $(VENV)/.build
	@echo 'Installing the Python packages of the tests'
	@$(VENV)/bin/pip install --quiet -r $< -r .ci/requirements.txt
	@touch $@

$(PM2): e2e/subnet/tests/pm2/package-lock.json
	@mkdir -p $(MYCELIUM_HOME)/pm2 && cp -r $(<D)/. $(MYCELIUM_HOME)/pm2
	@cd $(MYCELIUM_HOME)/pm2 && npm ci --ignore-scripts --no-update-notifier --loglevel error
	@touch $@

$(TOOLS)/%: | $(VENV)/.build
	@$(VENV)/bin/python e2e/conda.py $(TOOLS)/$(word 1,$(subst /, ,$*))/$(word 2,$(subst /, ,$*)) $(word 1,$(subst /, ,$*))=$(word 2,$(subst /, ,$*))

include .ci/publish.mk
