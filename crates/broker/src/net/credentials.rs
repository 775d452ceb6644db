//! The SCRAM credentials of the metadata log.

use kafka_coordination::metadata::record::MetadataRecord;
use rpds::RedBlackTreeMapSync;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The credentials of each user, by the id of their mechanism. A clone takes O(1).
#[derive(Clone, Default)]
pub(crate) struct Credentials(RedBlackTreeMapSync<String, BTreeMap<i8, Arc<Credential>>>);

/// What a server stores of a password (RFC 5802).
pub(crate) struct Credential {
    pub(crate) salt: Vec<u8>,
    pub(crate) stored_key: Vec<u8>,
    pub(crate) server_key: Vec<u8>,
    pub(crate) iterations: i32,
}

impl Credentials {
    /// Applies the access records of a metadata update. Other types than credentials are skipped.
    pub(crate) fn apply<'a>(&mut self, records: impl IntoIterator<Item = MetadataRecord<'a>>) {
        for record in records {
            match record {
                MetadataRecord::UserScramCredential(it) => {
                    let credential = Credential {
                        salt: it.salt.0.to_vec(),
                        stored_key: it.stored_key.0.to_vec(),
                        server_key: it.server_key.0.to_vec(),
                        iterations: it.iterations,
                    };
                    self.set(it.name.to_string(), it.mechanism, Some(credential));
                }
                MetadataRecord::RemoveUserScramCredential(it) => {
                    self.set(it.name.to_string(), it.mechanism, None);
                }
                _ => {}
            }
        }
    }

    fn set(&mut self, user: String, mechanism: i8, credential: Option<Credential>) {
        let mut credentials = self.0.get(&user).cloned().unwrap_or_default();
        match credential {
            Some(credential) => credentials.insert(mechanism, Arc::new(credential)),
            None => credentials.remove(&mechanism),
        };
        if credentials.is_empty() {
            self.0.remove_mut(&user);
        } else {
            self.0.insert_mut(user, credentials);
        }
    }

    /// The users that have a credential, in the order of their names.
    pub(crate) fn users(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The mechanism and the iterations of each credential of a user.
    pub(crate) fn describe(&self, user: &str) -> impl Iterator<Item = (i8, i32)> {
        self.0.get(user).into_iter().flatten().map(|(mechanism, it)| (*mechanism, it.iterations))
    }

    pub(super) fn get(&self, user: &str, mechanism: i8) -> Option<Arc<Credential>> {
        self.0.get(user)?.get(&mechanism).cloned()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("users", &self.0.size()).finish()
    }
}
