# Checks each push and pull request. The longer gate is .ci/run; see CONTRIBUTING.md.
name: check

on:
  push:
    branches: ["**"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: check-${{ github.ref }}
  cancel-in-progress: true

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      # Incremental state would triple the size of the build.
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install the tools
        run: |
          rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
          rustup component add clippy rustfmt
          cargo install --locked just@1.48.1
      - name: Format, lints, tests and docs
        run: |
          # glommio locks memory for its rings.
          sudo prlimit --pid $$ --memlock=unlimited
          just check

  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install the tools
        run: cargo install --locked cargo-deny@0.19.0
      - name: Advisories, licenses and sources of the dependencies
        run: cargo deny --locked check
