//! The broker's own keys: the certificate chain of each, and which one a handshake uses.

use super::certificate::Certificate;
use super::trust::Role;
use crate::net::crypto;
use der::asn1::{Any, AnyRef, OctetStringRef};
use der::{Decode, Encode, Tag, TagNumber};
use std::sync::Arc;
use tokio_rustls::rustls::SignatureScheme;
use tokio_rustls::rustls::client::ResolvesClientCert;
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::{CertifiedKey, SigningKey};
use x509_cert::ext::pkix::ExtendedKeyUsage;

/// Java refuses a longer chain.
const MAX_CHAIN_LEN: usize = 10;
const NO_CERTIFICATE: &str = "no certificate is that of the key. Add it to the chain";
const UNSUPPORTED_KEY: &str = "the key lacks its certificate, or is unsupported, such as P-521, \
    Ed448 or DSA. Use RSA with 2,048, 3,072 or 4,096 bits, P-256, P-384 or Ed25519";

/// The keys of `ssl.keystore.*`.
#[derive(Debug, Default)]
pub(super) struct KeyStore(pub(super) Vec<Key>);

#[derive(Debug)]
pub(super) struct Key {
    pub(super) certified: Arc<CertifiedKey>,
    /// The key's certificate, and then its issuers.
    pub(super) chain: Vec<Certificate>,
}

impl Key {
    /// Finds the key's certificate and its issuers, which may be in any order. Those that the store
    /// has `assigned` to the key are preferred to its `others`, and all are sent.
    pub(super) fn new(
        key: &PrivateKeyDer<'_>,
        assigned: &[Certificate],
        others: &[Certificate],
    ) -> Result<Self, &'static str> {
        let loaded = load(key.clone_key());
        let found = assigned.iter().chain(others).find_map(|certificate| {
            let key = loaded.clone().or_else(|| load(with_public_key(key, certificate)?))?;
            let public_key = certificate.fields().subject_public_key_info().to_der().ok()?;
            let is_match = *key.public_key()? == *public_key;
            is_match.then_some((key, certificate))
        });
        let refusal = if loaded.is_some() { NO_CERTIFICATE } else { UNSUPPORTED_KEY };
        let (key, own) = found.ok_or(refusal)?;
        let issuers = if assigned.len() > 1 { assigned } else { others };
        let (mut chain, mut next) = (vec![own], 0);
        while let Some(issued) = chain.get(next).copied() {
            // Several CAs have one name after a renewal. The peer finds the right one.
            let name = issued.canonical_issuer();
            let named = issuers.iter().filter(|it| it.canonical_subject() == name);
            extend(&mut chain, named.filter(|_| !issued.is_self_issued()));
            next += 1;
        }
        extend(&mut chain, assigned.iter());
        let certified = CertifiedKey::new(chain.iter().map(|it| it.der.clone()).collect(), key);
        Ok(Self { certified: Arc::new(certified), chain: chain.into_iter().cloned().collect() })
    }

    /// Whether its certificate is valid now, and meant for this role.
    fn suits(&self, role: Role) -> bool {
        self.chain.first().is_some_and(|own| {
            let purposes = own.get::<ExtendedKeyUsage>().ok().flatten();
            own.is_valid_at(UnixTime::now())
                && purposes.is_none_or(|it| role.purposes().iter().any(|id| it.0.contains(id)))
        })
    }

    fn has_any_name(&self, names: &[&[u8]]) -> bool {
        let mut own =
            self.chain.iter().flat_map(|it| [it.fields().subject(), it.fields().issuer()]);
        own.any(|name| name.to_der().is_ok_and(|it| names.contains(&&*it)))
    }
}

fn extend<'a>(chain: &mut Vec<&'a Certificate>, more: impl Iterator<Item = &'a Certificate>) {
    for certificate in more {
        if chain.len() < MAX_CHAIN_LEN && chain.iter().all(|it| it.der != certificate.der) {
            chain.push(certificate);
        }
    }
}

fn load(key: PrivateKeyDer<'static>) -> Option<Arc<dyn SigningKey>> {
    crypto::tls_provider().key_provider.load_private_key(key).ok()
}

/// Adds the public key of a certificate to an EC key in PKCS8 (RFC 5915). Java leaves it out, and
/// `rustls` needs it. The result loads only if the two belong together.
fn with_public_key(
    key: &PrivateKeyDer<'_>,
    certificate: &Certificate,
) -> Option<PrivateKeyDer<'static>> {
    const MAX_EC_KEY_BYTES: usize = 1_024;
    let der = Some(key.secret_der()).filter(|it| it.len() <= MAX_EC_KEY_BYTES)?;
    let inner: &OctetStringRef = Vec::<AnyRef<'_>>::from_der(der).ok()?.get(2)?.decode_as().ok()?;
    let mut fields = Vec::<Any>::from_der(inner.as_bytes()).ok()?;
    let public_key = certificate.fields().subject_public_key_info().subject_public_key.to_der();
    let tag = Tag::ContextSpecific { constructed: true, number: TagNumber(1) };
    fields.truncate(2);
    fields.push(Any::new(tag, public_key.ok()?).ok()?);
    Some(PrivateKeyDer::Sec1(fields.to_der().ok()?.into()))
}

impl KeyStore {
    /// The certificate of each key.
    pub(super) fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.0.iter().filter_map(|it| it.chain.first())
    }

    /// The first of the keys that the peer is most likely to accept.
    fn choose(
        &self,
        role: Role,
        schemes: &[SignatureScheme],
        trusted: &[&[u8]],
    ) -> Option<Arc<CertifiedKey>> {
        let best = self.0.iter().min_by_key(|it| {
            let can_sign = it.certified.key.choose_scheme(schemes).is_some();
            (!can_sign, !it.has_any_name(trusted), !it.suits(role))
        });
        best.map(|it| Arc::clone(&it.certified))
    }
}

impl ResolvesServerCert for KeyStore {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(Role::Server, hello.signature_schemes(), &[])
    }
}

impl ResolvesClientCert for KeyStore {
    fn resolve(&self, trusted: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.choose(Role::Client, schemes, trusted)
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}
