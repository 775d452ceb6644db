//! PKCS12 (RFC 7292), as Java's `PKCS12KeyStore` reads it.

use super::pbe::{Budget, Password};
use super::{Entries, StoreError, StoredKey};
use der::asn1::{Any, AnyRef, ObjectIdentifier};
use der::oid::db::rfc5911::{ID_DATA, ID_ENCRYPTED_DATA};
use der::{Decode, EncodingRules, Reader, SliceReader};
use pkcs12::cms::content_info::ContentInfo;
use pkcs12::cms::encrypted_data::EncryptedData;
use pkcs12::{CertBag, Pfx, SafeBag};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The attribute that a key shares with its certificate.
const LOCAL_KEY_ID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.21");
/// The attribute with which Java marks a trusted certificate.
const TRUSTED: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113894.746875.1.1");

/// Without a password the MAC need not match, as in Java.
pub(super) fn read(
    bytes: &[u8],
    configured: Option<&str>,
    budget: &mut Budget,
) -> Result<Entries, StoreError> {
    // Like Java, this ignores what follows the store, such as a line break.
    let pfx = Pfx::decode(&mut SliceReader::new_with_encoding_rules(bytes, EncodingRules::Ber)?)?;
    let (content, password) =
        (octets(&pfx.auth_safe.content)?, Password::new(configured.unwrap_or(""))?);
    if let Some(mac) = pfx.mac_data.filter(|_| configured.is_some_and(|it| !it.is_empty())) {
        password.verify(&mac, &content, budget)?;
    }
    let mut bags = Vec::new();
    for ContentInfo { content_type, content } in Vec::from_ber(&content)? {
        let plain = match content_type {
            ID_DATA => octets(&content)?,
            // Java skips this part then, so it does not trust what an empty password opens.
            ID_ENCRYPTED_DATA if configured.is_none() => return Err(StoreError::Password),
            ID_ENCRYPTED_DATA => {
                let info = content
                    .decode_as_encoding::<EncryptedData>(EncodingRules::Ber)?
                    .enc_content_info;
                let encrypted = info.encrypted_content.ok_or(StoreError::Damaged)?;
                password.decrypt(&info.content_enc_alg, encrypted.as_bytes(), budget)?
            }
            other => return Err(StoreError::Algorithm(other)),
        };
        bags.extend(Vec::<SafeBag>::from_ber(&plain)?);
    }
    entries(&bags)
}

fn entries(bags: &[SafeBag]) -> Result<Entries, StoreError> {
    let (mut entries, mut key_ids) = (Entries::default(), Vec::new());
    for bag in bags {
        let key = match bag.bag_id {
            pkcs12::PKCS_12_KEY_BAG_OID => {
                StoredKey::Plain(PrivateKeyDer::Pkcs8(value(bag)?.to_vec().into()))
            }
            pkcs12::PKCS_12_PKCS8_KEY_BAG_OID => {
                StoredKey::Encrypted(Decode::from_ber(value(bag)?)?)
            }
            _ => continue,
        };
        entries.keys.push((key, Vec::new()));
        key_ids.push(attribute(bag, LOCAL_KEY_ID));
        entries.check_size()?;
    }
    for bag in bags.iter().filter(|it| it.bag_id == pkcs12::PKCS_12_CERT_BAG_OID) {
        let certificate = CertBag::from_ber(value(bag)?)?.cert_value;
        let certificate = CertificateDer::from(certificate.as_bytes().to_vec());
        let (id, mut is_trusted) =
            (attribute(bag, LOCAL_KEY_ID), attribute(bag, TRUSTED).is_some());
        for ((_, chain), key_id) in entries.keys.iter_mut().zip(&key_ids) {
            if id.is_some() && id == *key_id && chain.is_empty() {
                chain.push(certificate.clone());
                is_trusted = true;
            }
        }
        let list = if is_trusted { &mut entries.trusted } else { &mut entries.others };
        list.push(certificate);
        entries.check_size()?;
    }
    Ok(entries)
}

fn value(bag: &SafeBag) -> der::Result<&[u8]> {
    AnyRef::from_ber(&bag.bag_value).map(AnyRef::value)
}

fn attribute(bag: &SafeBag, id: ObjectIdentifier) -> Option<&Any> {
    bag.bag_attributes.as_ref()?.iter().find(|it| it.oid == id)?.values.iter().next()
}

/// The `SEQUENCE` in an `OCTET STRING`. In BER, that may be a list of shorter strings.
fn octets(string: &Any) -> der::Result<Vec<u8>> {
    const OCTET_STRING: u8 = 4;
    if string.value().first() != Some(&OCTET_STRING) {
        return Ok(string.value().to_vec());
    }
    let mut parts = SliceReader::new_with_encoding_rules(string.value(), EncodingRules::Ber)?;
    let mut bytes = Vec::new();
    while !parts.is_finished() {
        bytes.extend(AnyRef::decode(&mut parts)?.value());
    }
    Ok(bytes)
}
