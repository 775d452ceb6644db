//! Java's own format: a list of entries, and a SHA-1 digest of them and the password.
//!
//! The crate `jks` only decrypts the keys. Its reader needs the store's password, and allocates
//! whatever a length claims.

use super::pbe::utf16;
use super::{Entries, StoreError, StoredKey};
use crate::net::crypto::are_equal;
use bytes::{Buf, TryGetError};
use der::asn1::ObjectIdentifier;
use der::{Decode, Encode};
use jks::{KeyStoreError, keyprotector};
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use sha1::{Digest, Sha1};
use tokio_rustls::rustls::pki_types::CertificateDer;

pub(super) const MAGIC: &[u8] = b"\xfe\xed\xfe\xed";
/// The algorithm of the keys in such a store.
pub(super) const KEY_PROTECTOR: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.3.6.1.4.1.42.2.17.1.1");
const DIGEST_SALT: &[u8] = b"Mighty Aphrodite";
const DIGEST_LEN: usize = 20;
const VERSION: u32 = 2;
const KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;

impl From<TryGetError> for StoreError {
    fn from(_: TryGetError) -> Self {
        Self::Damaged
    }
}

/// Without a password the digest is not checked, as in Java.
pub(super) fn read(bytes: &[u8], password: Option<&str>) -> Result<Entries, StoreError> {
    let (rest, mut entries) = (&mut &*bytes, Entries::default());
    if take(rest, MAGIC.len())? != MAGIC || rest.try_get_u32()? != VERSION {
        return Err(StoreError::Damaged);
    }
    for _ in 0..rest.try_get_u32()? {
        let (kind, _alias, _created_at) = (rest.try_get_u32()?, string(rest)?, rest.try_get_u64()?);
        match kind {
            KEY_ENTRY => {
                let key = StoredKey::Encrypted(Decode::from_der(byte_array(rest)?)?);
                let mut chain = Vec::new();
                for _ in 0..rest.try_get_u32()? {
                    let certificate = certificate(rest)?;
                    let list =
                        if chain.is_empty() { &mut entries.trusted } else { &mut entries.others };
                    list.push(certificate.clone());
                    chain.push(certificate);
                    entries.check_size()?;
                }
                entries.keys.push((key, chain));
            }
            CERTIFICATE_ENTRY => entries.trusted.push(certificate(rest)?),
            _ => return Err(StoreError::Damaged),
        }
        entries.check_size()?;
    }
    let (content, _) = bytes.split_at(bytes.len() - rest.len());
    let expected = take(rest, DIGEST_LEN)?;
    let matches = |it| are_equal(&digest(&[&utf16(it), DIGEST_SALT, content]), expected);
    password.is_none_or(matches).then_some(entries).ok_or(StoreError::Password)
}

pub(super) fn recover_key(
    key: &EncryptedPrivateKeyInfo,
    password: &str,
) -> Result<Vec<u8>, StoreError> {
    // The crate panics on malformed DER, and its own encoding of a password is only for ASCII.
    keyprotector::decrypt(&key.to_der()?, &utf16(password), <[u8]>::to_vec).map_err(|it| match it {
        KeyStoreError::InvalidDigest => StoreError::Password,
        _ => StoreError::Damaged,
    })
}

fn digest(parts: &[&[u8]]) -> [u8; DIGEST_LEN] {
    parts.iter().fold(Sha1::new(), Digest::chain_update).finalize().into()
}

fn certificate(rest: &mut &[u8]) -> Result<CertificateDer<'static>, StoreError> {
    let _type = string(rest)?;
    Ok(byte_array(rest)?.to_vec().into())
}

fn string<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], StoreError> {
    let len = rest.try_get_u16()?;
    take(rest, len.into())
}

fn byte_array<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], StoreError> {
    let len = rest.try_get_u32()?;
    take(rest, len as usize)
}

fn take<'a>(rest: &mut &'a [u8], len: usize) -> Result<&'a [u8], StoreError> {
    rest.split_off(..len).ok_or(StoreError::Damaged)
}
