//! The cryptography of TLS and SASL. No other file names `ring`, so it is easy to replace.

use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hmac, pbkdf2};
use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use subtle::ConstantTimeEq;
use tokio_rustls::rustls::crypto::{self, CryptoProvider};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hash {
    Sha256,
    Sha512,
}

impl Hash {
    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Self::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Self::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    pub(crate) fn digest(self, data: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithms().0.digest_algorithm(), data).as_ref().to_vec()
    }

    pub(crate) fn hmac(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithms().0, key), data).as_ref().to_vec()
    }

    /// Derives a key as long as a digest. It takes milliseconds, on purpose.
    pub(crate) fn pbkdf2(self, password: &[u8], salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
        let (hmac, pbkdf2) = self.algorithms();
        let mut key = vec![0; hmac.digest_algorithm().output_len()];
        pbkdf2::derive(pbkdf2, iterations, salt, password, &mut key);
        key
    }
}

/// Compares secrets in a time that depends only on their lengths.
pub(crate) fn are_equal(left: &[u8], right: &[u8]) -> bool {
    left.ct_eq(right).into()
}

/// Bytes from the operating system's generator.
pub(crate) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| io::Error::other("no random numbers"))?;
    Ok(bytes)
}

#[allow(deprecated, reason = "`ring` has no post-quantum key exchange, which Java 17 lacks too")]
pub(crate) fn tls_provider() -> Arc<CryptoProvider> {
    Arc::new(crypto::ring::default_provider())
}
