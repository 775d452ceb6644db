//! The fields of a certificate, and what among them Java supports and `webpki` does not.

use super::subject;
use super::trust::{TrustError, TrustStore};
use der::asn1::{AnyRef, ObjectIdentifier, UintRef};
use der::oid::AssociatedOid;
use der::oid::db::{rfc5912, rfc8410};
use der::{Decode, Encode, Tag, Tagged};
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_cert::certificate::{CertificateInner, Raw, TbsCertificateInner, Version};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::name::Name;

const SIGNATURE_ALGORITHMS: [ObjectIdentifier; 7] = [
    rfc5912::ECDSA_WITH_SHA_256,
    rfc5912::ECDSA_WITH_SHA_384,
    rfc5912::ID_RSASSA_PSS,
    rfc5912::SHA_256_WITH_RSA_ENCRYPTION,
    rfc5912::SHA_384_WITH_RSA_ENCRYPTION,
    rfc5912::SHA_512_WITH_RSA_ENCRYPTION,
    rfc8410::ID_ED_25519,
];

/// A parsed certificate. Like Java, the profile `Raw` takes serial numbers of any length.
#[derive(Clone, Debug)]
pub(super) struct Certificate {
    pub(super) der: CertificateDer<'static>,
    parsed: CertificateInner<Raw>,
}

impl Certificate {
    pub(super) fn parse(der: &[u8]) -> Result<Self, TrustError> {
        let adjusted = starting_in_1970(der);
        let parsed = CertificateInner::from_der(adjusted.as_deref().unwrap_or(der));
        let parsed = parsed.map_err(TrustError::Malformed)?;
        Ok(Self { der: der.to_vec().into(), parsed })
    }

    pub(super) fn fields(&self) -> &TbsCertificateInner<Raw> {
        self.parsed.tbs_certificate()
    }

    pub(super) fn extensions(&self) -> impl Iterator<Item = &Extension> {
        self.fields().extensions().into_iter().flatten()
    }

    pub(super) fn find(&self, id: ObjectIdentifier) -> Option<&Extension> {
        self.extensions().find(|it| it.extn_id == id)
    }

    pub(super) fn get<T>(&self) -> Result<Option<T>, TrustError>
    where
        T: AssociatedOid + for<'a> Decode<'a, Error = der::Error>,
    {
        let found = self.fields().get_extension().map_err(TrustError::Malformed)?;
        Ok(found.map(|(_, extension)| extension))
    }

    /// The subject, as Java writes it.
    pub(super) fn name(&self) -> String {
        format_name(self.fields().subject())
    }

    /// The subject, as Java compares it with an issuer.
    pub(super) fn canonical_subject(&self) -> String {
        canonical(self.fields().subject())
    }

    pub(super) fn canonical_issuer(&self) -> String {
        canonical(self.fields().issuer())
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.fields().subject() == self.fields().issuer()
    }

    /// Why a peer is refused for this certificate, even if it is in the trust store. This only
    /// serves warnings: `webpki` decides.
    pub(super) fn unsupported(&self) -> Option<&'static str> {
        if self.has_supported_key() {
            let is_old = self.fields().version() != Version::V3;
            is_old.then_some("is of X.509 version 1, which is supported only for a root CA")
        } else {
            Some("has an unsupported key, such as P-521, Ed448, DSA, or RSA below 2,048 bits")
        }
    }

    /// Likewise, if its signature is verified too.
    pub(super) fn unsupported_in_chain(&self) -> Option<&'static str> {
        let is_verifiable =
            self.is_self_issued() || SIGNATURE_ALGORITHMS.contains(&self.fields().signature().oid);
        let signature = "has an unsupported signature, such as SHA-1, or ECDSA with SHA-512";
        self.unsupported().or_else(|| (!is_verifiable).then_some(signature))
    }

    /// Why a server is refused for this certificate, beyond [`Self::unsupported`].
    pub(super) fn unsupported_for_server(
        &self,
        store: &TrustStore,
        checks_name: bool,
    ) -> Option<&'static str> {
        let names = self.get::<SubjectAltName>().ok().flatten().unwrap_or_default().0;
        let is_host = |it: &_| matches!(it, GeneralName::DnsName(_) | GeneralName::IpAddress(_));
        if checks_name && !names.iter().any(is_host) {
            Some("has no host among its subject alternative names, and the common name is not used")
        } else {
            let is_ca = self.is_ca().is_ok_and(|it| it) && !store.contains(&self.der);
            is_ca.then_some("has CA:TRUE, and is not itself in the trust store")
        }
    }

    fn has_supported_key(&self) -> bool {
        let key = self.fields().subject_public_key_info();
        match key.algorithm.oid {
            rfc5912::RSA_ENCRYPTION => {
                let numbers = Vec::<UintRef<'_>>::from_der(key.subject_public_key.raw_bytes());
                let bits = numbers.ok().and_then(|it| Some(8 * it.first()?.as_bytes().len()));
                matches!(bits, Some(2_048..=8_192))
            }
            rfc5912::ID_EC_PUBLIC_KEY => {
                let curve = key.algorithm.parameters.as_ref().and_then(|it| it.decode_as().ok());
                matches!(curve, Some(rfc5912::SECP_256_R_1 | rfc5912::SECP_384_R_1))
            }
            other => other == rfc8410::ID_ED_25519,
        }
    }
}

fn format_name(name: &Name) -> String {
    let der = name.to_der().unwrap_or_default();
    AnyRef::from_der(&der).ok().and_then(|it| subject::format(it.value())).unwrap_or_default()
}

/// A name without its types of strings, letter case and repeated spaces.
fn canonical(name: &Name) -> String {
    format_name(name).to_lowercase().split_whitespace().collect::<Vec<_>>().join(" ")
}

/// If a certificate is valid from before 1970, for which `der` has no date, returns a copy that is
/// valid from January 1 of that year on. It serves only to read the fields.
fn starting_in_1970(der: &[u8]) -> Option<Vec<u8>> {
    let fields: Vec<AnyRef<'_>> =
        Vec::<AnyRef<'_>>::from_der(der).ok()?.first()?.decode_as().ok()?;
    // The algorithm and the issuer precede the validity.
    let validity = fields.iter().filter(|it| it.tag() == Tag::Sequence).nth(2)?;
    let start = *validity.decode_as::<Vec<AnyRef<'_>>>().ok()?.first()?;
    let date: &[u8] = match (start.tag(), start.value()) {
        (Tag::UtcTime, [b'5' | b'6', ..]) => b"700101",
        (Tag::GeneralizedTime, time) if time < b"1970".as_slice() => b"19700101",
        _ => return None,
    };
    let position = start.value().as_ptr().addr() - der.as_ptr().addr();
    let mut adjusted = der.to_vec();
    adjusted.get_mut(position..position + date.len())?.copy_from_slice(date);
    Some(adjusted)
}
