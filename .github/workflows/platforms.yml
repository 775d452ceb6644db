# Runs on each system what `.ci/run` can only compile for it, and on Linux rustfmt and Clippy.
name: platforms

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
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    env:
      CONFORMANCE_PINS: require
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo run --locked -p kafka-coordination-tour
      - run: >-
          cargo test --locked --no-fail-fast --features wire --lib --test fetch --test producer --test "kraft*"
          --test simulation --test "group*" --test "topology*" --test conformance
      - run: cargo test --locked -p kafka-coordination-test-broker
      - run: cargo test --locked -p kafka-coordination-quorum

  # Clippy runs the build scripts of all features, and some of them need this runner's C compiler.
  lints:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    env:
      # Each release of Rust brings new lints. Raise this in the commit that satisfies them.
      # It is also the `rust-version` of Cargo.toml.
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt --no-self-update
      - run: .ci/run format lints
