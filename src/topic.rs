//! The names and ids of topics and partitions.

use alloc::string::String;
use alloc::sync::Arc;
use core::borrow::Borrow;
use core::fmt;
use core::hash::BuildHasher as _;
use core::ops::Deref;
use core::str::FromStr;
use foldhash::fast::FixedState;
use thiserror::Error;
use uuid::Uuid;

use crate::base64_id;
use crate::error_code::ErrorCode;

/// A topic's unique id (KIP-516): two topics of one cluster never share it, even if one was deleted
/// before the other was created under the same name.
///
/// Its string form is Kafka's, the 16 bytes in URL-safe base64 without padding:
///
/// ```
/// use kafka_coordination::TopicId;
///
/// let id: TopicId = "ABEiM0RVZneImaq7zN3u_w".parse()?;
/// assert_eq!(id.as_u128(), 0x0011_2233_4455_6677_8899_aabb_ccdd_eeff);
/// assert_eq!(id.to_string(), "ABEiM0RVZneImaq7zN3u_w");
/// # Ok::<(), kafka_coordination::ParseTopicIdError>(())
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TopicId(Uuid);

impl TopicId {
    /// The all-zero id, which stands for "no id".
    pub const ZERO: Self = Self(Uuid::nil());

    /// The length of an id's string form, in characters.
    pub const TEXT_LEN: usize = base64_id::ENCODED_LEN;

    /// The id with these 128 bits, most significant half first.
    pub const fn from_u128(bits: u128) -> Self {
        Self(Uuid::from_u128(bits))
    }

    /// The id's 128 bits.
    pub const fn as_u128(self) -> u128 {
        self.0.as_u128()
    }

    /// The id with these bytes, in wire order.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(Uuid::from_bytes(bytes))
    }

    /// The id's bytes, in wire order.
    pub const fn as_bytes(&self) -> &[u8; 16] {
        self.0.as_bytes()
    }

    /// Whether this is the all-zero id.
    pub const fn is_zero(self) -> bool {
        self.0.is_nil()
    }

    /// Hashes the two halves separately, each with the seed. If both were hashed at once, a half
    /// that equals one of `foldhash`'s constants would give all ids with that half the same hash,
    /// whatever the seed.
    pub(crate) fn seeded_hash(self, hasher: &FixedState) -> u64 {
        let (high, low) = self.0.as_u64_pair();
        hasher.hash_one(hasher.hash_one(high) ^ low)
    }
}

impl From<Uuid> for TopicId {
    fn from(id: Uuid) -> Self {
        Self(id)
    }
}

impl From<TopicId> for Uuid {
    fn from(id: TopicId) -> Self {
        id.0
    }
}

/// Writes Kafka's string form: [`TEXT_LEN`](Self::TEXT_LEN) characters of URL-safe base64.
impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let string = base64_id::encode(self.as_u128());
        f.pad(core::str::from_utf8(&string).unwrap_or_default())
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicId({self})")
    }
}

/// A string is not a topic id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ParseTopicIdError {
    /// The string does not have [`TopicId::TEXT_LEN`] bytes.
    #[error("a topic id has {} characters, not {length}", TopicId::TEXT_LEN)]
    Length {
        /// The length of the string, in bytes.
        length: usize,
    },
    /// A byte is not in the URL-safe base64 alphabet.
    #[error("byte {byte:#04x} at {position} is not URL-safe base64")]
    Character {
        /// The byte.
        byte: u8,
        /// Its index in the string.
        position: usize,
    },
    /// The last character carries more bits than an id has, so it is not the canonical form of an id.
    #[error("the last character carries bits beyond the 128 of a topic id")]
    TrailingBits,
}

/// Parses Kafka's canonical form only, so each id has exactly one string form.
impl FromStr for TopicId {
    type Err = ParseTopicIdError;

    fn from_str(string: &str) -> Result<Self, ParseTopicIdError> {
        let characters = string.as_bytes().try_into();
        let characters =
            characters.map_err(|_| ParseTopicIdError::Length { length: string.len() })?;
        let id = base64_id::decode(characters).map_err(
            |base64_id::InvalidCharacter { byte, position }| ParseTopicIdError::Character {
                byte,
                position,
            },
        )?;
        if id.padding_bits != 0 {
            return Err(ParseTopicIdError::TrailingBits);
        }
        Ok(Self::from_u128(id.bits))
    }
}

/// Serialized in Kafka's string form.
#[cfg(feature = "serde")]
impl serde::Serialize for TopicId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for TopicId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// A topic's name. It is reference-counted, so a clone is O(1).
///
/// Any string is accepted. The host decides which names are legal for a new topic.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct TopicName(Arc<str>);

impl TopicName {
    /// The maximum length of a valid name, in bytes.
    pub const MAX_LEN: usize = 249;

