# Publishes a release for each tag `vVERSION`: programs, Debian packages and the container image, for amd64 and arm64, and the Helm
# chart. The checks test amd64 only.
name: release

on:
  push:
    tags: ["v*"]

permissions: {}

jobs:
  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    # The program runs on this version of Debian and later ones.
    container: rust:1.95-bookworm
    permissions:
      contents: read
    defaults:
      run:
        shell: bash
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - run: deploy/release release compile files
      - name: The tag is the version
        run: test "$(target/dist/roadstead --version)" = "roadstead ${GITHUB_REF_NAME#v}"
      # Artifacts do not keep the modes of files.
      - run: tar -cf "rootfs-$ARCHITECTURE.tar" "target/dist/rootfs-$ARCHITECTURE"
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: ${{ matrix.architecture }}
          path: |
            release
            rootfs-*.tar

  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write # the release
      packages: write # the image and the chart
      id-token: write # signatures without a stored key
      attestations: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/download-artifact@634f93cb2916e3fdff6788551b99b062d0335ce0 # v5.0.0
        with:
          path: built
          merge-multiple: true
      - name: Push the image
        id: image
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,} version=${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for architecture in amd64 arm64; do
            tar -xf "built/rootfs-$architecture.tar"
            ARCHITECTURE=$architecture IMAGE=$image deploy/release built/release image
            docker push "$image:$version-$architecture"
          done
          docker buildx imagetools create --tag "$image:$version" "$image:$version-amd64" "$image:$version-arm64"
          digest=$(docker buildx imagetools inspect "$image:$version" --format '{{.Manifest.Digest}}')
          printf '%s\n' "name=$image" "digest=$digest" >>"$GITHUB_OUTPUT"
      - name: Sign the image
        uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-name: ${{ steps.image.outputs.name }}
          subject-digest: ${{ steps.image.outputs.digest }}
          push-to-registry: true
      - name: Push the chart
        env:
          IMAGE: ${{ steps.image.outputs.name }}
        run: |
          version=${GITHUB_REF_NAME#v}
          deploy/release built/release chart sums
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push "built/release/roadstead-$version.tgz" "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - name: Sign the files
        uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-path: built/release/*
      - name: Create the release
        env:
          IMAGE: ${{ steps.image.outputs.name }}@${{ steps.image.outputs.digest }}
        run: |
          options=()
          if [[ $GITHUB_REF_NAME == *-* ]]; then options+=(--prerelease); fi
          gh release create "$GITHUB_REF_NAME" built/release/* --verify-tag --title "Roadstead ${GITHUB_REF_NAME#v}" "${options[@]}" --notes "\
          The [changelog](https://github.com/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md) lists the changes.

          - Image: \`$IMAGE\`
          - Helm chart: \`oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts/roadstead\`
          - The files and images for arm64 are **not tested**.
          - To verify a file: \`gh attestation verify FILE --repo $GITHUB_REPOSITORY\`"
