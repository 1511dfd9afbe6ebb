//! What the metadata holds for the schema registry: the nodes that run it, and a guard for its ids.
//! Both are security entries.
//!
//! Records carry the id of their schema, so an id must never be given twice. The topic `_schemas`
//! knows the highest id, but it can lose records. So ids are reserved here before they are given,
//! and each event that may lose records changes the guard in the same entry of the metadata log.
//!
//! | event | new ids |
//! |---|---|
//! | the partition is recovered, or loses its start | above all reserved ones |
//! | it is recovered while no node runs the registry, so that another may have written | refused |
//! | the topic is deleted, fails over or is unfenced; the metadata is recovered | refused |
//! | an operator sets `registry.id.floor` | above that, and above all reserved ones |
//!
//! A restore takes the guard back with the topic, and records may arrive with the ids of another
//! registry. No node knows those ids, so [`SchemaIdGuard::skip_ids`] makes them unlikely.

use corelog_base::{NodeId, Offset, TimestampMs, TopicId};

use super::{MetadataImage, TopicImage};
use crate::config::REGISTRY_VERSION_ACL;
use crate::policy::{PolicyChange, PolicyRequest, SecurityEntry};
use crate::record::{ConfigScope, MetadataRecord};
use crate::topic_names::SCHEMAS_TOPIC;
use crate::{AclOperation, Error, ErrorKind};

/// The key of the [`SchemaIdGuard`].
const GUARD_KEY: &str = "registry.ids";
/// The prefix of the entry that exists while a node runs the registry. The node's id follows it.
const NODE_KEY_PREFIX: &str = "registry.node/";

/// The number of ids that are reserved at a time.
const RESERVED_ID_COUNT: i32 = 1000;
/// The time at which the clock yields the id 0: 2020-01-01T00:00:00Z.
const CLOCK_START: TimestampMs = TimestampMs(1_577_836_800_000);
/// The time that one id stands for.
const MS_PER_ID: i64 = 4000;
/// The highest id that a clock can yield, in the year 2088. Three quarters of the ids remain.
const CLOCK_ID_MAX: i32 = 1 << 29;
/// The most ids that one skip takes to follow the clock, which may be wrong.
const CLOCK_STEP_MAX: i32 = 1 << 26;
/// The random step is below the remaining ids divided by this number. So it is below about a
/// million at first, and no number of skips uses the ids up.
const RANDOM_STEP_DIVISOR: u64 = 2048;

/// The limits on new schema ids that hold whatever `_schemas` has lost.
///
/// It is stored as its fields in this order, little-endian, in 37 bytes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SchemaIdGuard {
    /// A counter of the events after which the registry must read its topic again.
    pub generation: u32,
    /// New ids are above this one.
    pub floor: i32,
    /// No id above this one was ever given or seen.
    pub reserved: i32,
    /// Whether ids above `reserved` may have been given and lost. New ids are then refused.
    pub needs_floor: bool,
    /// The topic and its log start when the ids were reserved.
    pub log: ([u8; 16], i64),
}

impl SchemaIdGuard {
    /// Returns the guard for the log of `topic` that starts at `start`. If that is another log than
    /// before, the reserved ids may be missing from it.
    #[must_use]
    pub fn for_log(self, topic: TopicId, start: Offset) -> Self {
        // A node that has loaded the log earlier knows an earlier start.
        if topic.0 == self.log.0 && start.0 <= self.log.1 {
            return self;
        }
        Self { log: (topic.0, start.0), floor: self.floor.max(self.reserved), ..self }
    }

    /// Returns the id after which a registry continues if ids above `highest` may be in use
    /// without its knowledge. It is a bounded step towards the clock, and then a random step.
    pub fn skip_ids(self, highest: i32, now: TimestampMs, random: u64) -> i32 {
        let known = highest.max(self.floor).max(0);
        let elapsed_ids = now.0.saturating_sub(CLOCK_START.0).max(0) / MS_PER_ID;
        let by_clock = i32::try_from(elapsed_ids).unwrap_or(i32::MAX).min(CLOCK_ID_MAX);
        let start = by_clock.clamp(known, known.saturating_add(CLOCK_STEP_MAX));

        let step_end = u64::from(start.abs_diff(i32::MAX)) / RANDOM_STEP_DIVISOR;
        let step = random.checked_rem(step_end).unwrap_or(0);
        start + i32::try_from(step).expect("the step is a part of the remaining ids")
    }

