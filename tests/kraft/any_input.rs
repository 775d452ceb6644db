//! The invariants of one replica under arbitrary input.

use crate::operations::run_input;
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 4096, ..ProptestConfig::default() })]
    #[test]
    fn a_replica_keeps_its_invariants_under_any_input(bytes in prop::collection::vec(any::<u8>(), 0..3_000)) {
        run_input(&bytes);
    }
}

/// `AddRaftVoter` waits for an `ApiVersions` response while the clock goes back by 2^56 ms.
#[test]
fn pending_requests_stay_pending_when_the_clock_goes_back() {
    let bytes = b"\x39\xf6\xca\xca\x29\xca\xca\xe3\xe6\x00\x01\x38\xff\xff\xff\x71\x71\x94\x38\xff\x94\x4a\x94\x38";
    run_input(&[bytes, &b"\0\0\0\0\x94\x38\xff\xff\xff"[..]].concat());
}
