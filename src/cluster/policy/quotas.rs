//! The quotas that are set for users, client ids and addresses, and which of them applies to a
//! client (KIP-546).

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::fmt;

use crate::{Error, ErrorKind};

/// The most entities that may have quotas. They are bounded because a snapshot of the metadata is
/// one log entry.
const ENTITIES_MAX: usize = 10_000;
/// The most bytes that the names of all quota entities may take together.
const TOTAL_NAME_BYTES_MAX: usize = 2 << 20;
/// The longest user name or client id in a quota entity.
const NAME_BYTES_MAX: usize = 2048;
/// The estimated bytes that an entity's quotas take in a message, in addition to its names.
const ENTITY_OVERHEAD_BYTES: usize = 160;

/// The rate that a quota limits, per node. The discriminants are stored on disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum QuotaKind {
    /// Bytes per second that a client writes.
    Produce = 0,
    /// Bytes per second that a client reads.
    Fetch = 1,
    /// The time spent on a client's requests, in percent of one core.
    Request = 2,
    /// Partitions per second that a client creates or deletes.
    Mutation = 3,
    /// Connections per second that an address opens.
    Connection = 4,
}

/// The user, client id or address in a quota entity: a specific one, or the default.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum QuotaName {
    /// Every user, client id or address that has no quota of its own.
    Default,
    Named(String),
}

/// The subject of quotas: a user, a client id, both, or only an IP address.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct QuotaEntity {
    pub user: Option<QuotaName>,
    pub client_id: Option<QuotaName>,
    pub ip: Option<QuotaName>,
}

/// The quotas of one entity. All are finite and above zero.
pub type QuotaLimits = BTreeMap<QuotaKind, f64>;

/// An atomic change of one entity's quotas.
#[derive(Clone, PartialEq, Debug)]
pub struct QuotaChange {
    pub entity: QuotaEntity,
    /// The new limit of each changed kind. `None` removes that quota.
    pub values: Vec<(QuotaKind, Option<f64>)>,
}

/// The quota that applies to a client, and which other clients share it.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct ResolvedQuota {
    /// The rate, in the unit of its [`QuotaKind`].
    pub limit: f64,
    /// Whether each user gets the limit separately.
    pub is_per_user: bool,
    /// Whether each client id gets the limit separately.
    pub is_per_client_id: bool,
}

/// All client quotas of the cluster.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Quotas {
    /// The limits of each entity. Every entity here has at least one.
    by_entity: BTreeMap<QuotaEntity, QuotaLimits>,
    /// The total length of all entities' names.
    names_bytes: usize,
    /// The number of changes to the quotas so far.
    pub(super) revision: u64,
}

impl QuotaKind {
    /// All kinds, indexed by [`QuotaKind::number`].
    pub const ALL: [Self; 5] =
        [Self::Produce, Self::Fetch, Self::Request, Self::Mutation, Self::Connection];

    /// Returns the number under which the kind is stored.
    pub fn number(self) -> u8 {
        self as u8
    }

    /// Returns Kafka's name for the quota, such as `producer_byte_rate`.
    pub fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
            Self::Connection => "connection_creation_rate",
        }
    }

    /// Parses Kafka's name for a quota.
    pub fn from_key(key: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.key() == key)
    }

    /// Checks that `value` is a valid limit for this kind. An error is the message for the client.
    fn check_limit(self, value: f64) -> Result<(), String> {
        let key = self.key();
        let is_bytes = matches!(self, Self::Produce | Self::Fetch);

        if !value.is_finite() || value <= 0.0 {
            return Err(format!("{key} must be a finite number above 0"));
        }
        if self == Self::Connection && (value.fract() != 0.0 || value > i32::MAX.into()) {
            return Err(format!("{key} must be a whole number below 2^31"));
        }
        if is_bytes && (value.fract() != 0.0 || value > i64::MAX as f64) {
            return Err(format!("{key} must be a whole number below 2^63"));
        }

        Ok(())
    }
}

impl QuotaName {
    /// Returns the name, or `None` for the default.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Named(name) => Some(name),
        }
    }
}

impl From<Option<&str>> for QuotaName {
    fn from(name: Option<&str>) -> Self {
        name.map_or(Self::Default, |name| Self::Named(name.to_owned()))
    }
}

impl QuotaEntity {
    /// Kafka's entity type for a user.
    pub const USER: &str = "user";
    /// Kafka's entity type for a client id.
    pub const CLIENT_ID: &str = "client-id";
    /// Kafka's entity type for an IP address.
    pub const IP: &str = "ip";

    /// Returns the entity for an IP address in its canonical spelling, or with `None` the default
    /// for all addresses.
    pub fn from_address(address: Option<IpAddr>) -> Self {
        let name = address.map(|address| address.to_canonical().to_string());
        Self { ip: Some(name.as_deref().into()), ..Self::default() }
    }

    /// Returns the entity's components, each as Kafka's entity type and its name.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, &QuotaName)> {
        let components =
            [(Self::USER, &self.user), (Self::CLIENT_ID, &self.client_id), (Self::IP, &self.ip)];
        components.into_iter().filter_map(|(kind, name)| Some((kind, name.as_ref()?)))
    }

    /// Returns the names of the components that are not defaults.
    fn names(&self) -> impl Iterator<Item = &str> {
        self.parts().filter_map(|(_, name)| name.as_str())
    }

    /// Returns the total length of the entity's names.
    fn names_bytes(&self) -> usize {
        self.names().map(str::len).sum()
    }
}

