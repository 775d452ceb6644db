//! The config of an authorizer.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use thiserror::Error;

/// The config of an [`Authorizer`](super::Authorizer). The defaults are Kafka's: only an ACL allows
/// anything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct AuthorizerConfig {
    pub(super) super_users: Vec<Box<str>>,
    pub(super) allow_everyone_if_no_acl_found: bool,
}

/// An [`AuthorizerConfig`] is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum AuthorizerConfigError {
    /// A super user has no principal type.
    #[error("super.users: {entry:?} is not of the form Type:name, such as User:alice")]
    SuperUser {
        /// The rejected entry.
        entry: String,
    },
}

impl AuthorizerConfig {
    /// `super.users`: the principals that may do everything, whatever the ACLs deny. They are
    /// separated by `;`, as in `User:broker;User:CN=admin,O=example`. `User:*` is no wildcard here.
    #[must_use]
    pub fn with_super_users(mut self, super_users: &str) -> Self {
        // Java's `trim`.
        let entries = super_users.split(';').map(|entry| entry.trim_matches(|it| it <= ' '));
        self.super_users = entries.filter(|entry| !entry.is_empty()).map(Box::from).collect();
        self
    }

    /// `allow.everyone.if.no.acl.found`: whether everyone may use a resource that no ACL covers. An
    /// ACL of another principal, host or operation covers it too, and so does a wildcard.
    #[must_use]
    pub const fn with_allow_everyone_if_no_acl_found(mut self, allow: bool) -> Self {
        self.allow_everyone_if_no_acl_found = allow;
        self
    }

    /// Checks the config. O(its size).
    ///
    /// # Errors
    /// If a super user has no `:`.
    pub fn validate(&self) -> Result<(), AuthorizerConfigError> {
        match self.super_users.iter().find(|entry| !entry.contains(':')) {
            Some(entry) => Err(AuthorizerConfigError::SuperUser { entry: (**entry).into() }),
            None => Ok(()),
        }
    }
}
