//! The key store and the trust store of a listener, in files or in the config itself. Kafka:
//! `DefaultSslEngineFactory`.

mod jks;
mod pbe;
mod pem;
mod pfx;

use super::certificate::Certificate;
use super::keys::{Key, KeyStore};
use super::trust::{TrustError, TrustStore};
use super::warnings::warn_of;
use crate::config::file::{self, ConfigError, ListenerConfig, Setting};
use der::Decode;
use der::asn1::{AnyRef, ObjectIdentifier};
use pbe::{Budget, MAX_ITERATIONS, MAX_PASSWORD_BYTES, Password};
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use thiserror::Error;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

const KEY_PASSWORD: &str = "ssl.key.password";
/// The system property with which Java uses revocation lists and OCSP.
const CHECK_REVOCATION: &str = "com.sun.net.ssl.checkRevocation";
const DEFAULT_TRUST_STORE: &str = "javax.net.ssl.trustStore";
const MAX_KEYS: usize = 32;
const MAX_CERTIFICATES: usize = 10_000;

/// Why a store cannot be read. The errors of parsers may quote their input, so only those about
/// certificates are kept.
#[derive(Debug, Error)]
enum StoreError {
    #[error("the store is damaged, or is not of its type. Restore the file, or correct the type")]
    Damaged,
    #[error("its section at line {0} is damaged. Restore it, or remove it")]
    DamagedSection(usize),
    #[error("its certificate {0} is damaged. Restore it, or remove it")]
    DamagedCertificate(usize),
    #[error("its certificate {0} is damaged or not supported: {1}. Replace it")]
    Certificate(usize, TrustError),
    #[error("it does not open the store. Correct it, or restore the store if that is damaged")]
    Password,
    #[error("it is longer than {MAX_PASSWORD_BYTES} bytes. Give the store a shorter one")]
    LongPassword,
    #[error(
        "the algorithm {0} is not supported. Export it again with keytool's or openssl's defaults"
    )]
    Algorithm(ObjectIdentifier),
    #[error("its passwords take over {MAX_ITERATIONS} iterations in all. Export it with fewer")]
    Iterations,
    #[error("it has over {MAX_KEYS} keys or {MAX_CERTIFICATES} certificates. Remove some")]
    Entries,
    #[error("the key has OpenSSL's traditional encryption. Convert it with openssl pkcs8 -topk8")]
    TraditionalEncryption,
}

impl From<der::Error> for StoreError {
    fn from(_: der::Error) -> Self {
        Self::Damaged
    }
}

/// What a store has, in any format.
#[derive(Default)]
struct Entries {
    /// Each key, with the certificates that the store assigns to it.
    keys: Vec<(StoredKey, Vec<CertificateDer<'static>>)>,
    /// The certificates that Java trusts. They include that of each key, but not its issuers.
    trusted: Vec<CertificateDer<'static>>,
    others: Vec<CertificateDer<'static>>,
    /// The line of the first section of PEM that is skipped, other than in a comment.
    skipped_line: Option<usize>,
}

enum StoredKey {
    Plain(PrivateKeyDer<'static>),
    Encrypted(EncryptedPrivateKeyInfo),
}

/// An open store, whose keys may still be encrypted.
struct Store<'a> {
    /// The config that has the store, or names its file.
    source: Setting<'a>,
    password: Option<Setting<'a>>,
    is_pem: bool,
    entries: Entries,
    budget: Budget,
}

/// The broker's keys with their certificate chains. Empty if no store is configured.
pub(super) fn key_store(config: &ListenerConfig<'_>) -> Result<KeyStore, ConfigError> {
    let Some(Store { source, password, is_pem, entries, mut budget }) =
        Store::open(config, "ssl.keystore", "key")?
    else {
        return Ok(KeyStore::default());
    };
    let inline_chain = is_pem.then(|| config.non_empty("ssl.keystore.certificate.chain")).flatten();
    let inline_chain = inline_chain.map(|setting| {
        let entries = pem::read(setting.value.as_bytes()).map_err(|it| setting.error(it))?;
        entries.warn_of_skipped(config, setting);
        entries.require_pem_certificates(setting)?;
        parse_chain(&entries.trusted).map_err(|it| setting.error(it))
    });
    let inline_chain = inline_chain.transpose()?;
    if entries.keys.is_empty() {
        return Err(entries.lacks(source, "expected a private key in the store"));
    }
    let key_password = config.non_empty(KEY_PASSWORD);
    let password = key_password.or(password).unwrap_or(Setting { value: "", ..source });
    let password = Password::new(password.value).map_err(|it| password.error(it))?;
    let mut others = parse_chain(&entries.others).map_err(|it| source.error(it))?;
    others.extend(parse_trusted(config, source, &entries.trusted, |_| Ok(()))?);
    let (mut keys, mut refusal) = (Vec::new(), None);
    for (key, chain) in entries.keys {
        let key = match key {
            StoredKey::Plain(key) => key,
            StoredKey::Encrypted(key) => password
                .decrypt_key(&key, &mut budget)
                .map_err(|it| it.blame(config, source, KEY_PASSWORD))?,
        };
        let chain = match &inline_chain {
            Some(chain) => chain.clone(),
            None => parse_chain(&chain).map_err(|it| source.error(it))?,
        };
        match Key::new(&key, &chain, &others) {
            Ok(key) => keys.push(key),
            Err(reason) => refusal = Some(reason),
        }
    }
    if let Some(reason) = refusal {
        if keys.is_empty() {
            return Err(source.error(reason));
        }
        config.file.warn(source.key, format_args!("one of its keys is not used: {reason}"));
    }
    let chains = keys.iter().flat_map(|it| &it.chain);
    let refused = chains.filter_map(|it| Some((it, it.unsupported_in_chain()?)));
    warn_of(
        config,
        source,
        refused,
        "This broker may refuse peers and clients that have such a certificate",
    );
    Ok(KeyStore(keys))
}

/// The config that has the key store, or names its file.
pub(super) fn key_store_source<'a>(config: &ListenerConfig<'a>) -> Setting<'a> {
    let location = || config.get_or("ssl.keystore.location", "");
    config.non_empty("ssl.keystore.key").unwrap_or_else(location)
}

