//! Lossy UTF-8 decoding that matches Java's `String`.

use alloc::borrow::Cow;
use alloc::string::String;
use core::char::REPLACEMENT_CHARACTER;

/// Decodes `bytes`, replacing each malformed sequence with U+FFFD.
///
/// The length of a malformed sequence follows Java's rule. That rule differs from
/// [`String::from_utf8_lossy`] for a surrogate, which is one sequence of three bytes, and for a
/// character that is truncated by the end of the input.
pub(super) fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    let malformed = match core::str::from_utf8(bytes) {
        Ok(string) => return Cow::Borrowed(string),
        Err(malformed) => malformed,
    };
    let mut string = String::with_capacity(bytes.len() + 2);
    let mut error = Some(malformed);
    let mut rest = bytes;
    while let Some(malformed) = error {
        let (valid, invalid) = rest.split_at(malformed.valid_up_to());
        string.push_str(core::str::from_utf8(valid).unwrap_or_default());
        string.push(REPLACEMENT_CHARACTER);
        rest = invalid.get(malformed_length(invalid)..).unwrap_or_default();
        error = core::str::from_utf8(rest).err();
    }
    string.push_str(core::str::from_utf8(rest).unwrap_or_default());
    Cow::Owned(string)
}

/// The length of the malformed sequence at the start of `bytes`; at least 1.
fn malformed_length(bytes: &[u8]) -> usize {
    let is_continuation = |at: usize| bytes.get(at).is_some_and(|byte| byte & 0xc0 == 0x80);
    let second = bytes.get(1).copied().unwrap_or_default();
    match bytes.first() {
        // No valid character starts with these two bytes.
        Some(0xe0) if second < 0xa0 => 1,
        Some(0xf0) if second < 0x90 => 1,
        Some(0xf4) if second >= 0x90 => 1,
        // A truncated character, or a three-byte surrogate, which starts with 0xed.
        Some(0xe0..=0xf4) if is_continuation(1) => 2 + usize::from(is_continuation(2)),
        _ => 1,
    }
}
