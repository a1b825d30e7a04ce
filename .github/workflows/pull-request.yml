# Runs every check that needs only this repository, and Prometheus's test scripts. tests/README.md lists those that it leaves out.
name: pull request
on:
  pull_request:
  # A pull request can read the cache of its base branch, but not that of another pull request.
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # .ci/run installs packages of Debian 12, and tests of broken networks create network namespaces.
    container:
      image: rust:1-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-node@v5
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v3
        with: {init-shell: none}
      # Debian's Python is older than .python-version, and the builds of actions/setup-python need Ubuntu's C library.
      - name: Install the versions of rust-toolchain.toml and .python-version
        run: |
          rustup toolchain install --no-self-update
          micromamba create -q -y -p /opt/python -c conda-forge "python=$(cat .python-version)"
          echo /opt/python/bin >>"$GITHUB_PATH"
      - name: Build where the cache looks
        run: echo "CARGO_TARGET_DIR=$PWD/target" >>"$GITHUB_ENV"
      # Keeps the compiled dependencies, for the tests and for Clippy.
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.event_name == 'push' }}
          cache-on-failure: true
      - run: .ci/run --clone-only
      # Only now, so that the checks of the tree do not see these files.
      - name: Check out Prometheus's test scripts
        uses: actions/checkout@v5
        with:
          repository: prometheus/prometheus
          ref: refs/tags/v3.16.0
          path: prometheus
          sparse-checkout: promql/promqltest/testdata
          persist-credentials: false
      - run: NORN_TEST_PROMQL_SCRIPTS="$PWD/prometheus/promql/promqltest/testdata" .ci/run conformance
      - name: Keep the results and logs of the stages
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v7
        with:
          name: results
          path: target/results
