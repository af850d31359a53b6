name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  tests:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - run: python3 -m venv .venv && .venv/bin/pip install -c tests/constraints.txt nox && .venv/bin/nox -s tests

  all-checks:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the upgrade test runs earlier releases
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - uses: mamba-org/setup-micromamba@v3
      # Without micromamba or promtool, .ci/run would leave out the checks that need them, such as those on a cluster.
      - run: micromamba --version
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends prometheus
      - run: .ci/run