    /// Checks that this is a legal topic name. Kafka: `Topic.validate`. O(length).
    ///
    /// ```
    /// use kafka_coordination::{TopicName, TopicNameError};
    ///
    /// assert_eq!(TopicName::validate("orders.v1"), Ok(()));
    /// assert_eq!(TopicName::validate(""), Err(TopicNameError::Empty));
    /// ```
    ///
    /// # Errors
    ///
    /// The first rule that the name breaks.
    pub fn validate(name: &str) -> Result<(), TopicNameError> {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        match name {
            "" => Err(TopicNameError::Empty),
            "." | ".." => Err(TopicNameError::Reserved(name.into())),
            _ if name.len() > Self::MAX_LEN => Err(TopicNameError::TooLong(name.into())),
            _ if !name.bytes().all(is_legal) => Err(TopicNameError::IllegalCharacter(name.into())),
            _ => Ok(()),
        }
    }

    /// The name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl Deref for TopicName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl AsRef<str> for TopicName {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

/// Maps keyed by names can be queried with `&str`.
impl Borrow<str> for TopicName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl From<&str> for TopicName {
    fn from(name: &str) -> Self {
        Self(Arc::from(name))
    }
}

impl From<String> for TopicName {
    fn from(name: String) -> Self {
        Self(Arc::from(name))
    }
}

/// Shares the string instead of copying it.
impl From<Arc<str>> for TopicName {
    fn from(name: Arc<str>) -> Self {
        Self(name)
    }
}

/// Why a topic name is invalid. The messages are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TopicNameError {
    /// The name is empty.
    #[error("Topic name is invalid: the empty string is not allowed")]
    Empty,
    /// The name is `.` or `..`.
    #[error("Topic name is invalid: '{0}' is not allowed")]
    Reserved(String),
    /// The name has more than [`TopicName::MAX_LEN`] bytes.
    #[error(
        "Topic name is invalid: the length of '{0}' is longer than the max allowed length {max}",
        max = TopicName::MAX_LEN
    )]
    TooLong(String),
    /// The name has a character other than ASCII letters, digits, `.`, `_` and `-`.
    #[error(
        "Topic name is invalid: '{0}' contains one or more characters other than ASCII \
         alphanumerics, '.', '_' and '-'"
    )]
    IllegalCharacter(String),
}

impl TopicNameError {
    /// The error code for a client: `INVALID_TOPIC_EXCEPTION`.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode::InvalidTopicException
    }
}

/// Whether a topic is one of Kafka's internal topics, which hold the coordinators' logs.
#[cfg(feature = "coordinators")]
pub(crate) fn is_internal(name: &str) -> bool {
    matches!(name, "__consumer_offsets" | "__transaction_state" | "__share_group_state")
}

/// Whether this is a legal topic name.
#[cfg(feature = "coordinators")]
pub(crate) fn is_valid_name(name: &str) -> bool {
    TopicName::validate(name).is_ok()
}

/// A partition, identified by topic name and index.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: TopicName,
    /// The partition's index within the topic, from 0.
    pub partition: i32,
}

impl TopicPartition {
    /// Creates the pair of a topic name and a partition index.
    pub fn new(topic: impl Into<TopicName>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }
}

/// Writes `name-partition`, as Kafka does.
impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// A partition, identified by topic id and index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct TopicIdPartition {
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partition's index within the topic, from 0.
    pub partition: i32,
}

impl TopicIdPartition {
    /// Creates the pair of a topic id and a partition index.
    pub const fn new(topic_id: TopicId, partition: i32) -> Self {
        Self { topic_id, partition }
    }
}

