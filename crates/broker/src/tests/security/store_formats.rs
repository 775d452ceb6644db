//! Writers of JKS and PKCS12, so that these tests need no Java. `tests/cluster` has the stores of
//! `keytool` and `openssl`.

use super::certificates::{Identity, der_of, tlv};
use crate::net::crypto::Hash;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherEncrypt, BlockModeEncrypt, KeyInit, KeyIvInit};
use der::Encode;
use der::asn1::ObjectIdentifier;
use pkcs5::pbes2::{Kdf, Parameters};
use pkcs12::kdf::{Pkcs12KeyType, derive_key, derive_key_utf8};
use sha1::{Digest, Sha1};

const SALT: &[u8] = &[7; 20];
pub(super) const ITERATIONS: i32 = 2;

/// An encryption scheme, with the iterations that it claims.
#[derive(Clone, Copy)]
pub(super) enum Scheme {
    Aes(i32),
    TripleDes(i32),
    Rc2(i32),
    /// Its key is derived from no bytes, which is how Bouncy Castle encodes an empty password.
    TripleDesWithoutPassword,
}

fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    tlv(0x30, parts)
}

fn oid(text: &str) -> Vec<u8> {
    ObjectIdentifier::new(text).unwrap().to_der().unwrap()
}

fn pkcs(arcs: &str) -> Vec<u8> {
    oid(&format!("1.2.840.113549.1.{arcs}"))
}

fn encrypt_cbc<C: BlockCipherEncrypt + KeyInit>(
    password: &[u8],
    len: usize,
    data: &[u8],
) -> Vec<u8> {
    let derive = |kind, len| derive_key::<Sha1>(password, SALT, kind, ITERATIONS, len).unwrap();
    let (key, iv) = (derive(Pkcs12KeyType::EncryptionKey, len), derive(Pkcs12KeyType::Iv, 8));
    cbc::Encryptor::<C>::new_from_slices(&key, &iv).unwrap().encrypt_padded_vec::<Pkcs7>(data)
}

impl Scheme {
    /// Returns the algorithm, followed by the encrypted data with this tag.
    fn encrypt(self, password: &str, tag: u8, data: &[u8]) -> Vec<u8> {
        let legacy = |claimed: i32| sequence(&[&tlv(4, &[SALT]), &claimed.to_der().unwrap()]);
        let utf16: Vec<_> = password.encode_utf16().chain([0]).flat_map(u16::to_be_bytes).collect();
        let (id, parameters, encrypted) = match self {
            Self::Aes(claimed) => {
                let mut parameters = Parameters::generate_pbkdf2_sha256_aes256cbc(
                    ITERATIONS.unsigned_abs(),
                    SALT,
                    [1; 16],
                )
                .unwrap();
                let encrypted = parameters.encrypt(password, data).unwrap();
                let Kdf::Pbkdf2(kdf) = &mut parameters.kdf else { panic!() };
                kdf.iteration_count = claimed.unsigned_abs();
                ("5.13", parameters.to_der().unwrap(), encrypted)
            }
            Self::TripleDes(it) => {
                ("12.1.3", legacy(it), encrypt_cbc::<des::TdesEde3>(&utf16, 24, data))
            }
            Self::Rc2(it) => ("12.1.6", legacy(it), encrypt_cbc::<rc2::Rc2>(&utf16, 5, data)),
            Self::TripleDesWithoutPassword => {
                ("12.1.3", legacy(ITERATIONS), encrypt_cbc::<des::TdesEde3>(&[], 24, data))
            }
        };
        [sequence(&[&pkcs(id), &parameters]), tlv(tag, &[&encrypted])].concat()
    }

    pub(super) fn encrypt_key(self, identity: &Identity, password: &str) -> Vec<u8> {
        sequence(&[&self.encrypt(password, 4, &der_of(&identity.key_pem))])
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Store<'a> {
    pub(super) keys: &'a [&'a Identity],
    /// The rest of each key's chain.
    pub(super) issuers: &'a [&'a Identity],
    pub(super) trusted: &'a [&'a Identity],
    pub(super) password: &'a str,
    pub(super) key_password: &'a str,
    /// Whether PKCS12 has indefinite lengths and strings in parts, as from Bouncy Castle.
    pub(super) is_ber: bool,
}