impl fmt::Display for QuotaEntity {
    /// Formats the entity as in `user=billing, client-id=<default>`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ((kind, name), separator) in self.parts().zip(["", ", "]) {
            write!(f, "{separator}{kind}={}", name.as_str().unwrap_or("<default>"))?;
        }
        Ok(())
    }
}

impl QuotaChange {
    /// Validates the entity and the values of the change.
    ///
    /// # Errors
    /// `InvalidRequest` if the entity or a value can't be stored.
    pub fn check(&self) -> Result<(), Error> {
        let refuse = |message: String| Error::new(ErrorKind::InvalidRequest, message);

        if self.entity.parts().next().is_none() {
            return Err(refuse("name a user, a client id, both, or an address".into()));
        }
        if let Some(name) = &self.entity.ip {
            // One comparison refuses an invalid address, a non-canonical one, and any other
            // component.
            let address = name.as_str().and_then(|name| name.parse().ok());
            if self.entity != QuotaEntity::from_address(address) {
                return Err(refuse(
                    "the entity type ip takes an IP address, and no other type beside it".into(),
                ));
            }
        }

        let fits = |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len());
        if !self.entity.names().all(fits) {
            return Err(refuse(format!("a user or a client id has 1 to {NAME_BYTES_MAX} bytes")));
        }

        for (index, (kind, value)) in self.values.iter().enumerate() {
            if self.values[..index].iter().any(|(other, _)| other == kind) {
                return Err(refuse(format!("{} is named twice", kind.key())));
            }
            if value.is_some() && (*kind == QuotaKind::Connection) != self.entity.ip.is_some() {
                return Err(refuse(
                    "connection_creation_rate is only for addresses, and is their only quota"
                        .into(),
                ));
            }
            value.map_or(Ok(()), |v| kind.check_limit(v)).map_err(refuse)?;
        }

        Ok(())
    }
}

impl Quotas {
    /// Returns the quota of each kind that applies to a client, indexed by [`QuotaKind::number`].
    ///
    /// For each kind, the first entity that has it wins. The order is the user, the default user,
    /// no user; and within each of these the client id, the default client id, no client id.
    pub fn resolve(
        &self,
        user: &str,
        client_id: &str,
    ) -> [Option<ResolvedQuota>; QuotaKind::ALL.len()] {
        let order = |name: &str| [Some(Some(name).into()), Some(QuotaName::Default), None];

        let mut resolved = [None; QuotaKind::ALL.len()];
        let mut entity = QuotaEntity::default();
        for user in order(user) {
            entity.user = user;
            for client_id in order(client_id) {
                entity.client_id = client_id;
                for (kind, limit) in self.get(&entity).into_iter().flatten() {
                    resolved[usize::from(kind.number())].get_or_insert(ResolvedQuota {
                        limit: *limit,
                        is_per_user: entity.user.is_some(),
                        is_per_client_id: entity.client_id.is_some(),
                    });
                }
            }
        }

        resolved
    }

    /// Returns the connections per second that an address may open: its own quota, or else the
    /// default.
    pub fn connection_rate(&self, address: IpAddr) -> Option<f64> {
        let rate =
            |address| self.get(&QuotaEntity::from_address(address))?.get(&QuotaKind::Connection);
        rate(Some(address)).or_else(|| rate(None)).copied()
    }

    /// Returns the limits that are set for exactly this entity.
    pub fn get(&self, entity: &QuotaEntity) -> Option<&QuotaLimits> {
        self.by_entity.get(entity)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &QuotaLimits)> {
        self.by_entity.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.by_entity.is_empty()
    }

    /// Returns the approximate size of all quotas in a message.
    pub fn estimated_bytes(&self) -> usize {
        self.names_bytes + self.by_entity.len() * ENTITY_OVERHEAD_BYTES
    }

    /// Returns a number that increases with each change of the quotas, and is the same on all
    /// nodes.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Validates `change`, and returns the limits that its entity would have afterwards.
    pub(super) fn limits_after(&self, change: &QuotaChange) -> Result<QuotaLimits, Error> {
        change.check()?;

        let before = self.get(&change.entity);
        let mut limits = before.cloned().unwrap_or_default();
        for (kind, value) in &change.values {
            match value {
                Some(value) => limits.insert(*kind, *value),
                None => limits.remove(kind),
            };
        }

        let is_full = self.by_entity.len() >= ENTITIES_MAX
            || self.names_bytes + change.entity.names_bytes() > TOTAL_NAME_BYTES_MAX;
        if is_full && before.is_none() && !limits.is_empty() {
            let message = format!(
                "a cluster has quotas for at most {ENTITIES_MAX} users and client ids, with {} MiB of names: delete \
                 some, or set a default",
                TOTAL_NAME_BYTES_MAX >> 20
            );
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        }

        Ok(limits)
    }

    /// Replaces all limits of an entity. Empty `limits` remove the entity.
    pub(super) fn set(&mut self, entity: &QuotaEntity, limits: &QuotaLimits) {
        if self.by_entity.remove(entity).is_some() {
            self.names_bytes -= entity.names_bytes();
        }
        if !limits.is_empty() {
            self.by_entity.insert(entity.clone(), limits.clone());
            self.names_bytes += entity.names_bytes();
        }
    }
}
