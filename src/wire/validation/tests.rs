//! Tests every array of every message at every version, with minimal elements and with declared
//! counts that exceed the input. The messages are generated from the schemas, so a new API is
//! covered as soon as it has a schema, and a schema that differs from `kafka-protocol` fails here.

use super::messages::{REQUESTS, RESPONSES};
use super::schema::{Field, FieldKind, Message, find_tagged_field};
use super::{check_request, check_response};
use crate::wire::{MAX_AMPLIFICATION, WireError, decode_request, decode_response};
use alloc::vec::Vec;
use alloc::{format, vec};
use bytes::Bytes;
use kafka_protocol::messages::ApiKey;

/// The bytes that decoding a message may allocate in addition to [`MAX_AMPLIFICATION`] per input
/// byte.
const FIXED_ALLOWANCE: u64 = 16 * 1024;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Direction {
    Request,
    Response,
}

/// Builds a message that is minimal except for one array.
struct MessageBuilder {
    version: i16,
    flexible: bool,
    bytes: Vec<u8>,
    /// The index of the next array, in schema order.
    next_array: usize,
    target: Option<(usize, ArrayContents)>,
}

#[derive(Clone, Copy)]
enum ArrayContents {
    /// This many elements.
    Elements(usize),
    /// This many elements, each with an unknown tagged field if it is a flexible struct.
    ElementsWithUnknownTag(usize),
    /// This declared count, without any elements.
    DeclaredCount(u32),
}

fn array_count(fields: &[Field]) -> usize {
    fields.iter().map(|field| array_count_in(&field.kind)).sum()
}

fn array_count_in(kind: &FieldKind) -> usize {
    match kind {
        FieldKind::Array(element) => 1 + array_count_in(element),
        FieldKind::Struct(fields) => array_count(fields),
        _ => 0,
    }
}

impl MessageBuilder {
    fn message(
        direction: Direction,
        schema: &'static Message,
        version: i16,
        target: Option<(usize, ArrayContents)>,
    ) -> Vec<u8> {
        let mut builder = Self {
            version,
            flexible: schema.is_flexible(version),
            bytes: Vec::new(),
            next_array: 0,
            target,
        };
        if direction == Direction::Request {
            builder.bytes.extend(schema.api_key.to_be_bytes());
            builder.bytes.extend(version.to_be_bytes());
            builder.bytes.extend([0, 0, 0, 7, 0xff, 0xff]);
        } else {
            builder.bytes.extend([0, 0, 0, 7]);
        }
        let key = ApiKey::try_from(schema.api_key).unwrap();
        let has_tags = match direction {
            Direction::Request => key.request_header_version(version) == 2,
            Direction::Response => key.response_header_version(version) == 1,
        };
        builder.bytes.extend(has_tags.then_some(0));
        builder.structure(schema.fields);
        builder.bytes
    }

    fn structure(&mut self, fields: &'static [Field]) {
        let mut tagged = Vec::new();
        for field in fields {
            let first_array = self.next_array;
            if field.is_untagged(self.version) {
                self.value(&field.kind);
            } else if (0..8).any(|tag| self.has_tag(fields, tag, field))
                && self.contains_target(field)
            {
                let outer = core::mem::take(&mut self.bytes);
                self.value(&field.kind);
                tagged.push((field, core::mem::replace(&mut self.bytes, outer)));
            }
            self.next_array = first_array + array_count_in(&field.kind);
        }
        if self.flexible {
            self.varint(tagged.len());
            for (field, value) in tagged {
                let tag = (0..8).find(|tag| self.has_tag(fields, *tag, field));
                self.varint(usize::try_from(tag.unwrap()).unwrap());
                self.varint(value.len());
                self.bytes.extend(value);
            }
        }
    }

    fn has_tag(&self, fields: &'static [Field], tag: u32, field: &Field) -> bool {
        field.exists(self.version)
            && find_tagged_field(fields, tag).is_some_and(|tagged| core::ptr::eq(tagged, field))
    }

    fn contains_target(&self, field: &Field) -> bool {
        let indexes = self.next_array..self.next_array + array_count_in(&field.kind);
        self.target.is_some_and(|(target, _)| indexes.contains(&target))
    }

