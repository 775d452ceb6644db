//! Password-based encryption and MACs: which hash and cipher an algorithm of a store stands for.

use super::{StoreError, jks};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use der::asn1::AnyRef;
use der::oid::AssociatedOid;
use der::{Decode, ErrorKind};
use des::{Des, TdesEde2, TdesEde3};
use hmac::digest::block_api::BlockSizeUser;
use hmac::digest::{Digest, FixedOutputReset};
use hmac::{Mac, SimpleHmac};
use md5::Md5;
use pkcs5::{pbes1, pbes2};
use pkcs12::MacData;
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use pkcs12::pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams};
use rc2::Rc2;
use sha1::Sha1;
use sha2::{Sha224, Sha256, Sha384, Sha512};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use x509_cert::spki::AlgorithmIdentifierOwned;

/// The limit for one store, which takes seconds. `keytool` uses 10,000 for each key.
pub(super) const MAX_ITERATIONS: u32 = 5_000_000;
/// A password is hashed for each part of a store, and for each 20 bytes of a key in JKS.
pub(super) const MAX_PASSWORD_BYTES: usize = 1_024;
/// The block size of DES and RC2.
const IV_LEN: usize = 8;

/// The iterations of key derivation that a store may still ask for.
pub(super) struct Budget(u32);

pub(super) struct Password<'a> {
    text: &'a str,
    /// As the key derivation of PKCS12 takes it.
    terminated_utf16: Vec<u8>,
}

impl Budget {
    pub(super) const fn new() -> Self {
        Self(MAX_ITERATIONS)
    }

    fn spend(&mut self, iterations: impl TryInto<u32>) -> Result<(), StoreError> {
        let iterations = iterations.try_into().map_err(|_| StoreError::Damaged)?;
        self.0 = self.0.checked_sub(iterations).ok_or(StoreError::Iterations)?;
        Ok(())
    }
}

pub(super) fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

impl<'a> Password<'a> {
    pub(super) fn new(text: &'a str) -> Result<Self, StoreError> {
        if text.len() > MAX_PASSWORD_BYTES {
            return Err(StoreError::LongPassword);
        }
        Ok(Self { text, terminated_utf16: [utf16(text), vec![0; 2]].concat() })
    }

    pub(super) fn verify(
        &self,
        mac: &MacData,
        content: &[u8],
        budget: &mut Budget,
    ) -> Result<(), StoreError> {
        budget.spend(mac.iterations)?;
        match mac.mac.algorithm.oid {
            Sha1::OID => self.verify_with::<Sha1>(mac, content),
            Sha224::OID => self.verify_with::<Sha224>(mac, content),
            Sha256::OID => self.verify_with::<Sha256>(mac, content),
            Sha384::OID => self.verify_with::<Sha384>(mac, content),
            Sha512::OID => self.verify_with::<Sha512>(mac, content),
            other => Err(StoreError::Algorithm(other)),
        }
    }

    fn verify_with<D>(&self, mac: &MacData, content: &[u8]) -> Result<(), StoreError>
    where
        D: Digest + FixedOutputReset + BlockSizeUser,
    {
        let (salt, len) = (mac.mac_salt.as_bytes(), <D as Digest>::output_size());
        let key =
            derive_key::<D>(&self.terminated_utf16, salt, Pkcs12KeyType::Mac, mac.iterations, len)?;
        let actual = SimpleHmac::<D>::new_from_slice(&key).map_err(|_| StoreError::Damaged)?;
        actual
            .chain_update(content)
            .verify_slice(mac.mac.digest.as_bytes())
            .map_err(|_| StoreError::Password)
    }

