//! An ACL, the codes of its fields, and the filters of `DescribeAcls`.

/// The name of the `LITERAL` pattern that covers every resource of its type.
pub(super) const WILDCARD: &str = "*";

/// Defines the type of a field that holds one of Kafka's codes, with a constant for each.
macro_rules! codes {
    ($(#[$doc:meta])* $type:ident { $($(#[$note:meta])* $name:ident = $code:literal,)* }) => {
        $(#[$doc])*
        ///
        /// The field is the code in Kafka's requests and records. An [`Acl`] keeps an unknown code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[allow(clippy::exhaustive_structs, reason = "it holds any code")]
        pub struct $type(pub i8);

        impl $type {
            /// In a filter: any code.
            pub const ANY: Self = Self(1);
            $(
                #[doc = concat!("`", stringify!($name), "`.")]
                $(#[$note])*
                pub const $name: Self = Self($code);
            )*

            /// Whether a filter with this code accepts an ACL with `code`.
            fn accepts(self, code: Self) -> bool {
                self == Self::ANY || self == code && [$(Self::$name),*].contains(&self)
            }
        }
    };
}

codes! {
    /// Whether an ACL allows or denies. Each code other than `ALLOW` denies.
    #[doc(alias = "AclPermissionType")]
    PermissionType {
        DENY = 2,
        ALLOW = 3,
    }
}

codes! {
    /// The operation of an ACL: an [`Operation`](super::Operation), `ALL`, or an operation on
    /// delegation tokens, which the controller authorizes.
    AclOperation {
        /// Every operation. In a filter it matches only itself.
        ALL = 2,
        READ = 3,
        WRITE = 4,
        CREATE = 5,
        DELETE = 6,
        ALTER = 7,
        DESCRIBE = 8,
        CLUSTER_ACTION = 9,
        DESCRIBE_CONFIGS = 10,
        ALTER_CONFIGS = 11,
        IDEMPOTENT_WRITE = 12,
        CREATE_TOKENS = 13,
        DESCRIBE_TOKENS = 14,
        TWO_PHASE_COMMIT = 15,
    }
}

codes! {
    /// The type of the resources that an ACL covers.
    ResourceType {
        TOPIC = 2,
        GROUP = 3,
        /// The cluster's name is `kafka-cluster`.
        CLUSTER = 4,
        TRANSACTIONAL_ID = 5,
        DELEGATION_TOKEN = 6,
        USER = 7,
    }
}

codes! {
    /// How the name of an ACL covers resources. Each code other than `LITERAL` acts as `PREFIXED`.
    PatternType {
        /// In a filter: the ACLs that cover the resource with the filter's name.
        MATCH = 2,
        /// The resource with this name. The name `*` is the wildcard, which covers all.
        LITERAL = 3,
        /// The resources whose names start with this name. `*` has no special meaning.
        PREFIXED = 4,
    }
}

/// An access control entry with its resource pattern. Strings are compared as bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of Kafka's AclBinding")]
#[doc(alias = "AclBinding", alias = "StandardAcl")]
pub struct Acl<'a> {
    /// Whether the ACL allows or denies.
    pub permission_type: PermissionType,
    /// `Type:name`. `User:*` stands for every principal of every type.
    pub principal: &'a str,
    /// The client's address, in one of these forms. Anything else matches no client, and is logged
    /// as a warning.
    ///
    /// | form | example |
    /// | --- | --- |
    /// | every address | `*` |
    /// | an IPv4 address, whose leading zeros are ignored | `10.0.0.7`, `010.0.0.7` |
    /// | an IPv6 address in any notation, without brackets; a zone is ignored | `2001:db8::1`, `0:0:0:0:0:0:0:1`, `fe80::1%eth0` |
    /// | a range in CIDR notation | `10.0.0.0/8`, `2001:db8::/32` |
    ///
    /// An IPv4-mapped IPv6 address counts as its IPv4 address, here and for a client.
    pub host: &'a str,
    /// The operation.
    pub operation: AclOperation,
    /// The type of the resources.
    pub resource_type: ResourceType,
    /// How `name` covers resources.
    pub pattern_type: PatternType,
    /// The name of the resource, a prefix, or the wildcard.
    pub name: &'a str,
}

impl Acl<'_> {
    pub(super) fn is_literal(&self) -> bool {
        self.pattern_type == PatternType::LITERAL
    }

    fn covers(&self, name: &str) -> bool {
        if self.is_literal() {
            self.name == name || self.name == WILDCARD
        } else {
            name.starts_with(self.name)
        }
    }
}

/// Selects ACLs, as in `DescribeAcls` and `DeleteAcls`. The default selects all.
///
/// An ACL passes if each of its fields equals the filter's, or the filter has `ANY` or `None`. Only
/// [`PatternType::MATCH`] is interpreted: `ALL`, `User:*` and ranges match only themselves. An
/// unknown code matches nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of Kafka's AclBindingFilter")]
#[allow(missing_docs, reason = "the fields of `Acl`")]
#[doc(alias = "AclBindingFilter")]
pub struct AclFilter<'a> {
    pub permission_type: PermissionType,
    pub principal: Option<&'a str>,
    pub host: Option<&'a str>,
    pub operation: AclOperation,
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub name: Option<&'a str>,
}

impl Default for AclFilter<'_> {
    fn default() -> Self {
        Self {
            permission_type: PermissionType::ANY,
            principal: None,
            host: None,
            operation: AclOperation::ANY,
            resource_type: ResourceType::ANY,
            pattern_type: PatternType::ANY,
            name: None,
        }
    }
}

impl AclFilter<'_> {
    pub(super) fn matches(&self, acl: &Acl<'_>) -> bool {
        let matches_pattern = if self.pattern_type == PatternType::MATCH {
            self.name.is_none_or(|name| acl.covers(name))
        } else {
            self.pattern_type.accepts(acl.pattern_type) && self.name.is_none_or(|it| it == acl.name)
        };
        matches_pattern
            && self.resource_type.accepts(acl.resource_type)
            && self.operation.accepts(acl.operation)
            && self.permission_type.accepts(acl.permission_type)
            && self.principal.is_none_or(|it| it == acl.principal)
            && self.host.is_none_or(|it| it == acl.host)
    }
}