/// The certificates that the certificate of a peer must be, or be signed with.
pub(super) fn trust_store(config: &ListenerConfig<'_>) -> Result<TrustStore, ConfigError> {
    let Some(Store { source, is_pem, entries, .. }) =
        Store::open(config, "ssl.truststore", "certificates")?
    else {
        let file = match config.file.environment.system_property(DEFAULT_TRUST_STORE) {
            Some(_) => format!("of -D{DEFAULT_TRUST_STORE}"),
            None => "lib/security/cacerts of the JDK".to_owned(),
        };
        let advice = format!("For Java's default, name the file {file}");
        return Err(config.missing("ssl.truststore.location", &advice));
    };
    if is_pem {
        entries.require_pem_certificates(source)?;
    } else if entries.trusted.is_empty() {
        // `openssl pkcs12 -export -nokeys` makes such a store.
        let message = "no certificate is marked as trusted, so all are refused, as by Kafka. Add \
                       them with keytool -importcert";
        config.file.warn(source.key, message);
    }
    let revocation = config.file.environment.system_property(CHECK_REVOCATION);
    if revocation.is_some_and(|it| it.eq_ignore_ascii_case("true")) {
        let message = "this broker accepts revoked certificates. Deny their principals with ACLs, \
                       or keep Kafka on this node";
        config.file.warn(CHECK_REVOCATION, message);
    }
    let mut store = TrustStore::default();
    let certificates = parse_trusted(config, source, &entries.trusted, |it| store.add(it))?;
    if certificates.is_empty() && !entries.trusted.is_empty() {
        return Err(source.error("all of its certificates are damaged or not supported"));
    }
    let refused = certificates.iter().filter_map(|it| Some((it, it.unsupported()?)));
    warn_of(config, source, refused, "Peers that depend on it may be refused");
    Ok(store)
}

/// Whether the bytes begin with a long `SEQUENCE`, as no text does.
fn is_der(bytes: &[u8]) -> bool {
    matches!(bytes, [0x30, 0x80..=0x84, ..])
}

/// Parses a certificate, whose number counts from 1.
fn parse(number: usize, der: &[u8]) -> Result<Certificate, StoreError> {
    Certificate::parse(der).map_err(|error| match Vec::<AnyRef<'_>>::from_der(der) {
        Ok(_) => StoreError::Certificate(number, error),
        Err(_) => StoreError::DamagedCertificate(number),
    })
}

