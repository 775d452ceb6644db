//! The server's side of SASL on one connection: authentication, and re-authentication (KIP-368).
//! Kafka: `SaslServerAuthenticator`.
//!
//! Nothing here takes memory from the pools, so a client that has not authenticated cannot make
//! others wait. The frames are small instead, and the caller limits the time.

use super::scram::{self, ScramServer};
use super::{MAX_FRAME_BYTES, Mechanism, SaslServer};
use crate::net::server::{ConnectionState, Handler, RequestOutcome};
use crate::net::{Stream, frame};
use bytes::{Buf, Bytes, BytesMut};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::{Preamble, decode_request, encode_response};
use kafka_protocol::messages::{
    ApiKey, RequestKind, ResponseKind, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use kafka_protocol::protocol::StrBytes;
use std::io;
use std::ops::Range;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

/// In every version, the error code follows the length and the correlation id.
const API_VERSIONS_ERROR_CODE: Range<usize> = 8..10;
const MIN_REAUTHENTICATION_INTERVAL: Duration = Duration::from_secs(1);

/// The result of an authentication.
#[derive(Debug)]
pub(in crate::net) struct Session {
    pub(in crate::net) user: String,
    mechanism: Mechanism,
    expires_at: Option<Instant>,
    reauthenticated_at: Option<Instant>,
}

/// The messages of one authentication.
pub(in crate::net) struct Authenticator<'a, H> {
    pub(in crate::net) config: &'a SaslServer,
    pub(in crate::net) handler: &'a H,
    pub(in crate::net) stream: &'a mut Stream,
}

/// A client's message of a mechanism.
struct Token {
    bytes: Bytes,
    /// The `SaslAuthenticate` request. After `SaslHandshake` version 0, tokens are bare frames.
    request: Option<Preamble>,
}

/// Whether this API is served here, and never by the handler.
pub(in crate::net) const fn is_sasl_api(api_key: i16) -> bool {
    api_key == ApiKey::SaslHandshake as i16 || api_key == ApiKey::SaslAuthenticate as i16
}

impl Session {
    pub(in crate::net) fn has_expired(&self) -> bool {
        self.expires_at.is_some_and(|it| it <= Instant::now())
    }

    /// Whether a request with this API key starts a re-authentication.
    pub(in crate::net) fn is_renewed_by(&self, api_key: i16) -> bool {
        api_key == ApiKey::SaslHandshake as i16
            && self.expires_at.is_some()
            && self
                .reauthenticated_at
                .is_none_or(|it| it.elapsed() >= MIN_REAUTHENTICATION_INTERVAL)
    }
}

