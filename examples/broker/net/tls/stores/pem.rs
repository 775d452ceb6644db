//! PEM, also without the line breaks, which a continued line of a properties file has lost.

use super::{Entries, StoreError, StoredKey};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use der::Decode;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

/// Reads the certificates and the first key. Other sections and text are skipped.
pub(super) fn read(bytes: &[u8]) -> Result<Entries, StoreError> {
    let (mut entries, mut key) = (Entries::default(), None);
    for section in String::from_utf8_lossy(bytes).split("-----BEGIN ").skip(1) {
        let (label, rest) = section.split_once("-----").ok_or(StoreError::Damaged)?;
        let (body, _) = rest.split_once("-----END ").ok_or(StoreError::Damaged)?;
        let der = || decode(body);
        let plain = |key| Some(StoredKey::Plain(key));
        match label {
            "CERTIFICATE" | "X509 CERTIFICATE" => entries.trusted.push(der()?.into()),
            _ if key.is_some() => {}
            "PRIVATE KEY" => key = plain(PrivateKeyDer::Pkcs8(der()?.into())),
            "RSA PRIVATE KEY" => key = plain(PrivateKeyDer::Pkcs1(der()?.into())),
            "EC PRIVATE KEY" => key = plain(PrivateKeyDer::Sec1(der()?.into())),
            "ENCRYPTED PRIVATE KEY" => key = Some(StoredKey::Encrypted(Decode::from_der(&der()?)?)),
            _ => {}
        }
        entries.check_size()?;
    }
    entries.keys.extend(key.map(|key| (key, entries.trusted.clone())));
    Ok(entries)
}

fn decode(body: &str) -> Result<Vec<u8>, StoreError> {
    if body.contains("4,ENCRYPTED") {
        return Err(StoreError::TraditionalEncryption);
    }
    let lines = body.lines().filter(|line| !line.contains(':'));
    let text: String = lines.flat_map(str::split_whitespace).collect();
    BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('=')).map_err(|_| StoreError::Damaged)
}