/// Parses certificates of a key. None is skipped: without it, peers may not reach their trusted CA.
fn parse_chain(chain: &[CertificateDer<'static>]) -> Result<Vec<Certificate>, StoreError> {
    (1..).zip(chain).map(|(number, der)| parse(number, der)).collect()
}

/// Parses trusted certificates, and passes each to `add`. One with a broken encoding fails the store,
/// as in Kafka. Java may read any other, so that is left out with a warning.
fn parse_trusted(
    config: &ListenerConfig<'_>,
    source: Setting<'_>,
    trusted: &[CertificateDer<'static>],
    mut add: impl FnMut(&Certificate) -> Result<(), TrustError>,
) -> Result<Vec<Certificate>, ConfigError> {
    let (mut certificates, mut first_error) = (Vec::new(), None);
    for (number, der) in (1..).zip(trusted) {
        let added = parse(number, der).and_then(|it| {
            add(&it).map(|()| it).map_err(|error| StoreError::Certificate(number, error))
        });
        match added {
            Ok(certificate) => certificates.push(certificate),
            Err(error @ StoreError::DamagedCertificate(_)) => return Err(source.error(error)),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    if let Some(error) = first_error {
        let count = trusted.len() - certificates.len();
        let message = format!("{count} of its certificates are not used. First, {error}");
        config.file.warn(source.key, message);
    }
    Ok(certificates)
}

impl<'a> Store<'a> {
    /// Reads the file of `STORE.location`, or the value of `STORE.INLINE`.
    fn open(
        config: &ListenerConfig<'a>,
        store: &str,
        inline: &str,
    ) -> Result<Option<Self>, ConfigError> {
        let get = |key: &str| config.non_empty(&format!("{store}.{key}"));
        let (location, inline, kind) = (get("location"), get(inline), get("type"));
        let Some(source) = location.or(inline) else { return Ok(None) };
        let wrong_type = |message: &str| {
            let default = || ConfigError::new(&format!("{store}.type"), message);
            Err(kind.map_or_else(default, |it| it.error(message)))
        };
        let is_pem = match kind.map(|it| it.value.to_ascii_uppercase()).as_deref() {
            Some("PEM") => true,
            None | Some("JKS" | "PKCS12") => false,
            Some(_) => {
                return wrong_type(
                    "expected JKS, PKCS12 or PEM. Convert another store with keytool \
                     -importkeystore -deststoretype PKCS12",
                );
            }
        };
        let bytes = match (location, inline) {
            (Some(_), Some(inline)) => {
                return Err(
                    source.error(format_args!("{} is set too. Keep one of them", inline.key))
                );
            }
            // The value is not quoted: it may be a key that was pasted in the wrong place.
            (Some(_), None) => file::read(source.value)
                .map_err(|it| source.error(format_args!("{it}. Name a readable store")))?,
            (None, _) => source.value.into(),
        };
        let (password, mut budget) = (if is_pem { None } else { get("password") }, Budget::new());
        // As in Java, the content decides between JKS and PKCS12.
        let entries = if is_pem && (bytes.starts_with(jks::MAGIC) || is_der(&bytes)) {
            return wrong_type("the store is not in PEM. Set the type to JKS or PKCS12");
        } else if is_pem {
            pem::read(&bytes)
        } else if bytes.starts_with(jks::MAGIC) {
            jks::read(&bytes, password.map(|it| it.value))
        } else if String::from_utf8_lossy(&bytes).contains("-----BEGIN ") {
            return wrong_type("the store is in PEM. Set the type to PEM");
        } else {
            let maybe_empty = config.get(&format!("{store}.password"));
            pfx::read(&bytes, maybe_empty.map(|it| it.value), &mut budget)
        };
        let entries =
            entries.map_err(|it| it.blame(config, source, &format!("{store}.password")))?;
        entries.warn_of_skipped(config, source);
        Ok(Some(Self { source, password, is_pem, entries, budget }))
    }
}

impl Entries {
    fn check_size(&self) -> Result<(), StoreError> {
        let is_small = self.keys.len() <= MAX_KEYS
            && self.trusted.len() + self.others.len() <= MAX_CERTIFICATES;
        is_small.then_some(()).ok_or(StoreError::Entries)
    }

    fn warn_of_skipped(&self, config: &ListenerConfig<'_>, source: Setting<'_>) {
        if let Some(line) = self.skipped_line {
            let message = format!(
                "its section at line {line} is cut off or not in Base64, and is skipped, as by Kafka"
            );
            config.file.warn(source.key, message);
        }
    }

    /// The error of a store without what is `expected`, which a skipped section may have had.
    fn lacks(&self, source: Setting<'_>, expected: &str) -> ConfigError {
        match self.skipped_line {
            Some(line) => source.error(StoreError::DamagedSection(line)),
            None => source.error(expected),
        }
    }

    fn require_pem_certificates(&self, source: Setting<'_>) -> Result<(), ConfigError> {
        if self.trusted.is_empty() {
            Err(self.lacks(source, "expected certificates in PEM"))
        } else {
            Ok(())
        }
    }
}

impl StoreError {
    /// Names the config to correct: that of the store, or of the password.
    fn blame(
        self,
        config: &ListenerConfig<'_>,
        source: Setting<'_>,
        password: &str,
    ) -> ConfigError {
        // An empty password of a store is tried, and one of a key stands for that of its store.
        let setting =
            config.get(password).filter(|it| password != KEY_PASSWORD || !it.value.is_empty());
        match (&self, setting) {
            (Self::Password | Self::LongPassword, Some(password)) => {
                password.error(format_args!("{self} ({})", source.key))
            }
            (Self::Password, None) => config.missing(password, &format!("{} needs it", source.key)),
            _ => source.error(self),
        }
    }
}
