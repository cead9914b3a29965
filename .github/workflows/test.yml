name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 150
    steps:
      # The test of a rolling upgrade runs the previous release, which is built from its commit.
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/cache@v4
        id: released
        with:
          path: target/released
          key: released-${{ matrix.runner }}-${{ hashFiles('scripts/released') }}
      - if: steps.released.outputs.cache-hit != 'true'
        run: make released
      # The tests need root for mounts and namespaces, and root needs the runner's Rust.
      - run: |
          sudo git config --system --add safe.directory "$PWD"
          sudo env "PATH=$PATH" "RUSTUP_HOME=$(rustup show home)" CI=true REMUDA_REQUIRE=released .ci/run
