//! The host's authorizer, as the code that builds responses calls it.

use core::fmt;
use core::panic::{RefUnwindSafe, UnwindSafe};

use crate::authorization::{Operation, Resource};
use crate::error_code::ErrorCode;
use crate::events::info;

type Allows<'a> = &'a (dyn Fn(Operation, Resource<'_>) -> bool + Sync);

/// Decides whether the client of a request may perform an operation.
#[derive(Clone, Copy)]
pub(super) struct Hook<'a> {
    /// `None` allows everything.
    pub(super) allows: Option<Allows<'a>>,
    /// The number of the client's connection, if one call of the host serves several.
    pub(super) connection: Option<u64>,
}

impl<'a> Hook<'a> {
    pub(super) const fn new(allows: Option<Allows<'a>>) -> Self {
        Self { allows, connection: None }
    }

    pub(super) const fn is_some(self) -> bool {
        self.allows.is_some()
    }

    /// Decides without an event: for an entry that a list omits, or the first of two alternatives.
    pub(super) fn allows(self, operation: Operation, resource: Resource<'_>) -> bool {
        self.allows.is_none_or(|allows| allows(operation, resource))
    }

    /// Decides, and turns a denial into an event and the error code of the resource's type.
    pub(super) fn authorize(
        self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), ErrorCode> {
        if self.allows(operation, resource) {
            return Ok(());
        }
        info!(?operation, ?resource, connection = self.connection, "an operation was denied");
        Err(match resource {
            Resource::Cluster | Resource::AnyTopic => ErrorCode::ClusterAuthorizationFailed,
            Resource::Topic(_) => ErrorCode::TopicAuthorizationFailed,
            Resource::Group(_) => ErrorCode::GroupAuthorizationFailed,
            Resource::TransactionalId(_) => ErrorCode::TransactionalIdAuthorizationFailed,
        })
    }

    /// The `authorized_operations` of a resource (KIP-430).
    pub(super) fn authorized_operations(self, resource: Resource<'_>) -> i32 {
        resource.authorized_operations(|operation| self.allows(operation, resource))
    }

    /// The authorized operations on the cluster: none for a client that may not describe it.
    pub(super) fn cluster_operations(self) -> i32 {
        if !self.allows(Operation::Describe, Resource::Cluster) {
            return 0;
        }
        self.authorized_operations(Resource::Cluster)
    }
}

impl fmt::Debug for Hook<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_some() { "Some(..)" } else { "None" })
    }
}

// A view that holds a hook keeps these auto traits. The function is `Sync`, so it already has to
// tolerate a panic on another thread.
impl UnwindSafe for Hook<'_> {}
impl RefUnwindSafe for Hook<'_> {}
