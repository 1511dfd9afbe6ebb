//! The quotas that are set for users, client ids and addresses, and which of them applies to a client (KIP-546).

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::fmt;

use crate::{Error, Kind};

/// A snapshot of the metadata is one entry of its log, so the number of entities and the sum of their names are bounded.
const ENTITIES_MAX: usize = 10_000;
const NAMES_BYTES_MAX: usize = 2 << 20;
const NAME_BYTES_MAX: usize = 2048;
/// From this feature level on, addresses have quotas.
const LEVEL_OF_ADDRESSES: u16 = 6;

/// What a quota limits, on each node. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum QuotaKind {
    /// Bytes per second that a client writes.
    Produce = 0,
    /// Bytes per second that a client reads.
    Fetch = 1,
    /// Per cent of one core's time.
    Request = 2,
    /// Partitions per second that a client creates or deletes.
    Mutation = 3,
    /// Connections per second that an address opens.
    Connection = 4,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum QuotaName {
    /// Each user or client id for which nothing is set.
    Default,
    Named(String),
}

/// Whom quotas are set for. A user, a client id, both, or only an address.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct QuotaEntity {
    pub user: Option<QuotaName>,
    pub client_id: Option<QuotaName>,
    pub ip: Option<QuotaName>,
}

/// The quotas of one entity. All are finite and above zero.
pub type QuotaLimits = BTreeMap<QuotaKind, f64>;

/// All of it happens, or nothing.
#[derive(Clone, PartialEq, Debug)]
pub struct QuotaChange {
    pub entity: QuotaEntity,
    /// None removes the quota.
    pub values: Vec<(QuotaKind, Option<f64>)>,
}

/// The quota that applies to a client, and with whom the client shares it.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Quota {
    pub limit: f64,
    /// Clients of other users have a quota of their own.
    pub is_per_user: bool,
    /// Clients with other client ids have a quota of their own.
    pub is_per_client_id: bool,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Quotas {
    /// No entity is without a quota.
    by_entity: BTreeMap<QuotaEntity, QuotaLimits>,
    names_bytes: usize,
    pub(super) revision: u64,
}

impl QuotaKind {
    /// By number.
    pub const ALL: [Self; 5] = [
        Self::Produce,
        Self::Fetch,
        Self::Request,
        Self::Mutation,
        Self::Connection,
    ];

    pub fn number(self) -> u8 {
        self as u8
    }

    /// Kafka's name.
    pub fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
            Self::Connection => "connection_creation_rate",
        }
    }

    pub fn of_key(key: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.key() == key)
    }

    fn check(self, value: f64) -> Result<(), String> {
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
    /// None for the default.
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
    /// Kafka's names of the types.
    pub const USER: &str = "user";
    pub const CLIENT_ID: &str = "client-id";
    pub const IP: &str = "ip";

    /// Each address has one spelling.
    pub fn of_address(address: Option<IpAddr>) -> Self {
        let name = address.map(|address| address.to_canonical().to_string());
        Self {
            ip: Some(name.as_deref().into()),
            ..Self::default()
        }
    }

    /// The types that it has, with their names.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, &QuotaName)> {
        let all = [
            (Self::USER, &self.user),
            (Self::CLIENT_ID, &self.client_id),
            (Self::IP, &self.ip),
        ];
        all.into_iter()
            .filter_map(|(kind, name)| Some((kind, name.as_ref()?)))
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.parts().filter_map(|(_, name)| name.as_str())
    }

    fn names_bytes(&self) -> usize {
        self.names().map(str::len).sum()
    }
}

impl fmt::Display for QuotaEntity {
    /// As in `user=billing, client-id=<default>`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ((kind, name), before) in self.parts().zip(["", ", "]) {
            write!(f, "{before}{kind}={}", name.as_str().unwrap_or("<default>"))?;
        }
        Ok(())
    }
}

impl QuotaChange {
    /// # Errors
    /// `LevelTooLow` if a node of a cluster with this feature level may not know the entity or a kind.
    pub fn check_level(&self, level: u16) -> Result<(), Error> {
        let is_new = self.entity.ip.is_some()
            || self
                .values
                .iter()
                .any(|(kind, _)| *kind == QuotaKind::Connection);
        if !is_new || level >= LEVEL_OF_ADDRESSES {
            return Ok(());
        }
        let why = format!(
            "quotas for addresses need feature level {LEVEL_OF_ADDRESSES}: start this version of corelog on all \
             nodes, then run `corelog cluster upgrade finalize`"
        );
        Err(Error::new(Kind::LevelTooLow, why))
    }

