//! The enums of which an ACL consists. Their numbers are Kafka's wire codes, and are also stored on
//! disk.

/// Defines an enum with conversions to and from Kafka's wire codes.
macro_rules! numbered {
    ($(#[$meta:meta])* $name:ident { $($variant:ident = $number:literal,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[repr(i8)]
        pub enum $name {
            $($variant = $number,)*
        }

        impl $name {
            /// All variants, in the order of their codes.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Returns Kafka's wire code.
            pub fn number(self) -> i8 {
                self as i8
            }

            /// Converts a wire code. Returns `None` if it is unknown, or valid only in filters.
            pub fn of_number(number: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|variant| variant.number() == number)
            }

            /// Returns the name of the variant, such as `TransactionalId`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant),)*
                }
            }
        }
    };
}

numbered! {
    /// The type of resource to which an ACL applies.
    ResourceType {
        Topic = 2,
        Group = 3,
        Cluster = 4,
        TransactionalId = 5,
        DelegationToken = 6,
        User = 7,
    }
}

numbered! {
    /// The operation that an ACL allows or denies.
    AclOperation {
        All = 2,
        Read = 3,
        Write = 4,
        Create = 5,
        Delete = 6,
        Alter = 7,
        Describe = 8,
        ClusterAction = 9,
        DescribeConfigs = 10,
        AlterConfigs = 11,
        IdempotentWrite = 12,
        CreateTokens = 13,
        DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

numbered! {
    /// The way an ACL's name is matched against a resource's. The literal name `*` matches all.
    PatternType {
        Literal = 3,
        Prefixed = 4,
    }
}

numbered! {
    /// Whether an ACL allows or denies its operation.
    Permission {
        Deny = 2,
        Allow = 3,
    }
}

impl AclOperation {
    /// Returns whether an ACL that allows this operation implicitly allows `other`. This doesn't
    /// apply to ACLs that deny.
    pub(crate) fn implies(self, other: Self) -> bool {
        match other {
            Self::Describe => matches!(self, Self::Read | Self::Write | Self::Delete | Self::Alter),
            Self::DescribeConfigs => self == Self::AlterConfigs,
            _ => false,
        }
    }
}
