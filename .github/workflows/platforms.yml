# Runs on each system what `.ci/run` can only compile for it, and on Linux those of its parts that need
# neither Kafka nor its clients: all tests in Rust, the lints, the docs and the build without `std`.
name: platforms

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  stable:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    env:
      CONFORMANCE_PINS: require
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # The runner's own Rust can be older than the `rust-version` of Cargo.toml.
      - run: rustup update stable --no-self-update
      - run: cargo run --locked -p kafka-coordination-tour
      - run: >-
          cargo test --locked --no-fail-fast --features wire --lib --test fetch --test producer --test "kraft*"
          --test simulation --test "group*" --test topic_hash --test "topology*" --test conformance
      - run: cargo test --locked -p kafka-coordination-test-broker
      - run: cargo test --locked -p kafka-coordination-quorum

  # Some features need this runner's C compiler, also for Clippy, which runs their build scripts.
  oldest:
    strategy:
      fail-fast: false
      matrix:
        # `tests` is the README's `cargo test --workspace --all-features`, with a fresh seed that it prints.
        parts: [tests, format lints docs, no_std]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    env:
      # This is the `rust-version` of Cargo.toml. Each release of Rust brings new lints, so raise both in
      # the commit that satisfies them.
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt --no-self-update
      - if: matrix.parts != 'no_std'
        run: .ci/run ${{ matrix.parts }}
      # The runner has no micromamba, so the script may skip its bare target, and rustup supplies that.
      - if: matrix.parts == 'no_std'
        run: |
          CI=false .ci/run no_std
          rustup target add thumbv7em-none-eabi
          for features in '' access,cluster,share,serde; do
            cargo check --locked -p kafka-coordination --no-default-features --features "$features" --target thumbv7em-none-eabi
          done
