# The image: one static program, its licence notices, and what it looks for in a file system. Each architecture is built on a machine of its own kind:
#
#   docker build -t REGISTRY/norn:0.10.0-amd64 .
#   docker buildx imagetools create -t REGISTRY/norn:0.10.0 REGISTRY/norn:0.10.0-amd64 REGISTRY/norn:0.10.0-arm64
FROM rust:1-bookworm AS build
WORKDIR /source
# This file chooses the compiler, whichever one the image has.
COPY rust-toolchain.toml .
RUN rustup toolchain install --no-self-update
COPY . .
# Kernels for arm64 have pages of up to 64 KiB; the allocator must be built for the largest.
RUN if [ "$(uname -m)" = aarch64 ]; then export JEMALLOC_SYS_WITH_LG_PAGE=16; fi; \
    export RUSTFLAGS='-C target-feature=+crt-static' HOST="$(rustc -vV | sed -n 's/^host: //p')"; \
    cargo build --profile dist --locked --package norn --target "$HOST" && \
    mkdir /image && mv "target/$HOST/dist/norn" /image/ && \
    mkdir -p /image/etc/ssl/certs && cp /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/ && \
    mkdir -m 1777 /image/tmp && mkdir -p /owned/data && \
    echo 'norn:x:65532:65532::/:' >/image/etc/passwd
RUN .ci/licenses /image/licenses

# .ci/release replaces the stage above with a folder of the same layout.
FROM scratch
COPY --from=build /image/ /
# The default data directory, so that `docker run IMAGE standalone` can write.
COPY --from=build --chown=65532:65532 /owned/ /
USER 65532:65532
ENTRYPOINT ["/norn"]
