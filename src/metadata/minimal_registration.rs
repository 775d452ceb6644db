//! The minimal partition and broker registrations that an image has without the feature `cluster`.

use alloc::sync::Arc;

#[derive(Clone)]
pub(super) struct PartitionRegistration(Arc<[i32]>);

impl PartitionRegistration {
    pub(super) fn with_replicas(replicas: &Arc<[i32]>) -> Self {
        Self(Arc::clone(replicas))
    }

    pub(super) fn replicas(&self) -> &[i32] {
        &self.0
    }
}

#[derive(Clone)]
pub(super) struct BrokerRegistration(Option<Arc<str>>);

impl BrokerRegistration {
    pub(super) const fn with_rack(rack: Option<Arc<str>>) -> Self {
        Self(rack)
    }

    pub(super) fn rack(&self) -> Option<&str> {
        self.0.as_deref()
    }
}