impl<H: Handler> Authenticator<'_, H> {
    /// Authenticates a new connection, which may send `ApiVersions` first.
    pub(in crate::net) async fn authenticate(
        mut self,
        peer: &mut ConnectionState,
    ) -> io::Result<Session> {
        let mut frame = self.read().await?;
        while let Ok(prefix) = Preamble::read(&frame)
            && prefix.api_key == ApiKey::ApiVersions as i16
        {
            let RequestOutcome::Reply(mut response) = self.handler.api_versions(peer, frame).await
            else {
                return Err(io::ErrorKind::InvalidData.into());
            };
            let response = response.copy_to_bytes(response.remaining());
            self.stream.write_all(&response).await?;
            self.stream.flush().await?;
            let may_retry = response.get(API_VERSIONS_ERROR_CODE) != Some(&[0, 0]);
            frame = self.read().await?;
            if !may_retry {
                break;
            }
        }
        self.exchange(frame, None).await
    }

    /// Authenticates again, starting with a `SaslHandshake` request.
    pub(in crate::net) async fn reauthenticate(
        mut self,
        frame: Bytes,
        previous: &Session,
    ) -> io::Result<Session> {
        let reauthenticated_at = Some(Instant::now());
        Ok(Session { reauthenticated_at, ..self.exchange(frame, Some(previous)).await? })
    }

    async fn exchange(&mut self, frame: Bytes, previous: Option<&Session>) -> io::Result<Session> {
        let (mechanism, lifetime_ms, is_bare) = self.handshake(frame).await?;
        let name = mechanism.name();
        let mut token = self.read_token(is_bare).await?;
        if let Some(previous) = previous.map(|it| it.mechanism.name()).filter(|it| *it != name) {
            let message = format!(
                "SASL mechanism '{name}' requested by client is not supported for \
                 re-authentication of mechanism '{previous}'"
            );
            return Err(self.fail(&token, message).await);
        }
        let verified = match mechanism {
            Mechanism::Plain => {
                self.config.verify_plain(&token.bytes).map(|it| (it, String::new()))
            }
            Mechanism::Scram(hash) => {
                let (credentials, nonce) = (self.handler.credentials(), scram::nonce()?);
                match ScramServer::start(hash, &token.bytes, &credentials, &nonce) {
                    Some((server, challenge)) => {
                        self.send_token(&token, challenge, 0).await?;
                        token = self.read_token(is_bare).await?;
                        server.finish(&token.bytes)
                    }
                    None => None,
                }
            }
        };
        // The message is Kafka's, and does not tell an unknown user from a wrong password.
        let Some((user, last_message)) = verified else {
            let step = if previous.is_some() { "re-authentication" } else { "authentication" };
            let message = match mechanism {
                Mechanism::Plain => {
                    "Authentication failed: Invalid username or password".to_owned()
                }
                Mechanism::Scram(_) => format!(
                    "Authentication failed during {step} due to invalid credentials with SASL \
                     mechanism {name}"
                ),
            };
            return Err(self.fail(&token, message).await);
        };
        if previous.is_some_and(|it| it.user != user) {
            let message = "Cannot change principals during re-authentication".to_owned();
            return Err(self.fail(&token, message).await);
        }
        self.send_token(&token, last_message, lifetime_ms).await?;
        let lifetime = Some(Duration::from_millis(lifetime_ms)).filter(|it| !it.is_zero());
        let expires_at = lifetime.and_then(|it| Instant::now().checked_add(it));
        Ok(Session { user, mechanism, expires_at, reauthenticated_at: None })
    }

    /// Handles `SaslHandshake`. Returns the mechanism, the lifetime of its sessions, and whether
    /// its tokens are bare.
    async fn handshake(&mut self, frame: Bytes) -> io::Result<(Mechanism, u64, bool)> {
        let (prefix, RequestKind::SaslHandshake(request)) = decode(frame)? else {
            return Err(unexpected_request());
        };
        let offered = &self.config.mechanisms;
        let names = offered.iter().map(|(it, _)| StrBytes::from_static_str(it.name()));
        let response = SaslHandshakeResponse::default().with_mechanisms(names.collect());
        let Some(&(mechanism, lifetime_ms)) =
            offered.iter().find(|it| *it.0.name() == *request.mechanism)
        else {
            sleep(self.config.failure_delay).await;
            let code = ErrorCode::UnsupportedSaslMechanism.code();
            respond(self.stream, prefix, response.with_error_code(code)).await?;
            return Err(io::Error::other("the client's SASL mechanism is not enabled"));
        };
        respond(self.stream, prefix, response).await?;
        Ok((mechanism, lifetime_ms, prefix.api_version == 0))
    }

    async fn read(&mut self) -> io::Result<Bytes> {
        let frame = frame::read(self.stream, self.config.max_frame_bytes).await?;
        frame.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    async fn read_token(&mut self, is_bare: bool) -> io::Result<Token> {
        let bytes = self.read().await?;
        if is_bare {
            return Ok(Token { bytes, request: None });
        }
        match decode(bytes)? {
            (prefix, RequestKind::SaslAuthenticate(request)) => {
                Ok(Token { bytes: request.auth_bytes, request: Some(prefix) })
            }
            _ => Err(unexpected_request()),
        }
    }

    async fn send_token(
        &mut self,
        to: &Token,
        message: String,
        lifetime_ms: u64,
    ) -> io::Result<()> {
        let Some(prefix) = to.request else {
            return frame::write(self.stream, message.as_bytes()).await;
        };
        let response = SaslAuthenticateResponse::default()
            .with_error_message(None)
            .with_auth_bytes(message.into())
            .with_session_lifetime_ms(if prefix.api_version == 0 {
                0
            } else {
                lifetime_ms.cast_signed()
            });
        respond(self.stream, prefix, response).await
    }

    /// Waits, which slows the guessing of passwords, and responds. Returns the error that closes
    /// the connection.
    async fn fail(&mut self, token: &Token, message: String) -> io::Error {
        sleep(self.config.failure_delay).await;
        if let Some(prefix) = token.request {
            let response = SaslAuthenticateResponse::default()
                .with_error_code(ErrorCode::SaslAuthenticationFailed.code())
                .with_error_message(Some(StrBytes::from_string(message.clone())));
            let _closed_anyway = respond(self.stream, prefix, response).await;
        }
        io::Error::other(message)
    }
}

/// Responds to a SASL request on a connection that has authenticated, or has no SASL.
pub(in crate::net) async fn reject(stream: &mut Stream, frame: Bytes) -> io::Result<()> {
    let code = ErrorCode::IllegalSaslState.code();
    match decode(frame)? {
        (prefix, RequestKind::SaslHandshake(_)) => {
            respond(stream, prefix, SaslHandshakeResponse::default().with_error_code(code)).await
        }
        (prefix, _) => {
            let message = "SaslAuthenticate request received after successful authentication";
            let response = SaslAuthenticateResponse::default()
                .with_error_code(code)
                .with_error_message(Some(StrBytes::from_static_str(message)));
            respond(stream, prefix, response).await
        }
    }
}

/// Decodes a SASL request. No other request is decoded, and no error quotes the bytes.
fn decode(frame: Bytes) -> io::Result<(Preamble, RequestKind)> {
    let prefix = Preamble::read(&frame).ok().filter(|it| is_sasl_api(it.api_key));
    let prefix = prefix.ok_or_else(unexpected_request)?;
    let decoded = (frame.len() <= MAX_FRAME_BYTES).then(|| decode_request(frame).ok()).flatten();
    let malformed = || io::Error::other(format!("API key {} is malformed", prefix.api_key));
    decoded.map(|(_, request)| (prefix, request)).ok_or_else(malformed)
}

fn unexpected_request() -> io::Error {
    io::Error::other("the listener needs SASL, and the request is not its next step")
}

async fn respond(
    stream: &mut Stream,
    to: Preamble,
    response: impl Into<ResponseKind>,
) -> io::Result<()> {
    let mut bytes = BytesMut::new();
    encode_response(to, &response.into(), &mut bytes).map_err(io::Error::other)?;
    frame::write(stream, &bytes).await
}