impl Store<'_> {
    pub(super) fn jks(&self) -> Vec<u8> {
        let int = |value: usize| u32::try_from(value).unwrap().to_be_bytes().to_vec();
        let array = |bytes: Vec<u8>| [int(bytes.len()), bytes].concat();
        let header = |kind| [&int(kind)[..], b"\0\x01a", &[0; 8]].concat();
        let certificate =
            |it: &&Identity| [b"\0\x05X.509".to_vec(), array(der_of(&it.certificate_pem))].concat();
        let digest = |password: &str, data: &[u8]| {
            let password: Vec<_> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
            Sha1::digest([&password, data].concat()).to_vec()
        };
        let mut bytes = [0xfeed_feed, 2, self.keys.len() + self.trusted.len()].map(int).concat();
        bytes.extend(self.trusted.iter().flat_map(|it| [header(2), certificate(it)].concat()));
        for identity in self.keys {
            let (mut key, mut mask) = (der_of(&identity.key_pem), SALT.to_vec());
            let check = digest(self.key_password, &key);
            for chunk in key.chunks_mut(20) {
                mask = digest(self.key_password, &mask);
                chunk.iter_mut().zip(&mask).for_each(|(byte, mask)| *byte ^= mask);
            }
            let algorithm = sequence(&[&oid("1.3.6.1.4.1.42.2.17.1.1")]);
            let key = array(sequence(&[&algorithm, &tlv(4, &[SALT, &key, &check])]));
            bytes.extend([header(1), key, int(1 + self.issuers.len())].concat());
            bytes.extend([identity].into_iter().chain(self.issuers).flat_map(certificate));
        }
        bytes.extend(digest(self.password, &[b"Mighty Aphrodite", &*bytes].concat()));
        bytes
    }

    /// Without a scheme nothing is encrypted.
    pub(super) fn pkcs12(&self, scheme: Option<Scheme>, mac_iterations: i32) -> Vec<u8> {
        let attribute =
            |id: &[u8], value: &[u8]| tlv(0x31, &[&sequence(&[id, &tlv(0x31, &[value])])]);
        let bag = |id, value: &[u8], attributes: &[u8]| {
            sequence(&[&pkcs(id), &tlv(0xa0, &[value]), attributes])
        };
        let certificate = |it: &Identity, attributes: &[u8]| {
            let value = bag("9.22.1", &tlv(4, &[&der_of(&it.certificate_pem)]), &[]);
            bag("12.10.1.3", &value, attributes)
        };
        let trust = attribute(&oid("2.16.840.1.113894.746875.1.1"), &oid("2.5.29.37.0"));
        let (mut keys, mut certificates) = (Vec::new(), Vec::new());
        certificates.extend(self.trusted.iter().flat_map(|it| certificate(it, &trust)));
        certificates.extend(self.issuers.iter().flat_map(|it| certificate(it, &[])));
        for (identity, id) in self.keys.iter().zip(0..) {
            let id = attribute(&pkcs("9.21"), &[4, 1, id]);
            certificates.extend(certificate(identity, &id));
            keys.extend(match scheme {
                Some(it) => bag("12.10.1.2", &it.encrypt_key(identity, self.key_password), &id),
                None => bag("12.10.1.1", &der_of(&identity.key_pem), &id),
            });
        }
        let certificates = sequence(&[&certificates]);
        let certificates = scheme.map_or_else(
            || self.data(&certificates),
            |scheme| {
                let encrypted = scheme.encrypt(self.password, 0x80, &certificates);
                let info = self.constructed(0x30, &[&pkcs("7.1"), &encrypted]);
                self.content_info("7.6", &self.constructed(0x30, &[&[2, 1, 0], &info]))
            },
        );
        let content = self.constructed(0x30, &[&self.data(&sequence(&[&keys])), &certificates]);
        let key = derive_key_utf8::<sha2::Sha256>(
            self.password,
            SALT,
            Pkcs12KeyType::Mac,
            ITERATIONS,
            32,
        );
        let digest = tlv(4, &[&Hash::Sha256.hmac(&key.unwrap(), &content)]);
        let digest = sequence(&[&sequence(&[&oid("2.16.840.1.101.3.4.2.1")]), &digest]);
        let mac = sequence(&[&digest, &tlv(4, &[SALT]), &mac_iterations.to_der().unwrap()]);
        self.constructed(0x30, &[&[2, 1, 3], &self.data(&content), &mac])
    }

    fn constructed(&self, tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        if self.is_ber {
            [&[tag, 0x80], &*parts.concat(), &[0, 0]].concat()
        } else {
            tlv(tag, parts)
        }
    }

    fn content_info(&self, id: &str, content: &[u8]) -> Vec<u8> {
        self.constructed(0x30, &[&pkcs(id), &self.constructed(0xa0, &[content])])
    }

    fn data(&self, bytes: &[u8]) -> Vec<u8> {
        let parts: Vec<_> = bytes.chunks(100).flat_map(|it| tlv(4, &[it])).collect();
        let string = if self.is_ber { self.constructed(0x24, &[&parts]) } else { tlv(4, &[bytes]) };
        self.content_info("7.1", &string)
    }
}
