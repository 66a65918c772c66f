# The image of a worker: Roadstead with cosign and Trivy. docs/guides/checks.md describes how to use it.
ARG ROADSTEAD_IMAGE=roadstead
# Give these by digest, once you have verified them.
ARG COSIGN_IMAGE=ghcr.io/sigstore/cosign/cosign:v3.0.4
ARG TRIVY_IMAGE=ghcr.io/aquasecurity/trivy:0.70.0

FROM ${COSIGN_IMAGE} AS cosign
FROM ${TRIVY_IMAGE} AS trivy

FROM ${ROADSTEAD_IMAGE}
COPY --from=cosign /ko-app/cosign /usr/local/bin/
COPY --from=trivy /usr/local/bin/trivy /usr/local/bin/
# A worker has no port.
HEALTHCHECK NONE
