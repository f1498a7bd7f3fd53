# The nightly search with a fresh seed. A failure prints the command that repeats it: docs/internals/testing.md.
name: explore

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  search:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        # The second runs every test, including those that the gate leaves out. It skips those whose programs are missing.
        target: ["explore MINUTES=120", "test-all PYTEST_ARGS=tests"]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility tests build earlier releases
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
          cache: pip
          cache-dependency-path: tools/ci/constraints.txt
      - run: echo "QUORUMLOG_TEST_SEED=$SRANDOM" | tee -a "$GITHUB_ENV"
      - run: make ${{ matrix.target }}
        env:
          PYTHON: python3.11
