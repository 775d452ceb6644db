//! The broker's own SASL authentication to a peer. Kafka: `SaslClientAuthenticator`.

use super::connection::{OpenConnection, wire_error};
use crate::net::sasl::scram::{self, ScramClient};
use crate::net::sasl::{Login, Mechanism};
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use kafka_protocol::protocol::StrBytes;
use std::fmt::Display;
use std::io;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;

/// The part of a session's lifetime after which the broker reconnects, in percent.
const USED_LIFETIME: u32 = 85;

/// Authenticates. Returns when the connection must be replaced, if its session expires.
pub(super) async fn authenticate(
    open: &mut OpenConnection,
    login: &Login,
) -> io::Result<Option<Instant>> {
    let Login { mechanism, user, password } = login;
    let name = StrBytes::from_static_str(mechanism.name());
    let call = open.encoder.request(1, SaslHandshakeRequest::default().with_mechanism(name));
    let handshake = open.send(call).await?;
    if handshake.error_code != 0 {
        let offered: Vec<_> = handshake.mechanisms.iter().map(StrBytes::as_str).collect();
        return Err(failure(login, format_args!("the listener has the mechanisms {offered:?}")));
    }
    // The peer's clock starts later, so the session lasts at least as long as it seems here.
    let (sent_at, last) = match *mechanism {
        Mechanism::Plain => {
            (Instant::now(), send(open, login, format!("\0{user}\0{}", password.0)).await?)
        }
        Mechanism::Scram(hash) => {
            let (client, first) = ScramClient::start(hash, user, scram::nonce()?);
            let (challenge, password) =
                (send(open, login, first).await?.auth_bytes, password.0.clone());
            let responded = spawn_blocking(move || client.respond(&password, &challenge)).await?;
            let (signature, proof) =
                responded.ok_or_else(|| failure(login, "the peer's first message is invalid"))?;
            let (sent_at, last) = (Instant::now(), send(open, login, proof).await?);
            if !signature.is_in(&last.auth_bytes) {
                return Err(failure(login, "the peer does not know the credential"));
            }
            (sent_at, last)
        }
    };
    let lifetime_ms = u64::try_from(last.session_lifetime_ms).ok().filter(|it| *it > 0);
    let used = lifetime_ms.map(|it| Duration::from_millis(it) / 100 * USED_LIFETIME);
    Ok(used.and_then(|it| sent_at.checked_add(it)))
}

async fn send(
    open: &mut OpenConnection,
    login: &Login,
    message: String,
) -> io::Result<SaslAuthenticateResponse> {
    let version = open.encoder.version::<SaslAuthenticateRequest>(1..=2).map_err(wire_error)?;
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    let call = open.encoder.request(version, request);
    let response = open.send(call).await?;
    // The peer's message is not shown: it could repeat the password.
    match ErrorCode::from_code(response.error_code) {
        Some(ErrorCode::None) => Ok(response),
        error => Err(failure(login, error.unwrap_or(ErrorCode::UnknownServerError).name())),
    }
}

fn failure(Login { mechanism, user, .. }: &Login, reason: impl Display) -> io::Error {
    io::Error::other(format!("cannot authenticate as {user} with {}: {reason}", mechanism.name()))
}
