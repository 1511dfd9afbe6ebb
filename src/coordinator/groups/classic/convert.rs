//! The classic side of a group's migration to and from the consumer protocol (KIP-848).

use std::ops::RangeInclusive;

use bytes::Bytes;
use corelog_base::{ColdSort, Monotonic, TimestampMs};

use super::{Classic, Member, State};
use crate::groups::cx::Cx;
use crate::groups::{Client, Join};
use crate::{Error, Result};

/// The state of a classic consumer that is carried over when its group changes protocol.
pub(in super::super) struct Part/*>MigratingMember*/ {
    pub(in super::super) id: String,
    /// The `group.instance.id` of a static member.
    pub(in super::super) instance/*>instance_id*/: Option<String>,
    pub(in super::super) client: Client,
    pub(in super::super) session_ms/*>session_timeout_ms*/: i32,
    pub(in super::super) rebalance_ms/*>rebalance_timeout_ms*/: i32,
    /// The name and metadata of each supported protocol, with the group's selected one first.
    pub(in super::super) protocols: Vec<(String, Bytes)>,
    /// The member's assignment, as the group's leader encoded it.
    pub(in super::super) assignment: Bytes,
}

impl Part {
    /// Creates a member without an assignment from its JoinGroup request.
    pub(in super::super) fn of_join/*>from_join*/(id: &str, join: &Join) -> Part {
        Part {
            id: id.to_owned(),
            instance: join.instance.clone(),
            client: join.client.clone(),
            session_ms: join.session_ms,
            rebalance_ms: join.rebalance_ms,
            protocols: join.protocols.clone(),
            assignment: Bytes::new(),
        }
    }
}

impl Classic {
    pub(in super::super) fn generation(&self) -> i32 {
        self.generation
    }

    /// Returns all members, for a migration to the consumer protocol.
    pub(in super::super) fn parts/*>export_members*/(&self) -> Vec<Part> {
        let selected = self.protocol.as_deref();
        let members = self.members.iter();
        members
            .map(|(id, member)| {
                let mut protocols = member.protocols.clone();
                // The sort is stable, so the other protocols keep their order of preference.
                protocols.cold_sort_by_key(|(name, _)| Some(name.as_str()) != selected);
                Part {
                    id: id.clone(),
                    instance: member.instance.clone(),
                    client: member.client.clone(),
                    session_ms: member.session_ms,
                    rebalance_ms: member.rebalance_ms,
                    protocols,
                    assignment: member.assignment.clone(),
                }
            })
            .collect()
    }

    /// Responds to all waiting JoinGroup and SyncGroup requests with `RebalanceInProgress`, so that
    /// their members rejoin the migrated group.
    pub(in super::super) fn dissolve/*>fail_pending_requests*/(&mut self, cx: &mut Cx<'_>) {
        for member in self.members.values_mut() {
            let waiting = [member.joining.take(), member.syncing.take()];
            for token in waiting.into_iter().flatten() {
                cx.reply(token, Err(Error::RebalanceInProgress));
            }
        }
    }

    /// Creates an empty group that continues from the last epoch of an empty consumer or Streams
    /// group.
    pub(in super::super) fn of_nobody/*>new_empty_at_generation*/(id: &str, generation: i32, empty_since: TimestampMs) -> Classic {
        let mut group = Classic::new(id, empty_since);
        group.generation = generation;
        group.oldest = generation;
        group.protocol_type = super::group::CONSUMER.to_owned();
        group
    }

    /// Creates a group from the classic members that remain of a consumer group. They may be in any
    /// of `generations`.
    ///
    /// The group has no leader, so [`Classic::resume`] starts a rebalance.
    pub(in super::super) fn of_parts/*>from_migrating_members*/(
        id: &str,
        generations: RangeInclusive<i32>,
        members: Vec<Part>,
        cx: &Cx<'_>,
    ) -> Classic {
        let mut group = Classic::new(id, cx.wall());
        group.oldest = *generations.start();
        group.generation = *generations.end();
        group.protocol_type = super::group::CONSUMER.to_owned();
        for migrating in members {
            if let Some(instance) = &migrating.instance {
                group.statics.insert(instance.clone(), migrating.id.clone());
            }
            let member = Member {
                instance: migrating.instance,
                client: migrating.client,
                session_ms: migrating.session_ms,
                rebalance_ms: migrating.rebalance_ms,
                protocols: migrating.protocols,
                assignment: migrating.assignment,
                joining: None,
                syncing: None,
                is_new: false,
                synced: true,
                deadline: Monotonic(0),
            };
            group.members.insert(migrating.id, member);
        }
        group.protocol = group.choose();
        group.go(State::Stable, cx);
        group
    }

    /// Checks that the group can migrate to the consumer protocol: it has the protocol type
    /// `consumer`, and capacity for one more member.
    pub(in super::super) fn check_convertible(&self, members_max: u32) -> Result<()> {
        let has_capacity = u32::try_from(self.members.len()).is_ok_and(|count| count < members_max);
        if !self.is_consumers() {
            return Err(Error::GroupNotFound);
        }
        if !has_capacity {
            return Err(Error::GroupFull);
        }
        Ok(())
    }
}