/// Writes `id:partition`.
impl fmt::Display for TopicIdPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.topic_id, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use alloc::string::ToString;
    use hashbrown::HashMap;
    use proptest::prelude::*;

    const ID: TopicId = TopicId::from_u128(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff);

    #[test]
    fn ids_display_as_url_safe_base64() {
        assert_eq!(TopicId::ZERO.to_string(), "AAAAAAAAAAAAAAAAAAAAAA");
        assert_eq!(TopicId::from_u128(1).to_string(), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(TopicId::from_u128(u128::MAX).to_string(), "_____________________w");
        assert_eq!(ID.to_string(), "ABEiM0RVZneImaq7zN3u_w");
        assert_eq!(format!("{ID:?}"), "TopicId(ABEiM0RVZneImaq7zN3u_w)");
    }

    #[test]
    fn invalid_names_get_kafkas_messages() {
        assert_eq!(TopicName::validate(&"a".repeat(TopicName::MAX_LEN)), Ok(()));
        assert_eq!(TopicName::validate("..._-Az09"), Ok(()));
        let long = "a".repeat(TopicName::MAX_LEN + 1);
        let too_long = format!("the length of '{long}' is longer than the max allowed length 249");
        let illegal = "'a b' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'";
        for (name, reason) in [
            ("", "the empty string is not allowed"),
            (".", "'.' is not allowed"),
            ("..", "'..' is not allowed"),
            (&long, &too_long),
            ("a b", illegal),
        ] {
            let error = TopicName::validate(name).unwrap_err();
            assert_eq!(error.to_string(), format!("Topic name is invalid: {reason}"));
        }
    }

    #[test]
    fn invalid_topic_id_strings_are_rejected() {
        let parse = str::parse::<TopicId>;
        assert_eq!(parse(""), Err(ParseTopicIdError::Length { length: 0 }));
        assert_eq!(
            parse("ABEiM0RVZneImaq7zN3u_w=="),
            Err(ParseTopicIdError::Length { length: 24 })
        );
        assert_eq!(
            parse("ABEiM0RVZne+maq7zN3u_w"),
            Err(ParseTopicIdError::Character { byte: b'+', position: 11 }),
        );
        assert_eq!(parse("ABEiM0RVZneImaq7zN3u_x"), Err(ParseTopicIdError::TrailingBits));
        assert_eq!(
            parse("ABEiM0RVZneImaq7zN3u_/").unwrap_err().to_string(),
            "byte 0x2f at 21 is not URL-safe base64",
        );
        assert_eq!(parse("A").unwrap_err().to_string(), "a topic id has 22 characters, not 1");
    }

    #[test]
    fn ids_keep_the_order_of_their_bytes() {
        let bytes = [
            0, 0x11, 0x22, 0x33, 0x44, 0x55, 0x66, 0x77, 0x88, 0x99, 0xaa, 0xbb, 0xcc, 0xdd, 0xee,
            0xff,
        ];
        assert_eq!(TopicId::from_bytes(bytes), ID);
        assert_eq!(ID.as_bytes(), &bytes);
        assert_eq!(TopicId::from(Uuid::from_bytes(bytes)), ID);
        assert_eq!(Uuid::from(ID), Uuid::from_bytes(bytes));
    }

    #[test]
    fn only_the_zero_id_is_zero() {
        assert!(TopicId::ZERO.is_zero() && TopicId::default().is_zero());
        assert!(!TopicId::from_u128(1).is_zero() && !TopicId::from_u128(1 << 127).is_zero());
    }

    #[test]
    fn ids_that_contain_a_foldhash_constant_do_not_collide() {
        let constants = [0xc0ac_29b7_c97c_50dd_u64, 0x3f84_d5b5_b547_0917];
        for constant in constants.into_iter().flat_map(|word| [word, word.swap_bytes()]) {
            let distinct_hashes = |id: fn(u64, u64) -> Uuid| {
                let ids = (0..1000).map(move |index| TopicId::from(id(constant, index)));
                let hashes = ids.map(|id| id.seeded_hash(&FixedState::with_seed(7)));
                hashes.collect::<alloc::collections::BTreeSet<_>>().len()
            };
            assert_eq!(distinct_hashes(Uuid::from_u64_pair), 1000, "{constant:x}");
            assert_eq!(
                distinct_hashes(|word, index| Uuid::from_u64_pair(index, word)),
                1000,
                "{constant:x}"
            );
        }
    }

    #[test]
    fn cloning_a_name_shares_its_string() {
        let string: Arc<str> = Arc::from("orders");
        let name = TopicName::from(Arc::clone(&string));
        let copy = name.clone();
        assert_eq!(name.as_ptr(), string.as_ptr());
        assert_eq!(copy.as_ptr(), string.as_ptr());
    }

    #[test]
    fn a_map_keyed_by_names_is_queried_by_str() {
        let map: HashMap<TopicName, i32, FixedState> =
            [(TopicName::from("orders"), 1), (TopicName::from(String::from("users")), 2)]
                .into_iter()
                .collect();
        assert_eq!(map.get("users"), Some(&2));
        assert_eq!(map.get("user"), None);
    }

    #[test]
    fn partitions_display_their_topic_and_index() {
        assert_eq!(TopicPartition::new("orders", 3).to_string(), "orders-3");
        assert_eq!(TopicIdPartition::new(ID, 3).to_string(), "ABEiM0RVZneImaq7zN3u_w:3");
    }

    proptest! {
        #[test]
        fn every_id_round_trips_through_its_string(bits: u128) {
            let id = TopicId::from_u128(bits);
            prop_assert_eq!(id.to_string().parse(), Ok(id));
        }

        #[test]
        fn a_parsed_string_is_formatted_unchanged(string in "[A-Za-z0-9_-]{22}") {
            if let Ok(id) = string.parse::<TopicId>() {
                prop_assert_eq!(id.to_string(), string);
            }
        }
    }
}
