//! Changes one field of a response.

use kafka_coordination::wire::bytes::{Bytes, BytesMut};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, BrokerId, GroupId, ProducerId, ResponseHeader, TopicName, TransactionalId,
};
use kafka_coordination::wire::kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, StrBytes,
};
use std::fmt::Debug;
use uuid::Uuid;

/// It applies to each entry of the lists on its path.
#[derive(Clone)]
pub(super) struct Change {
    pub(super) path: Vec<&'static str>,
    /// Whether the field gets its default, as from a broker that never sets it, or a wrong value.
    pub(super) unsets: bool,
}

pub(super) trait Field {
    /// The changes of the value itself, or of its fields.
    fn changes() -> Vec<Change> {
        vec![Change { path: Vec::new(), unsets: false }]
    }

    fn change(&mut self, path: &[&str], unsets: bool);
}

/// The changes of a struct with these fields, which must be all that its `Debug` shows.
pub(super) fn of_struct(value: &impl Debug, fields: &[(&'static str, Vec<Change>)]) -> Vec<Change> {
    let shown = format!("{value:#?}");
    let names = shown.lines().filter_map(|it| Some(it.strip_prefix("    ")?.split_once(':')?.0));
    let names = names.filter(|it| !it.starts_with(' ') && *it != "unknown_tagged_fields");
    assert!(names.eq(fields.iter().map(|it| it.0)), "a field is missing: {shown}");
    let mut changes = Vec::new();
    for (name, nested) in fields {
        changes.push(Change { path: vec![name], unsets: true });
        // Another address could be that of a server that the test has not started.
        if !["host", "port"].contains(name) {
            let under = |it: &Change| Change { path: [&[*name], &*it.path].concat(), ..*it };
            changes.extend(nested.iter().map(under));
        }
    }
    changes
}

macro_rules! wrong_values {
    ($($($type:ty),*: |$value:ident| $wrong:expr;)*) => {$($(
        impl Field for $type {
            fn change(&mut self, _: &[&str], _: bool) {
                let $value = &*self;
                *self = $wrong;
            }
        }
    )*)*};
}

wrong_values! {
    bool: |it| !it;
    i8, i16, i32, i64: |it| it.wrapping_add(1);
    BrokerId, ProducerId: |it| Self(it.0.wrapping_add(1));
    StrBytes: |it| format!("{it}x").into();
    GroupId, TopicName, TransactionalId: |it| Self(format!("{}x", it.0).into());
    Uuid: |it| Self::from_u128(it.as_u128() ^ 2);
    Bytes: |it| it.iter().zip(1..).map(|(byte, count)| byte ^ u8::from(count == it.len())).collect();
}

impl<T: Field + Default> Field for Option<T> {
    fn changes() -> Vec<Change> {
        T::changes()
    }

    fn change(&mut self, path: &[&str], unsets: bool) {
        if path.is_empty() {
            self.get_or_insert_default();
        }
        if let Some(value) = self {
            value.change(path, unsets);
        }
    }
}

impl<T: Field + Default> Field for Vec<T> {
    fn changes() -> Vec<Change> {
        T::changes()
    }

    fn change(&mut self, path: &[&str], unsets: bool) {
        if path.is_empty() && self.is_empty() {
            self.push(T::default());
        }
        for entry in self {
            entry.change(path, unsets);
        }
    }
}

pub(super) struct Api {
    pub(super) key: ApiKey,
    /// The newest version that the proxy can decode.
    pub(super) newest: i16,
    pub(super) changes: Vec<Change>,
    /// Returns the changed frame, unless the change does not show in this response and version.
    pub(super) apply: fn(&Change, i16, &Bytes) -> Option<Bytes>,
}

impl Api {
    pub(super) fn of<R: Request<Response: Field + Clone + PartialEq>>() -> Self {
        Self {
            key: ApiKey::try_from(R::KEY).unwrap(),
            newest: R::Response::VERSIONS.max,
            changes: R::Response::changes(),
            apply: apply::<R::Response>,
        }
    }
}

fn apply<T>(change: &Change, version: i16, frame: &Bytes) -> Option<Bytes>
where
    T: Field + Clone + PartialEq + Decodable + Encodable + HeaderVersion,
{
    let mut body = frame.clone();
    ResponseHeader::decode(&mut body, T::header_version(version)).unwrap();
    let header = &frame[..frame.len() - body.len()];
    let original = T::decode(&mut body, version).unwrap();
    let mut changed = original.clone();
    changed.change(&change.path, change.unsets);
    let encode = |response: &T| {
        let mut frame = BytesMut::from(header);
        response.encode(&mut frame, version).ok().map(|()| frame.freeze())
    };
    (changed != original).then(|| encode(&changed))?.filter(|it| *it != encode(&original).unwrap())
}
