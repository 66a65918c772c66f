# An image for check workers: Roadstead with cosign and Trivy. docs/guides/checks.md describes how to use it.
ARG ROADSTEAD_IMAGE=roadstead
# Verify these images, and then pin them by digest.
ARG COSIGN_IMAGE=ghcr.io/sigstore/cosign/cosign:v3.0.4
ARG TRIVY_IMAGE=ghcr.io/aquasecurity/trivy:0.70.0

FROM ${COSIGN_IMAGE} AS cosign
FROM ${TRIVY_IMAGE} AS trivy

FROM ${ROADSTEAD_IMAGE}
COPY --from=cosign /ko-app/cosign /usr/local/bin/
COPY --from=trivy /usr/local/bin/trivy /usr/local/bin/
# Workers do not listen on a port, so disable the inherited health check.
HEALTHCHECK NONE
