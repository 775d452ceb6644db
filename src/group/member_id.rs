//! Random numbers for ids of members. A client that knows a member id can act as that member.

use core::num::NonZeroU32;
use uuid::Uuid;

use crate::random::Random;

/// A random UUID, version 4.
pub(super) fn draw_uuid(random: &mut dyn Random) -> Uuid {
    const HALF_WORD: NonZeroU32 = NonZeroU32::new(1 << 16).unwrap();
    let draws = (0..8).map(|_| u128::from(random.below(HALF_WORD)));
    let bits = draws.fold(0, |bits, draw| bits << 16 | draw);
    uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid()
}
