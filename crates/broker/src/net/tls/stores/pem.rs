//! PEM, also without the line breaks, which a continued line of a properties file has lost.

use super::{Entries, StoreError, StoredKey};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use der::{Decode, Reader, SliceReader};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

/// Reads the certificates and the first key. Other sections and text are skipped. As in Kafka, so is
/// a section that does not end, or has other characters than Base64, like one that is commented out.
pub(super) fn read(bytes: &[u8]) -> Result<Entries, StoreError> {
    let (mut entries, mut key) = (Entries::default(), None);
    let text = String::from_utf8_lossy(bytes);
    let parts = text.split("-----BEGIN ");
    let mut line = 1;
    for (before, section) in parts.clone().zip(parts.skip(1)) {
        line += before.matches('\n').count();
        let Some((label, body, base64)) = split_section(section) else {
            if !before.rsplit('\n').next().is_some_and(|it| it.contains('#')) {
                entries.skipped_line.get_or_insert(line);
            }
            continue;
        };
        let is_certificate = label.ends_with("CERTIFICATE");
        if !is_certificate && (key.is_some() || !label.ends_with("PRIVATE KEY")) {
            continue;
        }
        if body.contains("4,ENCRYPTED") {
            return Err(StoreError::TraditionalEncryption);
        }
        let der = BASE64_STANDARD_NO_PAD.decode(base64.trim_end_matches('='));
        let der = der.map_err(|_| StoreError::DamagedSection(line))?;
        let plain = |key| Some(StoredKey::Plain(key));
        match label {
            _ if is_certificate => entries.trusted.push(first_value(&der).to_vec().into()),
            "PRIVATE KEY" => key = plain(PrivateKeyDer::Pkcs8(der.into())),
            "RSA PRIVATE KEY" => key = plain(PrivateKeyDer::Pkcs1(der.into())),
            "EC PRIVATE KEY" => key = plain(PrivateKeyDer::Sec1(der.into())),
            "ENCRYPTED PRIVATE KEY" => {
                let encrypted =
                    Decode::from_der(&der).map_err(|_| StoreError::DamagedSection(line))?;
                key = Some(StoredKey::Encrypted(encrypted));
            }
            _ => {}
        }
        entries.check_size()?;
    }
    entries.keys.extend(key.map(|key| (key, entries.trusted.clone())));
    Ok(entries)
}

/// Returns the label, the body, and the body without its headers and spaces. `None` if the section
/// does not end, or has other characters than Base64.
fn split_section(section: &str) -> Option<(&str, &str, String)> {
    let (label, rest) = section.split_once("-----")?;
    let (body, _) = rest.split_once("-----END ")?;
    let lines = body.lines().filter(|line| !line.contains(':'));
    let text: String = lines.flat_map(str::split_whitespace).collect();
    let is_base64 = text.chars().all(|it| it.is_ascii_alphanumeric() || "+/=".contains(it));
    is_base64.then_some((label, body, text))
}

/// OpenSSL's `TRUSTED CERTIFICATE` is followed by its purposes, which Java ignores.
fn first_value(der: &[u8]) -> &[u8] {
    SliceReader::new(der).and_then(|mut reader| reader.tlv_bytes()).unwrap_or(der)
}
