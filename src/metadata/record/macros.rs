//! Generates the types and codecs of the records from their schemas.

/// Expands to its first argument, so that an optional argument can precede a default.
macro_rules! first_argument {
    ($value:expr $(, $otherwise:expr)?) => {
        $value
    };
}

/// Defines the structs that are elements of arrays. They are the same in all versions and have no
/// tagged fields.
macro_rules! array_element_structs {
    ($(
        $(#[$doc:meta])*
        $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* }
    )*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        #[allow(clippy::exhaustive_structs, reason = "the fields of the schema")]
pub struct $name<'a> {
            $($(#[$field_doc])* pub $field: $type,)*
        }

        impl<'a> Element<'a> for $name<'a> {
            fn read(reader: &mut Reader<'a>, _: Encoding) -> Result<Self, Malformed> {
                Self::decode(reader, stringify!($name))
            }
        }

        impl<'a> Field<'a> for $name<'a> {
            fn decode(reader: &mut Reader<'a>, _: &'static str) -> Result<Self, Malformed> {
                let element = Self { $($field: Field::decode(reader, stringify!($field))?,)* };
                reader.skip_tagged_fields()?;
                Ok(element)
            }

            fn encode(&self, _: &'static str, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
                $(self.$field.encode(stringify!($field), out)?;)*
                put_uvarint(0, out);
                Ok(())
            }
        }
    )*};
}

/// Defines a struct for each record, `RecordType` and `MetadataRecord`.
///
/// A record is `Variant = type, ..=highest version, Struct { fields } + tagged { fields }`. Fields
/// are in wire order, and tagged fields in the order of their tags. `[since N]` is a field's first
/// version, and `= value` its default.
macro_rules! records {
    ($(
        $(#[$doc:meta])*
        $variant:ident = $id:literal, ..=$highest_version:literal, $name:ident $(<$lifetime:lifetime>)? {
            $($(#[$field_doc:meta])* $field:ident $([since $since:literal])?: $type:ty,)*
        } $(+ tagged {
            $(
                $(#[$tagged_doc:meta])*
                $tag:literal => $tagged:ident $([since $tagged_since:literal])?: $tagged_type:ty
                    $(= $default:expr)?,
            )*
        })?
    )*) => {
        $(
            $(#[$doc])*
            #[derive(Clone, Copy, Debug, PartialEq)]
            #[allow(clippy::exhaustive_structs, reason = "the fields of the schema")]
pub struct $name $(<$lifetime>)? {
                $($(#[$field_doc])* pub $field: $type,)*
                $($($(#[$tagged_doc])* pub $tagged: $tagged_type,)*)?
            }

            /// The default values, for fields that are absent from the encoded record.
            impl $(<$lifetime>)? Default for $name $(<$lifetime>)? {
                #[inline]
                fn default() -> Self {
                    Self {
                        $($field: Default::default(),)*
                        $($($tagged: first_argument!($($default,)? Default::default()),)*)?
                    }
                }
            }

            impl<'a> From<$name $(<$lifetime>)?> for MetadataRecord<'a> {
                fn from(record: $name $(<$lifetime>)?) -> Self {
                    Self::$variant(record)
                }
            }

            #[allow(unused_mut, unused_variables, reason = "unused in some record types")]
            impl<'a> RecordBody<'a> for $name $(<$lifetime>)? {
                #[inline]
                fn decode(reader: &mut Reader<'a>, version: i16) -> Result<Self, FieldError> {
                    let mut record = Self::default();
                    $(if first_argument!($(version >= $since,)? true) {
                        record.$field = Field::decode(reader, stringify!($field))?;
                    })*
                    for _ in 0..reader.uvarint(TAGGED_FIELDS)? {
                        let tag = reader.uvarint(TAGGED_FIELDS)?;
                        let size = reader.uvarint(TAGGED_FIELDS)?;
                        // As in Kafka, the size of a known field is not checked.
                        $($(if tag == $tag {
                            let field = stringify!($tagged);
                            $(require_version(version, $tagged_since, field)?;)?
                            record.$tagged = Field::decode(reader, field)?;
                            continue;
                        })*)?
                        reader.take(size as usize, TAGGED_FIELDS)?;
                    }
                    Ok(record)
                }

                fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), FieldError> {
                    let default = Self::default();
                    $(
                        $(if self.$field != default.$field {
                            require_version(version, $since, stringify!($field))?;
                        })?
                        if first_argument!($(version >= $since,)? true) {
                            self.$field.encode(stringify!($field), out)?;
                        }
                    )*
                    put_uvarint(0 $($(+ u32::from(self.$tagged != default.$tagged))*)?, out);
                    $($(if self.$tagged != default.$tagged {
                        let (field, mut result) = (stringify!($tagged), Ok(()));
                        $(require_version(version, $tagged_since, field)?;)?
                        put_tagged_field_with($tag, out, |out| result = self.$tagged.encode(field, out));
                        result?;
                    })*)?
                    Ok(())
                }
            }
        )*

        /// The type of a record. The discriminant is its type id (`apiKey`) in the log.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[doc(alias = "MetadataRecordType")]
        #[non_exhaustive]
        #[repr(u8)]
        pub enum RecordType {
            $(#[doc = concat!("[`", stringify!($name), "`].")] $variant = $id,)*
        }

        impl RecordType {
            /// The record type with this id, if Kafka 4.4.0 has one.
            pub const fn from_id(id: u32) -> Option<Self> {
                match id {
                    $($id => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Kafka's name, such as `TopicRecord`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($name),)*
                }
            }

            /// The highest version in Kafka 4.4.0. The lowest is 0.
            pub const fn highest_version(self) -> i16 {
                match self {
                    $(Self::$variant => $highest_version,)*
                }
            }
        }

        /// A record of the metadata log. It borrows the bytes that it was decoded from.
        #[derive(Clone, Copy, Debug, PartialEq)]
        #[non_exhaustive]
        #[allow(clippy::large_enum_variant, reason = "a box would make decoding allocate")]
        pub enum MetadataRecord<'a> {
            $($(#[$doc])* $variant($name $(<$lifetime>)?),)*
        }

        impl<'a> MetadataRecord<'a> {
            /// The record's type.
            pub const fn record_type(&self) -> RecordType {
                match self {
                    $(Self::$variant(_) => RecordType::$variant,)*
                }
            }

            #[inline]
            pub(super) fn decode_body(
                reader: &mut Reader<'a>,
                record_type: RecordType,
                version: i16,
            ) -> Result<Self, FieldError> {
                match record_type {
                    $(RecordType::$variant => RecordBody::decode(reader, version).map(Self::$variant),)*
                }
            }

            pub(super) fn encode_body(
                &self,
                version: i16,
                out: &mut Vec<u8>,
            ) -> Result<(), FieldError> {
                match self {
                    $(Self::$variant(record) => record.encode(version, out),)*
                }
            }
        }
    };
}

pub(super) use {array_element_structs, first_argument, records};
