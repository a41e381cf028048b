# The targets that only the workflows in .github need. RELEASING.md describes a release.

ACTIONLINT := $(TOOLS)/actionlint/1.7.12/bin/actionlint
export CRANE := $(TOOLS)/crane/0.21.6/bin/crane
export DOCKER_REGISTRY := $(MYCELIUM_HOME)/docker-registry/usr/bin/docker-registry
# The files of a release on GitHub: folders `programs` and `python`.
export ASSETS := $(CARGO_TARGET_DIR)/assets
export DIST ?= $(CARGO_TARGET_DIR)/dist

check: check-ci

.PHONY: check-ci
check-ci: $(ACTIONLINT) $(SHELLCHECK) $(VENV)/.test ## Check the workflows with actionlint, and that all versions agree
	@$(ACTIONLINT) -shellcheck $(SHELLCHECK) -pyflakes=
	@$(VENV)/bin/mypy --strict .ci/publish
	@.ci/publish check

# ---- a new machine ---------------------------------------------------------------------------------

# Packages that are there already keep their version. They must not start services.
APT_INSTALL := apt-get update --quiet && DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 apt-get install --quiet --yes --no-install-recommends --no-upgrade
# The version of Debian 12 is too old.
RUNNER_TOOLS := $(TOOLS)/nodejs/26.10.0/bin/node

.PHONY: runner
runner: ## Prepare a new machine with rustup for builds: Debian as root, or macOS
	@[ "$$(uname)" != Linux ] || { $(APT_INSTALL) ca-certificates g++ git python3-dev python3-pip python3-venv; }
	@# In a container, the checkout belongs to another user.
	@git rev-parse HEAD >/dev/null 2>&1 || git config --system --add safe.directory '*'
	@rustup show active-toolchain || rustup toolchain install

# Programs that only tests start, and those of the local cluster.
TEST_PACKAGES := buildah chromium curl procps redis-server catatonit containerd containernetworking-plugins iproute2 ipset iptables python3 runc

# Install the Debian packages that `make test-all` needs, as root.
.PHONY: test-packages
test-packages:
	@# A program can also come from another package, as Docker's containerd does. Debian's package would remove that one.
	@missing=$$(for package in $(TEST_PACKAGES); do \
	  command -v $${package/#python3//usr/bin/python3} >/dev/null || dpkg-query --status $$package 2>&1 | grep 'ok installed' >/dev/null || echo $$package; \
	done); [ -z "$$missing" ] || { $(APT_INSTALL) $$missing; }

# Prepare a new Debian machine for checks and tests too, and print the folders that PATH needs.
.PHONY: test-runner
test-runner: runner test-packages
	@$(APT_INSTALL) kmod
	@$(MAKE) --no-print-directory $(RUNNER_TOOLS)
	@printf '%s\n' $(dir $(RUNNER_TOOLS)) | tee -a "$${GITHUB_PATH:-/dev/null}"

.PHONY: test-matrix
test-matrix:
	@.ci/test --matrix "$$GROUP" | tee -a "$${GITHUB_OUTPUT:-/dev/null}"

# ---- a release on GitHub -------------------------------------------------------------------------------

.PHONY: check-tag
check-tag: ## Check that Cargo.toml and the charts have the version of a tag (GIT_TAG=v0.2.0)
	@.ci/publish check

PROGRAMS := operator/plugin sidecar

# A release is optimised, unless the command line has PROFILE=dev.
DIST_PROFILE := $(if $(filter command line,$(origin PROFILE)),$(PROFILE),release)
DIST_BIN := $(CARGO_TARGET_DIR)/$(DIST_PROFILE:dev=debug)

.PHONY: dist
dist: ## Write the programs, images, charts, sums and install.sh of a release to target/dist (DIST_URL=, REGISTRY=)
	@mkdir -p $(DIST) && rm -f $(DIST)/{kubectl-mycelium-*.tar.gz,mycelium-*gz}
ifeq ($(DIST_PROFILE),dev)
	@$(MAKE) --no-print-directory build package
	@.ci/publish pack $(DIST_BIN)/kubectl-mycelium $(DIST_BIN)/mycelium-sidecar
else
	@[ "$$(uname)" != Linux ] || $(REPRODUCIBLE) $(MAKE) --no-print-directory build package PROFILE=release
	@$(MAKE) --no-print-directory program-assets
endif
	@MYCELIUM_CLUSTER=$(DIST_BIN)/mycelium-cluster .ci/publish dist

# Install the files of `make dist` on this machine, with k3s, and wait for weights on the development chain.
.PHONY: first-weights
first-weights:
	@e2e/first-weights.sh $(DIST)

# The release gets the sums of all systems in one file.
.PHONY: assets
assets: dist wheel-assets ## Build the files of `make dist` and the wheels for this system, in target/assets
	@rm -rf $(ASSETS)/programs && cp -R $(DIST) $(ASSETS)/programs && rm $(ASSETS)/programs/SHA256SUMS

# maturin links a program for old versions of glibc, and checks the result. Its wheel is only the wrapping.
.PHONY: program-assets
program-assets: $(VENV)/.build
	@rm -rf $(CARGO_TARGET_DIR)/program-wheels
	@for folder in $(PROGRAMS); do \
	  $(REPRODUCIBLE) $(MATURIN) $$folder/Cargo.toml --locked --bindings bin --strip $(patsubst %/wheels,%/program-wheels,$(PORTABLE)) || exit; \
	done
	@.ci/publish pack $(CARGO_TARGET_DIR)/program-wheels/*.whl

.PHONY: wheel-assets
wheel-assets:
	@$(MAKE) --no-print-directory wheel free-threaded-wheel
	@mkdir -p $(ASSETS)/python && cp $(CARGO_TARGET_DIR)/wheels/*.whl $(ASSETS)/python

.PHONY: source-asset
source-asset: sdist ## Add the source package for Python to target/assets
	@mkdir -p $(ASSETS)/python && cp $(CARGO_TARGET_DIR)/sdist/*.tar.gz $(ASSETS)/python

.PHONY: publish-images publish-charts
publish-images: ## Publish the charts, and the images for this architecture (GIT_TAG, and REGISTRY or GITHUB_REPOSITORY)
	@.ci/publish images
publish-charts: publish-images

.PHONY: publish-assets
publish-assets: ## Create the release on GitHub from target/assets, with checksums (GIT_TAG, needs gh)
	@.ci/publish assets

# Add the files in target/assets that the release on GitHub does not have yet.
.PHONY: publish-more-assets
publish-more-assets:
	@.ci/publish more-assets

.PHONY: test-publish
test-publish: $(CRANE) $(DOCKER_REGISTRY) $(VENV)/.test
	@cd .ci/tests && $(VENV)/bin/python -m pytest -q registry.py

$(DOCKER_REGISTRY):
	@mkdir -p $(MYCELIUM_HOME)/docker-registry
	@cd $(MYCELIUM_HOME)/docker-registry && apt-get download docker-registry && dpkg-deb --extract docker-registry_*.deb . && rm docker-registry_*.deb
