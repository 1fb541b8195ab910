# Builds the packages of a release for amd64 and arm64, and attaches them to a draft release on GitHub.
# It publishes to no registry. Started by hand, it only keeps them as artifacts.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    outputs:
      version: ${{ steps.read.outputs.version }}
    steps:
      - uses: actions/checkout@v5
      - id: read
        name: Compare the tag with Cargo.toml
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_TYPE" = tag ] && [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version" >&2
            exit 1
          fi
          echo "version=$version" >>"$GITHUB_OUTPUT"

  programs:
    needs: version
    strategy:
      matrix: &architectures
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    # The programs need the C library that they were built with, or a newer one.
    container: rust:1.100-bookworm
    env:
      NAME: disque-${{ needs.version.outputs.version }}-linux-${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - name: Install the tools
        run: cargo install --locked --version '^3' cargo-deb
      - name: Build the Debian package, the archive and the wheel
        shell: bash
        run: |
          mkdir packages "$NAME"
          utils/packaging/build-deb --output packages/
          cp target/dist/disque{,-server,-check-aof,-benchmark} disque.conf LICENSE "$NAME"
          "$NAME/disque-server" --version
          tar --create --gzip --file "packages/$NAME.tar.gz" "$NAME"
          utils/build-wheel --out "$PWD/packages"
      - uses: actions/upload-artifact@v7
        with:
          name: programs-${{ matrix.arch }}
          path: packages

  image:
    needs: version
    strategy:
      matrix: *architectures
    runs-on: ${{ matrix.runner }}
    env:
      IMAGE: disque:${{ needs.version.outputs.version }}
      FILE: disque-${{ needs.version.outputs.version }}-image-${{ matrix.arch }}.tar.gz
    steps:
      - uses: actions/checkout@v5
      - name: Build the image
        shell: bash
        run: |
          docker build --tag "$IMAGE" --file utils/packaging/docker/Dockerfile .
          docker run --rm "$IMAGE" --version
          docker save "$IMAGE" | gzip >"$FILE"
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ matrix.arch }}
          path: ${{ env.FILE }}

  # The packages that are the same on every architecture.
  portable:
    needs: version
    runs-on: ubuntu-24.04
    env:
      GO_NAME: disque-go-${{ needs.version.outputs.version }}
    steps:
      - uses: actions/checkout@v5
      - uses: azure/setup-helm@v5
      - name: Build the chart and the clients
        run: |
          helm package utils/packaging/helm --destination packages
          pipx run build --outdir packages clients/python
          npm pack ./clients/node --pack-destination packages
          composer archive --working-dir clients/php --format zip --dir "$PWD/packages"
          git archive --prefix "$GO_NAME/" --output "packages/$GO_NAME.tar.gz" HEAD:clients/go
      - uses: actions/upload-artifact@v7
        with:
          name: portable
          path: packages

  manual:
    needs: version
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    env:
      NAME: disque-${{ needs.version.outputs.version }}-manual
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Build the site
        run: |
          utils/manual/build
          mv target/manual "$NAME"
          tar --create --gzip --file "$NAME.tar.gz" "$NAME"
      - uses: actions/upload-artifact@v7
        with:
          name: manual
          path: ${{ env.NAME }}.tar.gz

  draft:
    if: github.ref_type == 'tag'
    needs: [programs, image, portable, manual]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          sha256sum -- * >"$RUNNER_TEMP/SHA256SUMS"
          gh release create "$GITHUB_REF_NAME" ./* "$RUNNER_TEMP/SHA256SUMS" \
            --repo "$GITHUB_REPOSITORY" --draft --verify-tag --notes "See CHANGELOG.md."
