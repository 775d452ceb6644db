//! 16-byte ids in the string form of Kafka's `Uuid`: 22 characters of URL-safe base64 without
//! padding.

use crate::random::Random;
use core::num::{NonZeroU32, NonZeroU128};

/// The alphabet of URL-safe base64 (RFC 4648, section 5).
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// The length of an encoded id, in characters.
pub(crate) const ENCODED_LEN: usize = 22;

/// A decoded id.
pub(crate) struct DecodedId {
    /// The id, most significant half first.
    pub(crate) bits: u128,
    /// The 4 padding bits of the last character. Kafka writes them as 0.
    pub(crate) padding_bits: u8,
}

/// A byte that is not in the base64 alphabet.
pub(crate) struct InvalidCharacter {
    pub(crate) byte: u8,
    pub(crate) position: usize,
}

/// Generates an id as Kafka does: a random UUID (version 4) whose string does not start with `-`,
/// which a command line would mistake for an option.
pub(crate) fn random(random: &mut (impl Random + ?Sized)) -> NonZeroU128 {
    /// The version 4 and variant bits, with all random bits zero.
    const VERSION_AND_VARIANT: NonZeroU128 = NonZeroU128::new(0x4 << 76 | 0b10 << 62).unwrap();
    const RANDOM_BITS: u128 = !(0xf << 76 | 0b11 << 62);
    const SAMPLE_BOUND: NonZeroU32 = NonZeroU32::new(1 << 16).unwrap();
    // One id in 64 starts with `-`, so only a broken generator reaches this limit.
    const MAX_ATTEMPTS: usize = 16;
    let generate = || {
        let samples = (0..8).map(|_| u128::from(random.below(SAMPLE_BOUND)));
        VERSION_AND_VARIANT | samples.fold(0, |bits, sample| bits << 16 | sample) & RANDOM_BITS
    };
    let mut candidates = core::iter::repeat_with(generate).take(MAX_ATTEMPTS);
    candidates.find(|id| !encode(id.get()).starts_with(b"-")).unwrap_or(VERSION_AND_VARIANT)
}

/// Encodes an id.
pub(crate) fn encode(mut bits: u128) -> [u8; ENCODED_LEN] {
    // 22 characters hold 132 bits: the last four bits of the last character are padding.
    let mut characters = [0; ENCODED_LEN];
    for (position, character) in characters.iter_mut().rev().enumerate() {
        let sextet = if position == 0 {
            let sextet = (bits & 0b11) << 4;
            bits >>= 2;
            sextet
        } else {
            let sextet = bits & 0b11_1111;
            bits >>= 6;
            sextet
        };
        *character = usize::try_from(sextet)
            .ok()
            .and_then(|sextet| ALPHABET.get(sextet))
            .copied()
            .unwrap_or_default();
    }
    characters
}

/// Decodes an id.
pub(crate) fn decode(characters: &[u8; ENCODED_LEN]) -> Result<DecodedId, InvalidCharacter> {
    let mut bits = 0_u128;
    let mut padding_bits = 0;
    for (position, &byte) in characters.iter().enumerate() {
        let sextet = sextet(byte).ok_or(InvalidCharacter { byte, position })?;
        if position + 1 < ENCODED_LEN {
            bits = bits << 6 | u128::from(sextet);
        } else {
            bits = bits << 2 | u128::from(sextet >> 4);
            padding_bits = sextet & 0b1111;
        }
    }
    Ok(DecodedId { bits, padding_bits })
}

/// Decodes a base64 character to its 6-bit value.
const fn sextet(character: u8) -> Option<u8> {
    match character {
        b'A'..=b'Z' => Some(character - b'A'),
        b'a'..=b'z' => Some(character - b'a' + 26),
        b'0'..=b'9' => Some(character - b'0' + 52),
        b'-' => Some(62),
        b'_' => Some(63),
        _ => None,
    }
}
