//! The schemas of the requests with which a client authenticates.

use crate::wire::validation::schema::FieldKind::{Bytes, String};
use crate::wire::validation::schema::{Field, Message, NEVER, request};
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

pub(in crate::wire::validation) const SASL_HANDSHAKE: Message = Message {
    flexible_from: NEVER,
    fields: &[Field::new("mechanism", String)],
    ..request::<SaslHandshakeRequest>()
};

pub(in crate::wire::validation) const SASL_AUTHENTICATE: Message = Message {
    flexible_from: 2,
    fields: &[Field::new("auth_bytes", Bytes)],
    ..request::<SaslAuthenticateRequest>()
};
