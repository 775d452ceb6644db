//! Generation of random member ids. A client that knows a member id can act as that member.

use core::num::NonZeroU32;
use uuid::Uuid;

use crate::base64_id;
use crate::random::Random;
use alloc::boxed::Box;

/// A random UUID, version 4.
pub(super) fn random_uuid(random: &mut dyn Random) -> Uuid {
    const CHUNK_BOUND: NonZeroU32 = NonZeroU32::new(1 << 16).unwrap();
    let chunks = (0..8).map(|_| u128::from(random.below(CHUNK_BOUND)));
    let bits = chunks.fold(0, |bits, chunk| bits << 16 | chunk);
    uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid()
}

/// Generates a member id as clients of `ConsumerGroupHeartbeat` version 1 do: 16 random bytes in
/// URL-safe base64 that do not begin with `-`.
pub(super) fn generate_member_id(random: &mut dyn Random) -> Box<str> {
    loop {
        let id = base64_id::encode(random_uuid(random).as_u128());
        if !id.starts_with(b"-") {
            return core::str::from_utf8(&id).unwrap_or_default().into();
        }
    }
}
