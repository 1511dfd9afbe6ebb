//! The enumerations of ACLs. Their numbers are Kafka's, and are also stored.

macro_rules! numbered {
    ($(#[$meta:meta])* $name:ident { $($variant:ident = $number:literal,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[repr(i8)]
        pub enum $name {
            $($variant = $number,)*
        }

        impl $name {
            /// By number.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            pub fn number(self) -> i8 {
                self as i8
            }

            /// None for a number that is unknown, or that only filters have.
            pub fn of_number(number: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| known.number() == number)
            }

            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant),)*
                }
            }
        }
    };
}

numbered! {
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
    /// How an ACL's name is compared with a resource's. The literal name `*` matches all.
    PatternType {
        Literal = 3,
        Prefixed = 4,
    }
}

numbered! {
    Permission {
        Deny = 2,
        Allow = 3,
    }
}

impl AclOperation {
    /// Whether an ACL that allows this operation also allows `other`. An ACL that denies implies nothing.
    pub(crate) fn implies(self, other: Self) -> bool {
        match other {
            Self::Describe => matches!(self, Self::Read | Self::Write | Self::Delete | Self::Alter),
            Self::DescribeConfigs => self == Self::AlterConfigs,
            _ => false,
        }
    }
}
