//! Keys and certificates, made for one test. The keys are Ed25519, whose encoding is the shortest.

use crate::net::crypto;
use base64::prelude::{BASE64_STANDARD, Engine};
use der::asn1::AnyRef;
use der::{Decode, Encode, Tag};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use std::sync::Arc;
use tokio_rustls::rustls::SignatureScheme;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::rustls::sign::SigningKey;

/// The `AlgorithmIdentifier` of Ed25519.
const ED25519: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70";
/// The two dates of a validity.
const FROM_2020_ON: &[u8] = b"\x17\x0d200101000000Z\x18\x0f99991231235959Z";

#[derive(Clone)]
pub(crate) struct Identity {
    name: Vec<u8>,
    key: Arc<dyn SigningKey>,
    pub(super) key_pem: String,
    pub(super) certificate_pem: String,
}

pub(super) fn tlv(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let any = AnyRef::new(Tag::OctetString, &content).unwrap();
    [&[tag], &any.to_der().unwrap()[1..]].concat()
}

/// The extension with the OID 2.5.29.`id`.
pub(super) fn extension(id: u8, is_critical: bool, value: &[u8]) -> Vec<u8> {
    let critical: &[u8] = if is_critical { b"\x01\x01\xff" } else { b"" };
    tlv(0x30, &[&[6, 3, 0x55, 0x1d, id], critical, &tlv(4, &[value])])
}

/// The alternative names 127.0.0.N.
fn hosts(last_bytes: &[u8]) -> Vec<u8> {
    let names: Vec<_> = last_bytes.iter().flat_map(|it| [0x87, 4, 127, 0, 0, *it]).collect();
    extension(17, false, &tlv(0x30, &[&names]))
}

/// `CA:TRUE`.
pub(super) fn authority() -> Vec<u8> {
    extension(19, true, b"\x30\x03\x01\x01\xff")
}

pub(super) fn key_usage(bits: u8) -> Vec<u8> {
    extension(15, true, &[3, 2, bits.trailing_zeros().try_into().unwrap(), bits])
}

/// PEM whose line breaks are spaces, as in a config.
pub(super) fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}----- {} -----END {label}-----", BASE64_STANDARD.encode(der))
}

/// The content of the first section.
pub(super) fn der_of(pem: &str) -> Vec<u8> {
    BASE64_STANDARD.decode(pem.split("-----").nth(2).unwrap().trim()).unwrap()
}

impl Identity {
    /// `CN=NAME,O=Example` for the host 127.0.0.1. Without an issuer it is a root CA.
    pub(crate) fn new(name: &str, issuer: Option<&Self>) -> Self {
        Self::with(name, issuer, issuer.is_none().then(authority).as_slice())
    }

    /// With these extensions besides the host. Without an issuer it signs itself.
    pub(super) fn with(name: &str, issuer: Option<&Self>, extensions: &[Vec<u8>]) -> Self {
        Self::issue(name, issuer, 3, extensions, FROM_2020_ON)
    }

    pub(super) fn with_version(name: &str, issuer: Option<&Self>, version: u8) -> Self {
        Self::issue(name, issuer, version, &[], FROM_2020_ON)
    }

    /// Self-signed, and also for the host 127.0.0.`last`.
    pub(crate) fn with_host(name: &str, last: u8) -> Self {
        Self::with(name, None, &[hosts(&[1, last])])
    }

    pub(super) fn expired(name: &str) -> Self {
        Self::issue(name, None, 3, &[], b"\x17\x0d200101000000Z\x17\x0d210101000000Z")
    }

    /// A root CA that is valid from this encoded time on.
    pub(super) fn valid_from(name: &str, start: &[u8]) -> Self {
        Self::issue(name, None, 3, &[authority()], &[start, b"\x18\x0f99991231235959Z"].concat())
    }

    /// The same CA, whose name is spelled as that of `other` in the certificates that it issues.
    pub(super) fn spelled_as(&self, other: &Self) -> Self {
        Self { name: other.name.clone(), ..self.clone() }
    }

    /// Adds the certificate of the issuer to the chain.
    pub(super) fn followed_by(self, issuer: &Self) -> Self {
        Self {
            certificate_pem: format!("{} {}", self.certificate_pem, issuer.certificate_pem),
            ..self
        }
    }

