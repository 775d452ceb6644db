//! Each fault of the test broker, as real clients meet it.

mod readme;
mod with_rdkafka;
mod with_rskafka;

#[test]
fn the_readme_shows_the_test_that_runs_here() {
    let (_, rest) = include_str!("../../../README.md").split_once("```rust\n").unwrap();
    assert_eq!(rest.split_once("```").unwrap().0, include_str!("readme.rs"));
}
