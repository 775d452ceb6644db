//! Voters: replica keys, their endpoints, the levels of `kraft.version` that they support, and
//! voter sets.
//!
//! Start at [`VoterSet`].

mod endpoints;
mod replica_key;
mod version;
mod voter_set;

pub use endpoints::{BlankListenerName, Endpoint, Endpoints, Host, ListenerName};
pub use replica_key::{DirectoryId, ParseDirectoryIdError, ReplicaKey};
pub use version::{InvalidVersionRange, KRaftVersion, SupportedVersions, UnknownKRaftVersion};
pub use voter_set::{VoterChangeError, VoterNode, VoterSet};