    fn issue(
        name: &str,
        issuer: Option<&Self>,
        version: u8,
        extensions: &[Vec<u8>],
        dates: &[u8],
    ) -> Self {
        let seed = tlv(4, &[&tlv(4, &[&crypto::random::<32>().unwrap()])]);
        let pkcs8 = tlv(0x30, &[b"\x02\x01\x00", ED25519, &seed]);
        Self::certify(&pkcs8, name, issuer, version, extensions, dates)
    }

    /// With a P-256 key that lacks its public part, as Java writes it.
    pub(super) fn with_ec_key(name: &str, issuer: &Self) -> Self {
        let pkcs8 =
            EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &SystemRandom::new())
                .unwrap();
        let [version, algorithm, key] =
            Vec::<AnyRef<'_>>::from_der(pkcs8.as_ref()).unwrap().try_into().unwrap();
        let fields = Vec::<AnyRef<'_>>::from_der(key.value()).unwrap();
        let key = tlv(4, &[&[fields[0], fields[1]].to_der().unwrap()]);
        let short = [version, algorithm, AnyRef::from_der(&key).unwrap()].to_der().unwrap();
        let identity = Self::certify(pkcs8.as_ref(), name, Some(issuer), 3, &[], FROM_2020_ON);
        Self { key_pem: pem("PRIVATE KEY", &short), ..identity }
    }

    fn certify(
        pkcs8: &[u8],
        name: &str,
        issuer: Option<&Self>,
        version: u8,
        extensions: &[Vec<u8>],
        dates: &[u8],
    ) -> Self {
        let der = PrivatePkcs8KeyDer::from(pkcs8.to_vec()).into();
        let key = crypto::tls_provider().key_provider.load_private_key(der).unwrap();
        let rdn = |kind, value: &str| {
            tlv(0x31, &[&tlv(0x30, &[&[6, 3, 0x55, 4, kind], &tlv(0x0c, &[value.as_bytes()])])])
        };
        let rdns =
            if name.is_empty() { Vec::new() } else { [rdn(10, "Example"), rdn(3, name)].concat() };
        let name = tlv(0x30, &[&rdns]);
        let (issuer_name, issuer_key) = issuer.map_or((&name, &key), |it| (&it.name, &it.key));
        let validity = tlv(0x30, &[dates]);
        let has_hosts = extensions.iter().any(|it| it[2..].starts_with(&[6, 3, 0x55, 0x1d, 17]));
        let host = if has_hosts { Vec::new() } else { hosts(&[1]) };
        let (version, extensions) = match version {
            1 => (Vec::new(), Vec::new()),
            _ => {
                (tlv(0xa0, &[&[2, 1, 2]]), tlv(0xa3, &[&tlv(0x30, &[&host, &extensions.concat()])]))
            }
        };
        let public_key = key.public_key().unwrap().to_vec();
        let signed = tlv(
            0x30,
            &[
                &version,
                &[2, 1, 1],
                ED25519,
                issuer_name,
                &validity,
                &name,
                &public_key,
                &extensions,
            ],
        );
        let scheme = issuer_key.choose_scheme(&[SignatureScheme::ED25519]).unwrap();
        let signature = tlv(3, &[&[0], &scheme.sign(&signed).unwrap()]);
        let certificate_pem = pem("CERTIFICATE", &tlv(0x30, &[&signed, ED25519, &signature]));
        Self { name, key, key_pem: pem("PRIVATE KEY", pkcs8), certificate_pem }
    }

    /// The keys that make this the broker's identity.
    pub(crate) fn key_store(&self) -> String {
        let Self { key_pem, certificate_pem, .. } = self;
        format!(
            "ssl.keystore.type=PEM\nssl.keystore.key={key_pem}\nssl.keystore.certificate.chain={certificate_pem}\n"
        )
    }

    /// The keys that make this the only trusted issuer.
    pub(crate) fn trust_store(&self) -> String {
        format!("ssl.truststore.type=PEM\nssl.truststore.certificates={}\n", self.certificate_pem)
    }
}
