//! One ACL, and the filters that select some (KIP-140, KIP-290).

use core::net::IpAddr;
use std::fmt;

use ipnet::IpNet;

use crate::acl_terms::{AclOperation, PatternType, Permission, ResourceType};
use crate::{Error, Kind};

/// The name of the only resource of the type [`ResourceType::Cluster`].
pub const CLUSTER_RESOURCE: &str = "kafka-cluster";

/// As a literal name or as a host, it matches all.
pub(super) const WILDCARD: &str = "*";

/// Of an ACL's name, principal and host, each. The subject of a certificate can have some hundred bytes.
const TEXT_BYTES_MAX: usize = 2048;

/// One rule. ACLs are ordered by their resources first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Acl {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub name: String,
    /// `User:NAME`, or `User:*` for everybody.
    pub principal: String,
    /// `*`, an address, or a range in CIDR notation. As in Kafka, a host name is stored and matches no client.
    pub host: String,
    pub operation: AclOperation,
    pub permission: Permission,
}

/// Selects ACLs. A field that is `None` matches all.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AclFilter<'a> {
    pub resource_type: Option<ResourceType>,
    pub pattern: PatternFilter,
    pub name: Option<&'a str>,
    pub principal: Option<&'a str>,
    pub host: Option<&'a str>,
    pub operation: Option<AclOperation>,
    pub permission: Option<Permission>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PatternFilter {
    /// ACLs that have the filter's name, of either pattern type.
    #[default]
    Any,
    /// ACLs that apply to a resource with the filter's name.
    Match,
    Only(PatternType),
}

/// The addresses that an ACL's host stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Hosts {
    All,
    Range(IpNet),
    None,
}

impl Acl {
    /// # Errors
    /// `InvalidRequest` if the ACL can't be stored.
    pub fn check(&self) -> Result<(), Error> {
        let refuse = |why: String| Err(Error::new(Kind::InvalidRequest, why));
        let name = &self.name;
        let principal = &self.principal;
        let host = &self.host;
        if name.len().max(principal.len()).max(host.len()) > TEXT_BYTES_MAX {
            return refuse(format!(
                "the name, principal and host of an ACL have at most {TEXT_BYTES_MAX} bytes each"
            ));
        }
        if name.is_empty() {
            return refuse("the resource name is empty: use * for all resources".into());
        }
        if self.resource_type == ResourceType::Cluster && name != CLUSTER_RESOURCE {
            return refuse(format!(
                "the only name of the cluster resource is {CLUSTER_RESOURCE}"
            ));
        }
        if !principal.contains(':') {
            return refuse(format!(
                "the principal {principal:?} has no type: write User:NAME"
            ));
        }
        if host.is_empty() {
            return refuse("the host is empty: use * for all hosts".into());
        }
        if host.contains('/') && Hosts::of(host) == Hosts::None {
            return refuse(format!(
                "the host {host:?} is no address range: write it like 192.0.2.0/24 or 2001:db8::/32"
            ));
        }
        Ok(())
    }

    /// Whether it applies to the resource of its type that has this name.
    pub(super) fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }

    pub(super) fn text_bytes(&self) -> usize {
        self.name.len() + self.principal.len() + self.host.len()
    }
}

impl fmt::Display for Acl {
    /// As in `allow User:billing from * to Read Topic orders-*`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let permission = match self.permission {
            Permission::Allow => "allow",
            Permission::Deny => "deny",
        };
        let star = match self.pattern_type {
            PatternType::Literal => "",
            PatternType::Prefixed => "*",
        };
        let principal = &self.principal;
        let host = &self.host;
        let name = &self.name;
        let operation = self.operation.name();
        let resource_type = self.resource_type.name();
        write!(
            f,
            "{permission} {principal} from {host} to {operation} {resource_type} {name}{star}"
        )
    }
}

impl AclFilter<'_> {
    pub fn matches(&self, acl: &Acl) -> bool {
        let has_name = || self.name.is_none_or(|name| name == acl.name);
        let has_pattern = match self.pattern {
            PatternFilter::Any => has_name(),
            PatternFilter::Match => self.name.is_none_or(|name| acl.covers(name)),
            PatternFilter::Only(only) => only == acl.pattern_type && has_name(),
        };
        has_pattern
            && self.resource_type.is_none_or(|t| t == acl.resource_type)
            && self.principal.is_none_or(|p| p == acl.principal)
            && self.host.is_none_or(|host| host == acl.host)
            && self.operation.is_none_or(|o| o == acl.operation)
            && self.permission.is_none_or(|p| p == acl.permission)
    }
}

impl Hosts {
    pub(super) fn of(host: &str) -> Self {
        if host == WILDCARD {
            return Self::All;
        }
        if let Ok(address) = host.parse::<IpAddr>() {
            return Self::Range(address.to_canonical().into());
        }
        // Clients of IPv4 are compared by their IPv4 addresses, so a range of mapped addresses would match nobody.
        match host.parse::<IpNet>() {
            Ok(range) if range.addr().to_canonical() == range.addr() => Self::Range(range),
            _ => Self::None,
        }
    }

    pub(super) fn contains(self, address: IpAddr) -> bool {
        match self {
            Self::All => true,
            Self::Range(range) => range.contains(&address.to_canonical()),
            Self::None => false,
        }
    }
}
