//! The messages of PLAIN (RFC 4616) and SCRAM (RFC 5802). Each parser returns `None` for a
//! malformed message. No type has `Debug`, since they hold passwords and proofs.

use base64::prelude::{BASE64_STANDARD, Engine};

/// The message of PLAIN.
pub(crate) struct Plain<'a> {
    pub(crate) user: &'a str,
    pub(crate) password: &'a str,
}

pub(crate) struct ClientFirst<'a> {
    pub(crate) user: String,
    pub(crate) nonce: &'a str,
    /// The message without its header, which the signatures cover.
    pub(crate) bare: &'a str,
}

pub(crate) struct ServerFirst<'a> {
    pub(crate) nonce: &'a str,
    pub(crate) salt: Vec<u8>,
    pub(crate) iterations: u32,
    pub(crate) whole: &'a str,
}

pub(crate) struct ClientFinal<'a> {
    pub(crate) nonce: &'a str,
    pub(crate) proof: Vec<u8>,
    pub(crate) without_proof: &'a str,
}

impl<'a> Plain<'a> {
    pub(crate) fn parse(message: &'a [u8]) -> Option<Self> {
        let (authorization_id, rest) = str::from_utf8(message).ok()?.split_once('\0')?;
        let (user, password) = rest.split_once('\0')?;
        let is_valid = ["", user].contains(&authorization_id)
            && !user.is_empty()
            && !password.is_empty()
            && !password.contains('\0');
        is_valid.then_some(Self { user, password })
    }
}

impl<'a> ClientFirst<'a> {
    /// Also refuses channel binding, and delegation tokens.
    pub(crate) fn parse(message: &'a [u8]) -> Option<Self> {
        let (authorization_id, bare) = ascii(message)?.strip_prefix("n,")?.split_once(',')?;
        let mut attributes = bare.split(',');
        let name = attributes.next()?.strip_prefix("n=")?;
        let nonce = nonce(attributes.next()?)?;
        let is_valid = (authorization_id.is_empty()
            || authorization_id.strip_prefix("a=") == Some(name))
            && attributes.all(|it| is_extension(it) && !it.eq_ignore_ascii_case("tokenauth=true"));
        is_valid.then_some(Self { user: unescape_user(name)?, nonce, bare })
    }
}

impl<'a> ServerFirst<'a> {
    pub(crate) fn parse(message: &'a [u8]) -> Option<Self> {
        let whole = ascii(message)?;
        let mut attributes = whole.split(',');
        let nonce = nonce(attributes.next()?)?;
        let salt = base64(attributes.next()?, "s=")?;
        let iterations = attributes.next()?.strip_prefix("i=")?.parse().ok()?;
        attributes.all(is_extension).then_some(Self { nonce, salt, iterations, whole })
    }
}

impl<'a> ClientFinal<'a> {
    pub(crate) fn parse(message: &'a [u8]) -> Option<Self> {
        let (without_proof, proof) = ascii(message)?.rsplit_once(',')?;
        let mut attributes = without_proof.split(',');
        base64(attributes.next()?, "c=")?;
        let (nonce, proof) = (nonce(attributes.next()?)?, base64(proof, "p=")?);
        attributes.all(is_extension).then_some(Self { nonce, proof, without_proof })
    }
}

/// The signature in the last message of a server.
pub(crate) fn server_signature(message: &[u8]) -> Option<Vec<u8>> {
    base64(ascii(message)?.split(',').next()?, "v=")
}

pub(crate) fn escape_user(user: &str) -> String {
    user.replace('=', "=3D").replace(',', "=2C")
}

fn unescape_user(name: &str) -> Option<String> {
    let user = name.replace("=2C", ",").replace("=3D", "=");
    (!user.is_empty() && escape_user(&user) == name).then_some(user)
}

/// As in Kafka, a message of SCRAM is ASCII without NUL.
fn ascii(message: &[u8]) -> Option<&str> {
    str::from_utf8(message).ok().filter(|it| it.is_ascii() && !it.contains('\0'))
}

fn nonce(attribute: &str) -> Option<&str> {
    let is_valid = |it: &&str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_graphic());
    attribute.strip_prefix("r=").filter(is_valid)
}

fn base64(attribute: &str, prefix: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(attribute.strip_prefix(prefix)?).ok()
}

fn is_extension(attribute: &str) -> bool {
    attribute.split_once('=').is_some_and(|(key, value)| {
        !key.is_empty() && key.bytes().all(|it| it.is_ascii_alphabetic()) && !value.is_empty()
    })
}
