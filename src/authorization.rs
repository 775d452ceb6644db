//! What a client asks permission for: an operation on a resource.

/// An ACL operation: Kafka's `AclOperation`. The discriminant is its code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias = "AclOperation")]
pub enum Operation {
    /// `READ`.
    Read = 3,
    /// `WRITE`.
    Write = 4,
    /// `CREATE`.
    Create = 5,
    /// `DELETE`.
    Delete = 6,
    /// `ALTER`.
    Alter = 7,
    /// `DESCRIBE`. Kafka's ACLs for `READ`, `WRITE`, `DELETE` and `ALTER` imply it.
    Describe = 8,
    /// `CLUSTER_ACTION`.
    ClusterAction = 9,
    /// `DESCRIBE_CONFIGS`.
    DescribeConfigs = 10,
    /// `ALTER_CONFIGS`.
    AlterConfigs = 11,
    /// `IDEMPOTENT_WRITE`.
    IdempotentWrite = 12,
    /// `TWO_PHASE_COMMIT`.
    TwoPhaseCommit = 15,
}

/// The ACL resource that an [`Operation`] applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Resource<'a> {
    /// The cluster.
    Cluster,
    /// The topic with this name.
    Topic(&'a str),
    /// At least one topic: Kafka's `authorizeByResourceType`.
    AnyTopic,
    /// The group with this id.
    Group(&'a str),
    /// A transactional id.
    TransactionalId(&'a str),
}

impl Operation {
    /// The operation's bit in a set of authorized operations.
    pub(crate) const fn bit(self) -> i32 {
        1 << self as u32
    }
}

impl Resource<'_> {
    /// The bit field of the operations that this type of resource has and that `allows` accepts
    /// (KIP-430).
    pub(crate) fn authorized_operations(self, allows: impl Fn(Operation) -> bool) -> i32 {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
            IdempotentWrite, Read, TwoPhaseCommit, Write,
        };
        let operations: &[_] = match self {
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::Topic(_) | Self::AnyTopic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Self::Group(_) => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::TransactionalId(_) => &[Write, Describe, TwoPhaseCommit],
        };
        operations.iter().filter(|&&it| allows(it)).map(|it| it.bit()).sum()
    }
}
