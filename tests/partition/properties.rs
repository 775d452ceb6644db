//! The invariants over random operations.

use crate::host::{ACKS_ALL, Host};
use crate::operations;
use crate::seed::{cases, exact_seeds};
use kafka_coordination::{Random, SeededRandom};
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::num::NonZeroU32;

proptest! {
    #![proptest_config(cases(256))]

    #[test]
    fn the_invariants_of_one_broker_hold_after_every_call(bytes in vec(any::<u8>(), 0..2_000)) {
        operations::run(&bytes);
    }

    /// PR-10: skipping idle partitions changes no `AlterPartition` request. The first leader reads
    /// the partition in every fetch of a follower. The second leader skips the partition while it
    /// is unchanged, as an incremental fetch session would, and only records the request.
    #[test]
    fn skipping_idle_partitions_changes_no_isr_proposal(
        steps in vec((0..8_u8, 2..=3_i32, 0..12_000_i64), 0..120),
    ) {
        let mut hosts = [Host::new(1), Host::new(1)];
        for host in &mut hosts {
            host.apply_registration(1, (0, 0), &[1, 2, 3]);
        }
        let (mut fetch_offsets, mut is_idle) = ([0; 4], [false; 4]);
        for (operation, follower, ms) in steps {
            let [reads_all, skips_idle] = &mut hosts;
            let index = follower.unsigned_abs() as usize;
            let log_end = reads_all.partition().log().end_offset();
            match operation {
                0 => {
                    reads_all.append(1, ACKS_ALL);
                    skips_idle.append(1, ACKS_ALL);
                    is_idle = [false; 4];
                }
                1..=3 => hosts.iter_mut().for_each(|host| host.advance(ms)),
                _ => {
                    reads_all.fetch(follower, fetch_offsets[index]);
                    if !is_idle[index] {
                        let read = skips_idle.fetch(follower, fetch_offsets[index]);
                        is_idle[index] = !read.revisit && fetch_offsets[index] == log_end;
                    }
                    let broker_epoch = i64::from(follower) * 100;
                    skips_idle.manager.record_fetch_request(follower, broker_epoch, skips_idle.now);
                    fetch_offsets[index] = log_end;
                }
            }
            let [reads_all, skips_idle] =
                hosts.each_mut().map(|host| (host.accept_alter_partition(), host.responses()));
            prop_assert_eq!(&reads_all, &skips_idle);
            if reads_all.0.is_some() {
                is_idle = [false; 4];
            }
        }
    }
}

#[test]
fn the_random_operations_cover_every_outcome() {
    let mut covered = BTreeSet::new();
    for seed in exact_seeds(100) {
        let mut random = SeededRandom::new(seed);
        let bytes: Vec<u8> = (0..4_000)
            .map(|_| Random::below(&mut random, NonZeroU32::MAX).to_le_bytes()[0])
            .collect();
        covered.extend(operations::run(&bytes));
    }
    let expected = [
        "append",
        "commit",
        "expand",
        "failure",
        "full truncation",
        "shrink",
        "stale response",
        "timeout",
        "truncation",
    ];
    assert_eq!(covered, expected.into());
}
