name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - name: Compare the tag with the version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: make wheel
      # The program in the wheel runs on glibc 2.28. That of `make build` would need the runner's.
      - run: |
          unzip -j target/dist/remuda-*.whl '*/scripts/remuda' -d target/portable
          scripts/dist target/portable/remuda target/dist
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/dist/remuda-*
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum remuda-* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "$GITHUB_REF_NAME" --notes "See CHANGELOG.md." remuda-* SHA256SUMS

  # Each job below runs only if the repository has its variable; see CONTRIBUTING.md.
  pypi:
    if: vars.PUBLISH_WHEELS == 'true'
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
          path: dist
      - run: rm dist/*.tar.gz
      - uses: pypa/gh-action-pypi-publish@release/v1

  images:
    if: vars.REGISTRY != ''
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
      packages: write
    env:
      REGISTRY: ${{ vars.REGISTRY }}
      TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: ubuntu-24.04
      - run: |
          tar -xzf remuda-*.tar.gz --strip-components 2 --wildcards '*/bin/remuda'
          printf 'FROM debian:12-slim\nRUN apt-get update && apt-get install -y --no-install-recommends fuse3 ca-certificates\n' |
            docker build --tag base -
          DEBIAN=base deploy/images/build remuda "${GITHUB_REF_NAME#v}"
          docker login "${REGISTRY%%/*}" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          deploy/images/publish "$REGISTRY" "${GITHUB_REF_NAME#v}"
