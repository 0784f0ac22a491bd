# A tag vVERSION publishes a release. A manual run on a branch builds the same files, and publishes nothing.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

concurrency: release-${{ github.ref }}

defaults:
  run:
    shell: bash

jobs:
  checks:
    uses: ./.github/workflows/ci.yml

  build:
    strategy:
      fail-fast: false
      matrix:
        # Each processor has its own runner, because PGO's training runs the executable.
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 360
    env:
      RUSTUP_TOOLCHAIN: "1.100"
      IMAGE_SOURCE: ${{ github.server_url }}/${{ github.repository }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - if: github.ref_type == 'tag'
        run: deploy/package/release.sh notes "$GITHUB_REF_NAME"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools --no-self-update
      - if: runner.os == 'Linux'
        uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - if: runner.os == 'Linux'
        # The image copies the last three.
        run: sudo apt-get update && sudo apt-get install -y nghttp2-client podman libc6 libgcc-s1 ca-certificates
      - run: deploy/package/release.sh build dist
      - run: tests/real/archive.sh dist/files/*.tar.gz
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}
          path: dist
          compression-level: 0
          if-no-files-found: error

  publish:
    needs: [checks, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      attestations: write
      contents: write
      id-token: write
      packages: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          path: dist
          merge-multiple: true
      - run: echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
      - run: deploy/package/release.sh assemble dist "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME" "$IMAGE"
      # Profile-guided builds differ from run to run, so a second run would replace what users have verified.
      - name: Refuse to replace a published release
        if: github.ref_type == 'tag'
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          is_complete='(.isDraft | not) and any(.assets[]; .name == "SHA256SUMS")'
          if [ "$(gh release view "$GITHUB_REF_NAME" --json isDraft,assets --jq "$is_complete")" = true ]; then
            echo "error: $GITHUB_REF_NAME is already published; release a new version" >&2
            exit 1
          fi
      - name: Push the image
        if: github.ref_type == 'tag'
        id: image
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          podman login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          digest=$(deploy/package/release.sh push dist "$IMAGE")
          echo "digest=$digest" >>"$GITHUB_OUTPUT"
      # Most plans have attestations only for public repositories.
      - if: github.ref_type == 'tag' && !github.event.repository.private
        uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ steps.image.outputs.digest }}
      - if: github.ref_type == 'tag' && !github.event.repository.private
        uses: actions/attest-build-provenance@v3
        with:
          subject-path: dist/files/*
      - name: Publish the files
        if: github.ref_type == 'tag'
        env:
          GH_TOKEN: ${{ github.token }}
          IS_PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          home=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY
          {
            echo "    curl -fsSL $home/releases/download/$GITHUB_REF_NAME/install.sh | sh"
            echo "    docker pull $IMAGE:${GITHUB_REF_NAME#v}"
            deploy/package/release.sh notes "$GITHUB_REF_NAME" | sed -E "s|\]\(([^:)]+)\)|]($home/blob/$GITHUB_REF_NAME/\1)|g"
          } >notes.md
          # The release may exist, from GitHub's form or from an interrupted run.
          gh release view "$GITHUB_REF_NAME" &>/dev/null ||
            gh release create "$GITHUB_REF_NAME" --verify-tag --draft --notes-file notes.md
          # The checksums go last, so they mark a complete release.
          gh release upload "$GITHUB_REF_NAME" --clobber dist/files/{install.sh,portolan*}
          gh release upload "$GITHUB_REF_NAME" --clobber dist/files/SHA256SUMS
          gh release edit "$GITHUB_REF_NAME" --draft=false --prerelease="$IS_PRERELEASE"
