//! Whether the certificate of a peer is trusted. Java: `PKIXValidator` and `EndEntityChecker`.
//!
//! `webpki` builds the chain. It checks signatures, validity, basic constraints, and the name
//! constraints on alternative names. The other checks of Java's it leaves to its caller, and they
//! are here. Only certificates whose signature is verified are parsed for them.

use super::certificate::Certificate;
use der::Decode;
use der::asn1::{AnyRef, BitStringRef, ObjectIdentifier};
use der::oid::AssociatedOid;
use der::oid::db::{rfc4519, rfc5280};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use thiserror::Error;
use tokio_rustls::rustls::DistinguishedName;
use tokio_rustls::rustls::pki_types::{
    CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime,
};
use webpki::{
    EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, VerifiedPath,
};
use x509_cert::certificate::Version;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{KeyUsage, PolicyConstraints, PolicyMappings, SubjectAltName};

/// Java refuses a handshake message above 32 KiB.
const MAX_HINT_BYTES: usize = 32_000;
const NETSCAPE_CERT_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113730.1.1");
/// The extensions that are enforced, and so may be critical.
const ENFORCED: [ObjectIdentifier; 5] = [
    rfc5280::ID_CE_BASIC_CONSTRAINTS,
    rfc5280::ID_CE_EXT_KEY_USAGE,
    rfc5280::ID_CE_KEY_USAGE,
    rfc5280::ID_CE_NAME_CONSTRAINTS,
    rfc5280::ID_CE_SUBJECT_ALT_NAME,
];

/// What the peer is in the handshake.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    Client,
    Server,
}

/// Why a certificate is not trusted.
#[derive(Debug, Error)]
pub(super) enum TrustError {
    #[error(transparent)]
    Chain(#[from] webpki::Error),
    #[error("it is malformed: {0}")]
    Malformed(der::Error),
    #[error("{0}")]
    Refused(&'static str),
}

/// The certificates of `ssl.truststore.*`.
#[derive(Debug, Default)]
pub(super) struct TrustStore {
    /// Each is trusted for its own subject.
    certificates: Vec<CertificateDer<'static>>,
    /// Those that may also issue certificates.
    issuers: Vec<TrustAnchor<'static>>,
    subjects: Vec<DistinguishedName>,
    canonical_subjects: BTreeSet<String>,
}

impl TrustStore {
    pub(super) fn add(&mut self, certificate: &Certificate) -> Result<(), TrustError> {
        let anchor = webpki::anchor_from_trusted_cert(&certificate.der)?.to_owned();
        let subject = DistinguishedName::in_sequence(&anchor.subject);
        if certificate.may_issue()? {
            self.issuers.push(anchor);
        }
        self.subjects.push(subject);
        self.canonical_subjects.insert(certificate.canonical_subject());
        self.certificates.push(certificate.der.clone());
        Ok(())
    }

    pub(super) fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        self.certificates.contains(certificate)
    }

    /// Whether Java would find the issuer of a certificate here, by its name.
    pub(super) fn names_issuer_of(&self, certificate: &Certificate) -> bool {
        self.canonical_subjects.contains(&certificate.canonical_issuer())
    }

    /// The subjects by which a client chooses its certificate. None if they are too many to send.
    pub(super) fn hints(&self) -> &[DistinguishedName] {
        let bytes: usize =
            self.subjects.iter().map(|it| size_of::<u16>() + it.as_ref().len()).sum();
        if bytes <= MAX_HINT_BYTES { &self.subjects } else { &[] }
    }

    /// Checks the certificate of a peer, but not its host name.
    pub(super) fn verify(
        &self,
        (der, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        role: Role,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
        now: UnixTime,
    ) -> Result<(), TrustError> {
        if self.contains(der) {
            let is_valid = Certificate::parse(der)?.is_valid_at(now);
            return require(is_valid, "it has expired, or is not valid yet");
        }
        // `webpki` tries other chains after a refusal, and takes only errors of its own type.
        let refusal = Cell::new(None);
        let check = |chain: &VerifiedPath<'_>| {
            check_chain(chain, role).map_err(|error| {
                refusal.set(Some(error));
                webpki::Error::UnknownIssuer
            })
        };
        let (own, issuers) = (EndEntityCert::try_from(der)?, &self.issuers);
        own.verify_for_usage(algorithms, issuers, intermediates, now, role, None, Some(&check))
            .map(drop)
            .map_err(|error| refusal.take().unwrap_or_else(|| error.into()))
    }
}

fn require(condition: bool, refusal: &'static str) -> Result<(), TrustError> {
    if condition { Ok(()) } else { Err(TrustError::Refused(refusal)) }
}

/// Checks the certificates of a chain, other than the one from the trust store.
fn check_chain(chain: &VerifiedPath<'_>, role: Role) -> Result<(), TrustError> {
    let own = Certificate::parse(&chain.end_entity().der())?;
    own.check_extensions()?;
    own.check_end_entity(role)?;
    for issuer in chain.intermediate_certificates() {
        let issuer = Certificate::parse(&issuer.der())?;
        issuer.check_extensions()?;
        require(issuer.may_issue()?, "the keyUsage of an intermediate CA lacks keyCertSign")?;
        if issuer.find(rfc5280::ID_CE_NAME_CONSTRAINTS).is_some() {
            let refusal = "its CA has name constraints, so it needs a subject alternative name";
            require(own.has_alternative_names()?, refusal)?;
        }
    }
    Ok(())
}

impl Certificate {
    pub(super) fn is_valid_at(&self, now: UnixTime) -> bool {
        let validity = self.fields().validity();
        (validity.not_before.to_unix_duration()..=validity.not_after.to_unix_duration())
            .contains(&Duration::from_secs(now.as_secs()))
    }