    /// Returns the first id above `highest` and the floor, or `None` if all are used up.
    pub fn id_after(self, highest: i32) -> Option<i32> {
        highest.max(self.floor).checked_add(1)
    }

    /// Returns the guard after an event that may have lost records of `_schemas`.
    fn after_loss(self) -> Self {
        Self {
            generation: self.generation.wrapping_add(1),
            floor: self.floor.max(self.reserved),
            log: (self.log.0, 0),
            ..self
        }
    }

    fn encode(self) -> Vec<u8> {
        [
            &self.generation.to_le_bytes()[..],
            &self.floor.to_le_bytes(),
            &self.reserved.to_le_bytes(),
            &[u8::from(self.needs_floor)],
            &self.log.0,
            &self.log.1.to_le_bytes(),
        ]
        .concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (generation, rest) = bytes.split_first_chunk()?;
        let (floor, rest) = rest.split_first_chunk()?;
        let (reserved, rest) = rest.split_first_chunk()?;
        let (needs_floor, rest) = rest.split_first()?;
        let (topic, rest) = rest.split_first_chunk()?;

        Some(Self {
            generation: u32::from_le_bytes(*generation),
            floor: i32::from_le_bytes(*floor),
            reserved: i32::from_le_bytes(*reserved),
            needs_floor: *needs_floor != 0,
            log: (*topic, i64::from_le_bytes(*rest.first_chunk()?)),
        })
    }

    fn to_change(self) -> PolicyChange {
        PolicyChange::Entry(SecurityEntry { key: GUARD_KEY.into(), value: Some(self.encode()) })
    }
}

impl MetadataImage {
    /// Returns the guard for schema ids. An unreadable one refuses new ids.
    pub fn schema_id_guard(&self) -> SchemaIdGuard {
        let Some(stored) = self.security_entries().get(GUARD_KEY) else {
            return SchemaIdGuard::default();
        };
        SchemaIdGuard::decode(stored)
            .unwrap_or(SchemaIdGuard { needs_floor: true, ..SchemaIdGuard::default() })
    }

    /// Returns a counter of the events that may have given the offsets of `topic` other records,
    /// such as a recovery. They are counted only for `_schemas`.
    pub fn log_generation(&self, topic: &TopicImage) -> u32 {
        if topic.name == SCHEMAS_TOPIC { self.schema_id_guard().generation } else { 0 }
    }

    /// Returns the operation on a subject's topic that a new version of the subject needs.
    pub fn new_version_operation(&self) -> AclOperation {
        match self.broker_defaults().get(REGISTRY_VERSION_ACL).map(String::as_str) {
            Some("alter") => AclOperation::Alter,
            _ => AclOperation::Write,
        }
    }

    /// Returns the request that stores `guard`, on condition that this image has the current one.
    pub fn schema_id_guard_request(&self, guard: SchemaIdGuard) -> PolicyRequest {
        let expected = self.security_entries().get(GUARD_KEY).map(<[u8]>::to_vec);
        PolicyRequest::set_entry(GUARD_KEY, expected, Some(guard.encode()))
    }

    /// Returns the request that makes the metadata hold `guard` and cover `id`, unless it does
    /// already.
    pub fn schema_id_reservation(
        &self,
        mut guard: SchemaIdGuard,
        id: i32,
    ) -> Option<PolicyRequest> {
        if id > guard.reserved {
            guard.reserved = id.saturating_add(RESERVED_ID_COUNT - 1);
        }
        (guard != self.schema_id_guard()).then(|| self.schema_id_guard_request(guard))
    }

    /// Returns whether `node` has reported that it runs the registry.
    pub fn runs_registry(&self, node: NodeId) -> bool {
        self.security_entries().get(&node_key(node)).is_some()
    }

