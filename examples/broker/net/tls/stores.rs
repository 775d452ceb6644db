//! The key store and the trust store of a listener, in PEM files or in the config itself.

use super::explain;
use super::trust::TrustStore;
use crate::config::file::{ConfigError, ListenerConfig, Setting};
use std::fs;
use std::sync::Arc;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

const ONLY_PEM: &str = "only PEM is supported. Convert the store with keytool -importkeystore \
                        -deststoretype PKCS12 and openssl pkcs12 -nodes, and set the type to PEM";
const ENCRYPTED_KEY: &str = "encrypted keys are not supported. Decrypt the key with openssl pkey, \
                             and restrict the file's permissions";

/// PEM sections, and the key that has them or names their file. The errors of the PEM parser quote
/// its input, so they are never shown.
struct Pem<'a> {
    setting: Setting<'a>,
    text: String,
}

/// The broker's key and certificate chain, if it has one.
pub(super) fn key_store(
    config: &ListenerConfig<'_>,
    provider: &CryptoProvider,
) -> Result<Option<Arc<SingleCertAndKey>>, ConfigError> {
    let Some(key) = Pem::of(config, "ssl.keystore", "key")? else { return Ok(None) };
    if let Some(password) = config.non_empty("ssl.key.password") {
        return Err(password.error(ENCRYPTED_KEY));
    }
    if ["BEGIN ENCRYPTED PRIVATE KEY", "4,ENCRYPTED"].iter().any(|it| key.text.contains(it)) {
        return Err(key.setting.error(ENCRYPTED_KEY));
    }
    let private_key = PrivateKeyDer::from_pem_slice(key.text.as_bytes())
        .map_err(|_| key.setting.error("expected a private key in PEM"))?;
    let chain = match config.non_empty("ssl.keystore.certificate.chain") {
        Some(chain) => Pem::inline(chain).certificates()?,
        None => key.certificates()?,
    };
    let certified = CertifiedKey::from_der(chain, private_key, provider);
    Ok(Some(Arc::new(certified.map_err(|it| key.setting.error(explain(&it)))?.into())))
}

/// The certificates that the certificate of a peer must be, or be signed with.
pub(super) fn trust_store(config: &ListenerConfig<'_>) -> Result<TrustStore, ConfigError> {
    let Some(pem) = Pem::of(config, "ssl.truststore", "certificates")? else {
        return Err(
            config.missing("ssl.truststore.location", "The system's trust store is not used")
        );
    };
    let mut store = TrustStore::default();
    for certificate in pem.certificates()? {
        store.add(certificate).map_err(|it| pem.setting.error(explain(&it)))?;
    }
    Ok(store)
}

impl<'a> Pem<'a> {
    /// Reads the file of `STORE.location`, or the value of `STORE.INLINE`.
    fn of(
        config: &ListenerConfig<'a>,
        store: &str,
        inline: &str,
    ) -> Result<Option<Self>, ConfigError> {
        let get = |key: &str| config.non_empty(&format!("{store}.{key}"));
        let (location, inline, kind) = (get("location"), get(inline), get("type"));
        if location.or(inline).is_some()
            && kind.is_none_or(|it| !it.value.eq_ignore_ascii_case("PEM"))
        {
            let default = || ConfigError::new(&format!("{store}.type"), ONLY_PEM);
            return Err(kind.map_or_else(default, |it| it.error(ONLY_PEM)));
        }
        match (location, inline) {
            (None, inline) => Ok(inline.map(Self::inline)),
            (Some(setting), None) => {
                // The value is not quoted: it may be a key that was pasted in the wrong place.
                let bytes = fs::read(setting.value).map_err(|error| setting.error(error))?;
                Ok(Some(Self::new(setting, &String::from_utf8_lossy(&bytes))))
            }
            (Some(location), Some(inline)) => {
                Err(location.error(format_args!("{} is set too. Keep one of them", inline.key)))
            }
        }
    }

    fn inline(setting: Setting<'a>) -> Self {
        Self::new(setting, setting.value)
    }

    /// Restores the line breaks, which a continued line of a properties file has lost.
    fn new(setting: Setting<'a>, text: &str) -> Self {
        let lines = text.split("-----").map(|part| {
            if part.starts_with("BEGIN ") || part.starts_with("END ") {
                format!("\n-----{part}-----\n")
            } else {
                part.split_whitespace().collect()
            }
        });
        Self { setting, text: lines.collect() }
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
        let parsed: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(self.text.as_bytes()).collect();
        let certificates = parsed.ok().filter(|it| !it.is_empty());
        certificates.ok_or_else(|| self.setting.error("expected certificates in PEM"))
    }
}
