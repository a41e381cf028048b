# The images, for Docker, Podman and buildah: `docker build --target operator --tag localhost/mycelium/operator:dev .`, and in the same
# way `sidecar`, `devchain`, `example` and `bittensor-11`. `make install` and `make up CLUSTER=kind` use this file. `make release` does not.
# The targets `plugin` and `programs` are no images: with `--output DIRECTORY`, they write the plugin there, and the second one the sidecar too.
#
# Both base images must have the same version of Debian.
ARG RUST=1.100.1
ARG DEBIAN=bookworm
ARG RUST_IMAGE=docker.io/library/rust:${RUST}-${DEBIAN}
ARG BASE_IMAGE=docker.io/library/debian:${DEBIAN}-slim

# The compiler runs on the processor of the builder, also for another `--platform`. Only the targets with Python need an emulator then.
FROM --platform=$BUILDPLATFORM ${RUST_IMAGE} AS tools
ARG TARGETARCH
COPY e2e/compile.sh /usr/local/bin/compile
RUN compile prepare

FROM tools AS source
# A profile of Cargo.toml. `release` optimises more and takes longer, and `dev` is the quickest to build.
ARG PROFILE=release-lite
# The git commit that `--version` prints.
ARG COMMIT=
ENV PROFILE=${PROFILE} MYCELIUM_COMMIT=${COMMIT}
COPY . /checkout

# Each image compiles only its own program. The cache shares the dependencies between them, and with the next build.
FROM source AS build-operator
RUN --mount=type=cache,id=mycelium,target=/cache,sharing=locked compile operator

FROM source AS build-sidecar
RUN --mount=type=cache,id=mycelium,target=/cache,sharing=locked compile sidecar

FROM source AS build-devchain
RUN --mount=type=cache,id=mycelium,target=/cache,sharing=locked compile devchain

FROM source AS build-plugin
RUN --mount=type=cache,id=mycelium,target=/cache,sharing=locked compile plugin

FROM source AS build-wheel
RUN --mount=type=cache,id=mycelium,target=/cache,sharing=locked compile wheel

FROM scratch AS plugin
COPY --from=build-plugin /out/kubectl-mycelium /

FROM plugin AS programs
COPY --from=build-sidecar /out/mycelium-sidecar /

# The user and the certificates are copied, because a command would need the processor of the image.
FROM ${BASE_IMAGE} AS base
COPY --from=tools /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=tools /etc/passwd /etc/group /etc/
COPY --from=tools --chown=65532:65532 /home/mycelium /home/mycelium
USER 65532:65532
WORKDIR /home/mycelium

FROM base AS operator
COPY --from=build-operator /out/mycelium-operator /usr/bin/
ENTRYPOINT ["/usr/bin/mycelium-operator"]

FROM base AS sidecar
COPY --from=build-sidecar /out/mycelium-sidecar /usr/bin/
ENTRYPOINT ["/usr/bin/mycelium-sidecar"]

FROM base AS devchain
COPY --from=build-devchain /out/mycelium-devchain /usr/bin/
ENTRYPOINT ["/usr/bin/mycelium-devchain"]

FROM base AS example
USER root
# Older versions of buildah would not notice a changed wheel in a mount.
COPY --from=build-wheel /out /wheels
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates python3 python3-pip \
    && pip install --break-system-packages --no-cache-dir /wheels/*.whl \
    && ln -s python3 /usr/bin/python \
    && apt-get purge --yes --auto-remove python3-pip && rm -rf /var/lib/apt/lists/*
COPY python/examples/ /opt/mycelium/examples/
ENV PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1
USER 65532:65532
WORKDIR /opt/mycelium/examples
ENTRYPOINT ["/usr/bin/python3"]

# Stands for the image of a subnet's owner, so it has nothing of Mycelium. Its SDK works only on the development chain.
FROM ${BASE_IMAGE} AS bittensor-11
COPY e2e/beacon.py e2e/conformance/environments/requirements-bittensor-11.txt /opt/
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates python3-venv && rm -rf /var/lib/apt/lists/* \
    && python3 -m venv /opt/venv && /opt/venv/bin/pip install --no-cache-dir --requirement /opt/requirements-bittensor-11.txt \
    && python3 /opt/beacon.py /opt/venv
COPY e2e/subnet/v11/ /opt/subnet/v11/
ENV PATH=/opt/venv/bin:/usr/bin:/bin PYTHONUNBUFFERED=1
WORKDIR /opt/subnet/v11
CMD ["python3", "validator.py"]