    /// # Errors
    /// `InvalidRequest` if the entity or a value can't be stored.
    pub fn check(&self) -> Result<(), Error> {
        let refuse = |why: String| Error::new(Kind::InvalidRequest, why);
        if self.entity.parts().next().is_none() {
            return Err(refuse(
                "name a user, a client id, both, or an address".into(),
            ));
        }
        if let Some(name) = &self.entity.ip {
            let address = name.as_str().and_then(|name| name.parse().ok());
            if self.entity != QuotaEntity::of_address(address) {
                return Err(refuse(
                    "the entity type ip takes an IP address, and no other type beside it".into(),
                ));
            }
        }
        let fits = |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len());
        if !self.entity.names().all(fits) {
            return Err(refuse(format!(
                "a user or a client id has 1 to {NAME_BYTES_MAX} bytes"
            )));
        }
        for (at, (kind, value)) in self.values.iter().enumerate() {
            if self.values[..at].iter().any(|(other, _)| other == kind) {
                return Err(refuse(format!("{} is named twice", kind.key())));
            }
            if value.is_some() && (*kind == QuotaKind::Connection) != self.entity.ip.is_some() {
                return Err(refuse(
                    "connection_creation_rate is only for addresses, and is their only quota"
                        .into(),
                ));
            }
            value.map_or(Ok(()), |v| kind.check(v)).map_err(refuse)?;
        }
        Ok(())
    }
}

impl Quotas {
    /// The quota of each kind, by number. For each kind the first entity counts that has it: the user, then the default
    /// user, then no user; and within each of these the client id, then the default client id, then no client id.
    pub fn resolve(&self, user: &str, client_id: &str) -> [Option<Quota>; QuotaKind::ALL.len()] {
        let order = |name: &str| [Some(Some(name).into()), Some(QuotaName::Default), None];
        let mut found = [None; QuotaKind::ALL.len()];
        let mut entity = QuotaEntity::default();
        for user in order(user) {
            entity.user = user;
            for client_id in order(client_id) {
                entity.client_id = client_id;
                for (kind, limit) in self.of(&entity).into_iter().flatten() {
                    found[usize::from(kind.number())].get_or_insert(Quota {
                        limit: *limit,
                        is_per_user: entity.user.is_some(),
                        is_per_client_id: entity.client_id.is_some(),
                    });
                }
            }
        }
        found
    }

    /// Connections per second that an address may open: its own quota, or else the default.
    pub fn connection_rate(&self, address: IpAddr) -> Option<f64> {
        let rate = |address| {
            self.of(&QuotaEntity::of_address(address))?
                .get(&QuotaKind::Connection)
        };
        rate(Some(address)).or_else(|| rate(None)).copied()
    }

    pub fn of(&self, entity: &QuotaEntity) -> Option<&QuotaLimits> {
        self.by_entity.get(entity)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &QuotaLimits)> {
        self.by_entity.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.by_entity.is_empty()
    }

    /// About what all quotas take in a message.
    pub fn bytes(&self) -> usize {
        self.names_bytes + self.by_entity.len() * 160
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The entity's quotas after a change.
    pub(super) fn changed(&self, change: &QuotaChange) -> Result<QuotaLimits, Error> {
        change.check()?;
        let before = self.of(&change.entity);
        let mut limits = before.cloned().unwrap_or_default();
        for (kind, value) in &change.values {
            match value {
                Some(value) => limits.insert(*kind, *value),
                None => limits.remove(kind),
            };
        }
        let is_full = self.by_entity.len() >= ENTITIES_MAX
            || self.names_bytes + change.entity.names_bytes() > NAMES_BYTES_MAX;
        if is_full && before.is_none() && !limits.is_empty() {
            let why = format!(
                "a cluster has quotas for at most {ENTITIES_MAX} users and client ids, with {} MiB of names: delete \
                 some, or set a default",
                NAMES_BYTES_MAX >> 20
            );
            return Err(Error::new(Kind::PolicyViolation, why));
        }
        Ok(limits)
    }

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
