//! The invariants of one replica under arbitrary input.

use crate::operations::run_input;
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 4096, ..crate::seed::cases(256) })]
    #[test]
    fn a_replica_keeps_its_invariants_under_any_input(bytes in prop::collection::vec(any::<u8>(), 0..3_000)) {
        run_input(&bytes);
    }
}

/// `AddRaftVoter` waits for an `ApiVersions` response while the clock goes back by 2^56 ms.
#[test]
fn pending_requests_stay_pending_when_the_clock_goes_back() {
    let config: &[u8] = b"\x39\0\0\0\xf6\xca\0\0\0\0\0\xca\x29\xca\xca\xe3\xe6";
    let only_voter = b"\x00\x01\x38\xff\xff\0";
    let commit = b"\xff\x71\x71";
    let add_voter = b"\x94\0\x38\xff\x94\x4a\x94\x38\0\0\0\0\0";
    run_input(&[config, only_voter, commit, add_voter, b"\x38\xff\xff\xff"].concat());
}