    pub(super) fn decrypt_key(
        &self,
        key: &EncryptedPrivateKeyInfo,
        budget: &mut Budget,
    ) -> Result<PrivateKeyDer<'static>, StoreError> {
        let plain = match key.encryption_algorithm.oid {
            jks::KEY_PROTECTOR => jks::recover_key(key, self.text),
            _ => self.decrypt(&key.encryption_algorithm, key.encrypted_data.as_bytes(), budget),
        }?;
        Ok(PrivateKeyDer::Pkcs8(plain.into()))
    }

    /// Decrypts an ASN.1 value.
    pub(super) fn decrypt(
        &self,
        algorithm: &AlgorithmIdentifierOwned,
        data: &[u8],
        budget: &mut Budget,
    ) -> Result<Vec<u8>, StoreError> {
        match self.decrypt_once(algorithm, data, budget) {
            // Bouncy Castle and GnuTLS leave out the terminator of an empty password. Java tries both.
            Err(StoreError::Password) if self.text.is_empty() => {
                Self { text: "", terminated_utf16: Vec::new() }
                    .decrypt_once(algorithm, data, budget)
            }
            result => result,
        }
    }

    fn decrypt_once(
        &self,
        algorithm: &AlgorithmIdentifierOwned,
        data: &[u8],
        budget: &mut Budget,
    ) -> Result<Vec<u8>, StoreError> {
        let parameters = algorithm.parameters.as_ref().map_or(AnyRef::NULL, AnyRef::from);
        let mut legacy = || {
            let parameters: Pkcs12PbeParams = parameters.decode_as()?;
            budget.spend(parameters.iterations).map(|()| parameters)
        };
        let plain = match algorithm.oid {
            pbes2::PBES2_OID => self.pbes2(parameters, data, budget),
            pbes1::PBE_WITH_MD5_AND_DES_CBC_OID => self.pbes1(&legacy()?, data),
            pkcs12::PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC => {
                self.pkcs12::<TdesEde3>(&legacy()?, 24, data)
            }
            pkcs12::PKCS_12_PBE_WITH_SHAAND2_KEY_TRIPLE_DES_CBC => {
                self.pkcs12::<TdesEde2>(&legacy()?, 16, data)
            }
            pkcs12::PKCS_12_PBE_WITH_SHAAND128_BIT_RC2_CBC => {
                self.pkcs12::<Rc2>(&legacy()?, 16, data)
            }
            pkcs12::PKCS_12_PBEWITH_SHAAND40_BIT_RC2_CBC => self.pkcs12::<Rc2>(&legacy()?, 5, data),
            other => Err(StoreError::Algorithm(other)),
        }?;
        // One wrong password in 256 gives a valid padding.
        AnyRef::from_ber(&plain).is_ok().then_some(plain).ok_or(StoreError::Password)
    }

    fn pbes2(
        &self,
        parameters: AnyRef<'_>,
        data: &[u8],
        budget: &mut Budget,
    ) -> Result<Vec<u8>, StoreError> {
        let parameters = pbes2::Parameters::try_from(parameters).map_err(|it| match it.kind() {
            ErrorKind::OidUnknown { oid } => StoreError::Algorithm(oid),
            _ => StoreError::Damaged,
        })?;
        // Java lacks scrypt too, whose parameters can ask for any amount of memory.
        let kdf = &parameters.kdf;
        budget
            .spend(kdf.pbkdf2().ok_or_else(|| StoreError::Algorithm(kdf.oid()))?.iteration_count)?;
        parameters.decrypt(self.text, data).map_err(|_| StoreError::Password)
    }

    /// The default of `openssl pkcs8` before version 1.1.
    fn pbes1(&self, parameters: &Pkcs12PbeParams, data: &[u8]) -> Result<Vec<u8>, StoreError> {
        let first = Md5::digest([self.text.as_bytes(), parameters.salt.as_bytes()].concat());
        let derived = (1..parameters.iterations).fold(first, |last, _| Md5::digest(last));
        let (key, iv) = derived.split_at(derived.len() - IV_LEN);
        decrypt_cbc::<Des>(key, iv, data)
    }

    fn pkcs12<C: BlockCipherDecrypt + KeyInit>(
        &self,
        Pkcs12PbeParams { salt, iterations }: &Pkcs12PbeParams,
        key_len: usize,
        data: &[u8],
    ) -> Result<Vec<u8>, StoreError> {
        let derive = |kind, len| {
            derive_key::<Sha1>(&self.terminated_utf16, salt.as_bytes(), kind, *iterations, len)
        };
        let key = derive(Pkcs12KeyType::EncryptionKey, key_len)?;
        decrypt_cbc::<C>(&key, &derive(Pkcs12KeyType::Iv, IV_LEN)?, data)
    }
}

fn decrypt_cbc<C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    iv: &[u8],
    data: &[u8],
) -> Result<Vec<u8>, StoreError> {
    let cipher = cbc::Decryptor::<C>::new_from_slices(key, iv).map_err(|_| StoreError::Damaged)?;
    cipher.decrypt_padded_vec::<Pkcs7>(data).map_err(|_| StoreError::Password)
}
