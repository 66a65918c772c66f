# The container image: the server and the load driver, their libraries and certificate authorities, without a shell.
#
# From source, in the root of the repository:
#
#   docker build --tag roadstead --file deploy/Dockerfile .
#
# With a program that is already built, on Debian:
#
#   deploy/rootfs.sh target/dist/roadstead target/rootfs
#   docker build --tag roadstead --file deploy/Dockerfile --build-arg FILES=prebuilt target/rootfs
#
# Needs BuildKit, which skips the stage that is not used.
ARG FILES=compiled

FROM rust:1.95-slim-trixie AS compiled
WORKDIR /source
COPY . .
RUN cargo build --locked --profile dist -p roadstead -p roadstead-loadtest && deploy/rootfs.sh target/dist/roadstead /rootfs

FROM scratch AS prebuilt
COPY . /rootfs

FROM ${FILES} AS files

FROM scratch
LABEL org.opencontainers.image.title="Roadstead" \
    org.opencontainers.image.description="A pull-through cache for container images" \
    org.opencontainers.image.licenses="Apache-2.0"
COPY --from=files /rootfs /
USER 65532:65532
# Creates the directory, owned by this user. The default data directories are relative to it.
WORKDIR /data
EXPOSE 8080
ENTRYPOINT ["/usr/local/bin/roadstead"]
# Other commands of a container replace these flags, so that they do not override a configuration file.
CMD ["serve", "--listen", "0.0.0.0:8080"]
HEALTHCHECK --interval=5s --timeout=5s --start-period=30s CMD ["/usr/local/bin/roadstead", "healthcheck"]