    fn value(&mut self, kind: &'static FieldKind) {
        match kind {
            // In an enum field, 0 is `UNKNOWN`, which `DescribeAcls` rejects.
            FieldKind::Fixed(1) => self.bytes.push(1),
            FieldKind::Fixed(size) => self.bytes.extend(vec![0; *size]),
            FieldKind::Boolean => self.bytes.push(0),
            FieldKind::Option(_) => self.bytes.push(u8::MAX),
            FieldKind::String if self.flexible => self.bytes.push(1),
            FieldKind::String | FieldKind::ShortString => self.bytes.extend([0, 0]),
            FieldKind::Bytes => self.put_count(0),
            FieldKind::Struct(fields) => self.structure(fields),
            FieldKind::Array(element) => self.array(element),
        }
    }

    fn array(&mut self, element: &'static FieldKind) {
        let index = self.next_array;
        let inner = index + 1..index + 1 + array_count_in(element);
        self.next_array += 1;
        match self.target {
            Some((target, ArrayContents::Elements(count))) if target == index => {
                self.put_count(u32::try_from(count).unwrap());
                for _ in 0..count {
                    self.next_array = inner.start;
                    self.value(element);
                }
            }
            Some((target, ArrayContents::ElementsWithUnknownTag(count))) if target == index => {
                self.put_count(u32::try_from(count).unwrap());
                for _ in 0..count {
                    self.next_array = inner.start;
                    self.value(element);
                    if let (FieldKind::Struct(_), true) = (element, self.flexible) {
                        assert_eq!(self.bytes.pop(), Some(0));
                        self.bytes.extend([1, 99, 0]);
                    }
                }
            }
            Some((target, ArrayContents::DeclaredCount(count))) if target == index => {
                self.put_count(count);
            }
            Some((target, _)) if inner.contains(&target) => {
                self.put_count(1);
                self.value(element);
            }
            _ => self.put_count(0),
        }
        self.next_array = inner.end;
    }

    fn put_count(&mut self, count: u32) {
        if self.flexible {
            self.varint(usize::try_from(count).unwrap() + 1);
        } else {
            self.bytes.extend(count.to_be_bytes());
        }
    }

    fn varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.bytes.push(u8::try_from(value & 0x7f).unwrap() | 0x80);
            value >>= 7;
        }
        self.bytes.push(u8::try_from(value).unwrap());
    }
}