    /// Returns the request with which `node` reports that it runs the registry.
    pub fn registry_start_request(node: NodeId) -> PolicyRequest {
        PolicyRequest::set_entry(&node_key(node), None, Some(Vec::new()))
    }

    /// Returns the request with which `node` reports that it no longer runs the registry.
    pub fn registry_end_request(node: NodeId) -> PolicyRequest {
        PolicyRequest::set_entry(&node_key(node), Some(Vec::new()), None)
    }

    /// Returns whether `topic` belongs to the registry, so that clients must not write to it, trim
    /// it, add partitions or delete it. A mirror has its own rules.
    #[inline]
    pub fn is_owned_by_registry(&self, topic: &TopicImage) -> bool {
        topic.name == SCHEMAS_TOPIC && self.has_registry() && !topic.is_mirror()
    }

    /// Checks that `records` give the registry's topic no setting with which it could lose schemas.
    pub(crate) fn check_schemas_stay_safe(&self, records: &[MetadataRecord]) -> Result<(), Error> {
        let Some(topic) = self.topic_named(SCHEMAS_TOPIC).filter(|t| self.is_owned_by_registry(t))
        else {
            return Ok(());
        };

        for record in records {
            let MetadataRecord::ConfigsChanged(changed) = record else { continue };
            for (name, safe) in [("cleanup.policy", "compact"), ("durability", "disk")] {
                let is_unsafe =
                    changed.changes.get(name).is_some_and(|new| new.as_deref() != Some(safe));
                if is_unsafe && changed.scope == ConfigScope::Topic(topic.id) {
                    let message = format!("the schema registry's topic needs {name}={safe}");
                    return Err(Error::new(ErrorKind::PolicyViolation, message));
                }
            }
        }
        Ok(())
    }

    /// Returns whether any node has reported that it runs the registry.
    pub fn has_registry(&self) -> bool {
        self.nodes().any(|node| self.runs_registry(node.id))
    }

    /// Returns the record that must accompany the recovery of a partition of `topic`.
    pub(crate) fn guard_ids_after_recovery(&self, topic: &TopicImage) -> Option<MetadataRecord> {
        let mut guard = self.schema_id_guard().after_loss();
        // A mirror gets the lost records from its source again.
        guard.needs_floor |= !topic.is_mirror() && !self.has_registry();
        self.guard_record(topic, guard)
    }

    /// Returns the record that must accompany the deletion, failover or unfencing of `topic`.
    /// Another registry may have given ids that this one has never read.
    pub(crate) fn guard_ids_after_unknown_loss(
        &self,
        topic: &TopicImage,
    ) -> Option<MetadataRecord> {
        let guard = SchemaIdGuard { needs_floor: true, ..self.schema_id_guard().after_loss() };
        self.guard_record(topic, guard)
    }

    /// Returns the record for an operator's word that no id above `floor` is in use.
    pub(crate) fn guard_ids_above(&self, floor: i32) -> MetadataRecord {
        let mut guard = self.schema_id_guard().after_loss();
        guard.floor = guard.floor.max(floor);
        guard.needs_floor = false;
        MetadataRecord::Policy(guard.to_change())
    }

    /// Returns the change for metadata that was recovered from one node. That node may have missed
    /// reservations.
    pub(super) fn guard_ids_after_lost_metadata(&self) -> Option<PolicyChange> {
        let may_have_ids = self.has_registry()
            || self.topic_named(SCHEMAS_TOPIC).is_some()
            || self.security_entries().get(GUARD_KEY).is_some();
        let guard = SchemaIdGuard { needs_floor: true, ..self.schema_id_guard().after_loss() };
        may_have_ids.then(|| guard.to_change())
    }

    fn guard_record(&self, topic: &TopicImage, guard: SchemaIdGuard) -> Option<MetadataRecord> {
        let applies = topic.name == SCHEMAS_TOPIC && !self.is_forming();
        applies.then(|| MetadataRecord::Policy(guard.to_change()))
    }
}

fn node_key(node: NodeId) -> String {
    format!("{NODE_KEY_PREFIX}{}", node.0)
}

#[cfg(test)]
#[path = "registry_test.rs"]
mod tests;
