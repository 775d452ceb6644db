//! The steps of SCRAM (RFC 5802), without I/O. As in Kafka there is no `SASLprep`: a password is
//! its UTF-8 bytes.

use super::messages::{ClientFinal, ClientFirst, ServerFirst, escape_user, server_signature};
use crate::net::credentials::{Credential, Credentials};
use crate::net::crypto::{self, Hash};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE, Engine};
use std::io;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};

/// The iterations that Kafka allows.
const ITERATIONS: RangeInclusive<u32> = 4_096..=16_384;

/// A server that waits for the client's final message.
pub(crate) struct ScramServer {
    hash: Hash,
    user: String,
    credential: Arc<Credential>,
    nonce: String,
    /// The first two messages, which the signatures cover.
    transcript: String,
}

/// A client that waits for the server's first message.
pub(crate) struct ScramClient {
    hash: Hash,
    nonce: String,
    first_bare: String,
}

/// The signature with which the server must prove that it knows the credential.
pub(crate) struct ServerSignature(Vec<u8>);

pub(crate) fn nonce() -> io::Result<String> {
    Ok(BASE64_URL_SAFE.encode(crypto::random::<18>()?))
}

/// The id of the mechanism in the metadata log.
pub(crate) const fn mechanism_id(hash: Hash) -> i8 {
    match hash {
        Hash::Sha256 => 1,
        Hash::Sha512 => 2,
    }
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

/// The credential of an unknown user. A refusal before the client's proof would reveal which users
/// exist. So would a salt that changes with each attempt, or looks unlike those of Kafka's tools,
/// which write 130 random bits in base 36.
fn made_up_credential(hash: Hash, user: &str) -> Option<Credential> {
    static KEY: LazyLock<Option<[u8; 32]>> = LazyLock::new(|| crypto::random().ok());
    let digest = hash.hmac(KEY.as_ref()?, user.as_bytes());
    let mut number: [u8; 17] = *digest.first_chunk()?;
    number[0] &= 0b11;
    let mut salt = Vec::new();
    while number != [0; 17] {
        let mut remainder = 0;
        for byte in &mut number {
            let dividend = remainder << 8 | u32::from(*byte);
            (*byte, remainder) = (u8::try_from(dividend / 36).ok()?, dividend % 36);
        }
        salt.insert(0, u8::try_from(char::from_digit(remainder, 36)?).ok()?);
    }
    // No digest is empty, so no proof matches the stored key.
    let iterations = ITERATIONS.start().cast_signed();
    Some(Credential { salt, stored_key: Vec::new(), server_key: Vec::new(), iterations })
}

impl ScramServer {
    /// Handles the client's first message, and returns the server's. `None` is a failure.
    pub(crate) fn start(
        hash: Hash,
        message: &[u8],
        credentials: &Credentials,
        own_nonce: &str,
    ) -> Option<(Self, String)> {
        let ClientFirst { user, nonce, bare } = ClientFirst::parse(message)?;
        let credential = credentials.get(&user, mechanism_id(hash));
        let credential = credential.or_else(|| made_up_credential(hash, &user).map(Arc::new))?;
        let iterations = u32::try_from(credential.iterations).ok();
        let iterations = iterations.filter(|it| it >= ITERATIONS.start())?;
        let (nonce, salt) =
            (format!("{nonce}{own_nonce}"), BASE64_STANDARD.encode(&credential.salt));
        let response = format!("r={nonce},s={salt},i={iterations}");
        let transcript = format!("{bare},{response}");
        Some((Self { hash, user, credential, nonce, transcript }, response))
    }

    /// Verifies the client's final message. Returns the user, and the server's final message.
    pub(crate) fn finish(self, message: &[u8]) -> Option<(String, String)> {
        let Self { hash, user, credential, nonce, transcript } = self;
        let message = ClientFinal::parse(message).filter(|it| it.nonce == nonce)?;
        let signed = format!("{transcript},{}", message.without_proof);
        let client_signature = hash.hmac(&credential.stored_key, signed.as_bytes());
        let client_key = xor(&message.proof, &client_signature);
        let is_valid = message.proof.len() == client_signature.len()
            && crypto::are_equal(&hash.digest(&client_key), &credential.stored_key);
        let signature = hash.hmac(&credential.server_key, signed.as_bytes());
        is_valid.then(|| (user, format!("v={}", BASE64_STANDARD.encode(signature))))
    }
}

impl ScramClient {
    /// Returns the client's first message.
    pub(crate) fn start(hash: Hash, user: &str, nonce: String) -> (Self, String) {
        let first_bare = format!("n={},r={nonce}", escape_user(user));
        let message = format!("n,,{first_bare}");
        (Self { hash, nonce, first_bare }, message)
    }

    /// Checks the server's first message, and returns the client's final one. This takes
    /// milliseconds.
    pub(crate) fn respond(
        self,
        password: &str,
        message: &[u8],
    ) -> Option<(ServerSignature, String)> {
        let Self { hash, nonce, first_bare } = self;
        let message = ServerFirst::parse(message)
            .filter(|it| it.nonce.starts_with(&nonce) && ITERATIONS.contains(&it.iterations))?;
        let iterations = NonZeroU32::new(message.iterations)?;
        let salted = hash.pbkdf2(password.as_bytes(), &message.salt, iterations);
        // `biws` is the header `n,,` in base64.
        let without_proof = format!("c=biws,r={}", message.nonce);
        let signed = format!("{first_bare},{},{without_proof}", message.whole);
        let client_key = hash.hmac(&salted, b"Client Key");
        let proof = xor(&client_key, &hash.hmac(&hash.digest(&client_key), signed.as_bytes()));
        let signature = hash.hmac(&hash.hmac(&salted, b"Server Key"), signed.as_bytes());
        let response = format!("{without_proof},p={}", BASE64_STANDARD.encode(proof));
        Some((ServerSignature(signature), response))
    }
}

impl ServerSignature {
    /// Whether the server's final message has this signature.
    pub(crate) fn is_in(&self, message: &[u8]) -> bool {
        server_signature(message).is_some_and(|it| crypto::are_equal(&it, &self.0))
    }
}
