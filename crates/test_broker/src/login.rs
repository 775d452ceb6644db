//! SASL/PLAIN (RFC 4616).

use kafka_coordination::ErrorCode;
use kafka_coordination::wire::bytes::{Bytes, BytesMut};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, RequestKind, ResponseKind, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use kafka_coordination::wire::{Preamble, decode_request, encode_response};
use std::collections::HashMap;
use std::ops::RangeInclusive;

/// librdkafka logs in only if version 0 of the handshake is advertised, though it sends version 1.
pub(crate) const APIS: [(i16, RangeInclusive<i16>); 2] =
    [(ApiKey::SaslHandshake as i16, 0..=1), (ApiKey::SaslAuthenticate as i16, 0..=2)];
const MECHANISM: &str = "PLAIN";

/// The password of each user.
pub(crate) type Users = HashMap<String, String>;

/// The step that a connection's login has reached.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Login {
    Handshake,
    Authenticate,
    Complete,
    /// The connection ends after the response.
    Failed,
}

impl Login {
    /// Takes the next step, and returns the response. `None` if the frame is no request of SASL.
    pub(crate) fn respond(&mut self, frame: Bytes, users: &Users) -> Option<Bytes> {
        let preamble = Preamble::read(&frame).ok()?;
        let (_, request) = decode_request(frame).ok()?;
        let step = self.next(&request, preamble.api_version, users);
        *self = step.unwrap_or(Self::Failed);
        let code = step.err().map_or(0, ErrorCode::code);
        let response: ResponseKind = match request {
            RequestKind::SaslHandshake(_) => SaslHandshakeResponse::default()
                .with_error_code(code)
                .with_mechanisms(vec![MECHANISM.into()])
                .into(),
            RequestKind::SaslAuthenticate(_) => SaslAuthenticateResponse::default()
                .with_error_code(code)
                .with_error_message(step.err().map(|it| match it {
                    ErrorCode::SaslAuthenticationFailed => {
                        "Authentication failed: Invalid username or password".into()
                    }
                    other => other.name().into(),
                }))
                .into(),
            _ => return None,
        };
        let mut bytes = BytesMut::new();
        encode_response(preamble, &response, &mut bytes).ok()?;
        Some(bytes.freeze())
    }

    fn next(self, request: &RequestKind, version: i16, users: &Users) -> Result<Self, ErrorCode> {
        match (self, request) {
            // After version 0 the password would come without a request header.
            (Self::Handshake, RequestKind::SaslHandshake(_)) if version == 0 => {
                Err(ErrorCode::UnsupportedVersion)
            }
            (Self::Handshake, RequestKind::SaslHandshake(request)) => {
                let is_plain = request.mechanism.as_str() == MECHANISM;
                is_plain.then_some(Self::Authenticate).ok_or(ErrorCode::UnsupportedSaslMechanism)
            }
            (Self::Authenticate, RequestKind::SaslAuthenticate(request)) => {
                let is_valid = has_password(&request.auth_bytes, users);
                is_valid.then_some(Self::Complete).ok_or(ErrorCode::SaslAuthenticationFailed)
            }
            _ => Err(ErrorCode::IllegalSaslState),
        }
    }
}

fn has_password(message: &[u8], users: &Users) -> bool {
    let fields: Vec<_> = str::from_utf8(message).unwrap_or_default().split('\0').collect();
    let [identity, name, password] = fields[..] else { return false };
    (identity.is_empty() || identity == name) && users.get(name).is_some_and(|it| it == password)
}