    fn may_issue(&self) -> Result<bool, TrustError> {
        if self.fields().version() != Version::V3 {
            // It has no extensions to tell. Java takes any such certificate, and OpenSSL only a root.
            return Ok(self.is_self_issued());
        }
        Ok(self.is_ca()? && self.get::<KeyUsage>()?.is_none_or(|it| it.key_cert_sign()))
    }

    /// Reads only the first field of the basic constraints, since `x509_cert` refuses a path length
    /// above 255.
    pub(super) fn is_ca(&self) -> Result<bool, TrustError> {
        const TRUE: &[u8] = b"\x01\x01\xff";
        let Some(found) = self.find(rfc5280::ID_CE_BASIC_CONSTRAINTS) else { return Ok(false) };
        let fields =
            AnyRef::from_der(found.extn_value.as_bytes()).map_err(TrustError::Malformed)?;
        Ok(fields.value().starts_with(TRUE))
    }

    /// Refuses what restricts a chain in a way that is not enforced.
    fn check_extensions(&self) -> Result<(), TrustError> {
        let are_enforced =
            self.extensions().all(|it| !it.critical || ENFORCED.contains(&it.extn_id));
        require(are_enforced, "its chain has a critical extension that is not supported")?;
        let needs_policy =
            self.get::<PolicyConstraints>()?.is_some_and(|it| it.require_explicit_policy.is_some());
        let mappings = self.get::<PolicyMappings>()?.into_iter().flat_map(|it| it.0);
        let maps_any_policy = mappings
            .flat_map(|it| [it.issuer_domain_policy, it.subject_domain_policy])
            .any(|it| it == rfc5280::ANY_POLICY);
        require(!needs_policy && !maps_any_policy, "certificate policies are not supported")
    }

    fn check_end_entity(&self, role: Role) -> Result<(), TrustError> {
        // With each cipher suite of `rustls`, both sides sign.
        let may_sign = self.get::<KeyUsage>()?.is_none_or(|it| it.digital_signature());
        require(may_sign, "its keyUsage lacks digitalSignature")?;
        if let Some(types) = self.find(NETSCAPE_CERT_TYPE) {
            let types = BitStringRef::from_der(types.extn_value.as_bytes());
            let bit = match role {
                Role::Client => 0,
                Role::Server => 1,
            };
            let has_role = types.map_err(TrustError::Malformed)?.bits().nth(bit);
            require(has_role == Some(true), "its nsCertType is for another use")?;
        }
        let is_named = !self.fields().subject().is_empty()
            || self.find(SubjectAltName::OID).is_some_and(|it| it.critical);
        require(is_named, "it has no subject")
    }

    /// Whether name constraints apply to the alternative names alone. Java applies them to the
    /// subject if there is no alternative name, or none of the common name's type.
    fn has_alternative_names(&self) -> Result<bool, TrustError> {
        let Some(SubjectAltName(names)) = self.get()? else { return Ok(false) };
        let subject = self.fields().subject();
        Ok(subject.iter().filter(|it| it.oid == rfc4519::CN).all(|common_name| {
            let text = String::from_utf8_lossy(common_name.value.value());
            let is_address = text.parse::<IpAddr>().is_ok();
            names.iter().any(|name| match name {
                GeneralName::IpAddress(_) => is_address,
                GeneralName::DnsName(_) => !is_address,
                _ => false,
            })
        }))
    }
}

impl Role {
    /// The extended key usages that allow it.
    pub(super) const fn purposes(self) -> [ObjectIdentifier; 2] {
        let own = match self {
            Self::Client => rfc5280::ID_KP_CLIENT_AUTH,
            Self::Server => rfc5280::ID_KP_SERVER_AUTH,
        };
        [own, rfc5280::ANY_EXTENDED_KEY_USAGE]
    }
}

/// Like Java, and unlike `webpki`, it also accepts `anyExtendedKeyUsage`.
impl ExtendedKeyUsageValidator for Role {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let (purposes, accepted) = (purposes.collect::<Result<Vec<_>, _>>()?, self.purposes());
        let has = |it: &ObjectIdentifier| {
            purposes.iter().any(|id| *id == KeyPurposeId::new(it.as_bytes()))
        };
        if purposes.is_empty() || accepted.iter().any(has) {
            return Ok(());
        }
        let required = match self {
            Self::Client => webpki::KeyUsage::client_auth(),
            Self::Server => webpki::KeyUsage::server_auth(),
        };
        let present = purposes.iter().map(KeyPurposeId::to_decoded_oid).collect();
        Err(webpki::Error::RequiredEkuNotFoundContext(webpki::RequiredEkuNotFoundContext {
            required,
            present,
        }))
    }
}