/// Calls `call` with each schema, at each version.
fn for_each_message(mut call: impl FnMut(Direction, &'static Message, i16)) {
    for (direction, schemas) in [(Direction::Request, REQUESTS), (Direction::Response, RESPONSES)] {
        for schema in schemas {
            for version in schema.versions() {
                call(direction, schema, version);
            }
        }
    }
}

fn decode(
    direction: Direction,
    bytes: Vec<u8>,
    schema: &Message,
    version: i16,
) -> Result<(), WireError> {
    let bytes = Bytes::from(bytes);
    match direction {
        Direction::Request => decode_request(bytes).map(drop),
        Direction::Response => decode_response(bytes, schema.api_key, version).map(drop),
    }
}

fn check(
    direction: Direction,
    bytes: &[u8],
    schema: &Message,
    version: i16,
) -> Result<(), WireError> {
    match direction {
        Direction::Request => check_request(bytes, schema.api_key, version).map(drop),
        Direction::Response => check_response(bytes, schema.api_key, version).map(drop),
    }
}

#[test]
fn schemas_are_sorted_by_api_key() {
    assert!(REQUESTS.is_sorted_by(|a, b| a.api_key < b.api_key));
    assert!(RESPONSES.is_sorted_by(|a, b| a.api_key < b.api_key));
}

#[test]
fn minimal_elements_decode_within_the_amplification_bound() {
    let mut arrays_filled = 0;
    let mut worst_amplification = 0;
    for_each_message(|direction, schema, version| {
        for index in 0..array_count(schema.fields) {
            let contents = Some((index, ArrayContents::Elements(2_000)));
            let bytes = MessageBuilder::message(direction, schema, version, contents);
            let length = u64::try_from(bytes.len()).unwrap();
            if length < 2_000 {
                continue; // this version lacks the array
            }
            let mut decoded = Ok(());
            let memory = allocation_counter::measure(|| {
                decoded = decode(direction, bytes, schema, version);
            });
            let context = format!("{} v{version} array {index}", schema.api_key);
            decoded.unwrap_or_else(|error| panic!("{context}: {error}"));
            let bound = length * u64::try_from(MAX_AMPLIFICATION).unwrap() + FIXED_ALLOWANCE;
            assert!(memory.bytes_max <= bound, "{context}: {memory:?} for {length} bytes");
            worst_amplification = worst_amplification.max(memory.bytes_max / length);
            arrays_filled += 1;
        }
    });
    assert!(arrays_filled > 200, "{arrays_filled}");
    assert!(
        worst_amplification >= 30,
        "the bound is {MAX_AMPLIFICATION}, the worst is {worst_amplification}"
    );
}

#[test]
fn oversized_counts_are_rejected_without_allocating() {
    for_each_message(|direction, schema, version| {
        for index in 0..array_count(schema.fields) {
            let one_element = MessageBuilder::message(
                direction,
                schema,
                version,
                Some((index, ArrayContents::Elements(1))),
            );
            let empty = MessageBuilder::message(
                direction,
                schema,
                version,
                Some((index, ArrayContents::Elements(0))),
            );
            if one_element == empty {
                continue; // this version lacks the array
            }
            // The smallest count whose elements would not fit into the whole message.
            let element_len = one_element.len() - empty.len();
            let too_many = u32::try_from(empty.len() / element_len + 1).unwrap();
            for declared in [too_many, 1 << 20, i32::MAX.cast_unsigned()] {
                let contents = Some((index, ArrayContents::DeclaredCount(declared)));
                let bytes =
                    Bytes::from(MessageBuilder::message(direction, schema, version, contents));
                let mut result = Ok(());
                let memory = allocation_counter::measure(|| {
                    result = check(direction, &bytes, schema, version);
                });
                let context = format!("{} v{version} array {index}", schema.api_key);
                assert!(
                    matches!(result, Err(WireError::CountTooLarge { count, .. }) if count == declared),
                    "{context}: {result:?}"
                );
                assert_eq!(memory.count_total, 0, "{context}");
                assert_eq!(decode(direction, bytes.to_vec(), schema, version), result, "{context}");
            }
        }
    });
}

#[test]
fn unknown_tagged_fields_decode_within_the_amplification_bound() {
    for_each_message(|direction, schema, version| {
        for index in 0..array_count(schema.fields) {
            let contents = Some((index, ArrayContents::ElementsWithUnknownTag(2_000)));
            let bytes = MessageBuilder::message(direction, schema, version, contents);
            let bound = bytes.len() * MAX_AMPLIFICATION + usize::try_from(FIXED_ALLOWANCE).unwrap();
            let mut decoded = Ok(());
            let memory = allocation_counter::measure(|| {
                decoded = decode(direction, bytes, schema, version);
            });
            let context = format!("{} v{version} array {index}", schema.api_key);
            assert_eq!(decoded, Ok(()), "{context}");
            assert!(memory.bytes_max <= u64::try_from(bound).unwrap(), "{context}: {memory:?}");
        }
    });
}

#[test]
fn more_than_ten_thousand_tagged_fields_in_a_section_are_rejected() {
    for_each_message(|direction, schema, version| {
        if !schema.is_flexible(version) {
            return;
        }
        // The section of tagged fields of the body comes last.
        let with_unknown_tags = |count: u16| {
            let mut bytes = MessageBuilder::message(direction, schema, version, None);
            assert_eq!(bytes.pop(), Some(0));
            let varint =
                |value: u16| [value & 0x7f | 0x80, value >> 7].map(|byte| byte.to_le_bytes()[0]);
            bytes.extend(varint(count));
            for tag in 100..100 + count {
                bytes.extend(varint(tag));
                bytes.push(0);
            }
            bytes
        };
        let at_limit = with_unknown_tags(10_000);
        let bound = at_limit.len() * MAX_AMPLIFICATION + usize::try_from(FIXED_ALLOWANCE).unwrap();
        let mut decoded = Ok(());
        let memory =
            allocation_counter::measure(|| decoded = decode(direction, at_limit, schema, version));
        assert_eq!(decoded, Ok(()));
        assert!(memory.bytes_max <= u64::try_from(bound).unwrap(), "{memory:?}");
        let result = decode(direction, with_unknown_tags(10_001), schema, version);
        assert!(
            matches!(result, Err(WireError::TooManyUnknownTags { limit: 10_000, .. })),
            "{result:?}"
        );
    });
}

#[test]
fn validation_allocates_nothing() {
    for_each_message(|direction, schema, version| {
        let bytes = MessageBuilder::message(
            direction,
            schema,
            version,
            Some((0, ArrayContents::Elements(100))),
        );
        let memory = allocation_counter::measure(|| {
            check(direction, &bytes, schema, version).unwrap();
        });
        assert_eq!(memory.count_total, 0);
    });
}
