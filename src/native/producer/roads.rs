//! A producer's connections, one per leading core, and the partitions that wait for them.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::Pauses;
use tokio::time::Instant;

use super::open::Place;
use crate::Error;
use crate::backoff::pauses;
use crate::connection::Connection;
use crate::options::Options;
use crate::topics::Leader;

/// A producer's connection to one core, with the state of reconnecting.
#[derive(Default)]
struct Road/*>LeaderConnection*/ {
    connection: Option<Connection>,
    /// The id of the current connection, unique within the producer.
    serial/*>connection_id*/: u64,
    opening/*>is_connecting*/: bool,
    /// The partitions that have batches for this core, and wait for the connection.
    waiting: BTreeSet<Place>,
    /// The back-off after a failure, and the time of the next attempt.
    pauses/*>backoff*/: Option<(Pauses, Instant)>,
    /// The error of the last attempt to connect, if it failed.
    trouble/*>last_error*/: Option<Error>,
}

/// A producer's connections, one per core that leads one of its partitions.
pub(super) struct Roads/*>LeaderConnections*/ {
    options: Options,
    by_leader: BTreeMap<Leader, Road>,
    last_serial/*>last_connection_id*/: u64,
}

impl Roads {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            options: options.clone(),
            by_leader: BTreeMap::new(),
            last_serial: 0,
        }
    }

    /// Returns the error of the last attempt to connect to `leader`, if it failed.
    pub(super) fn trouble/*>last_error*/(&self, leader: Leader) -> Option<&Error> {
        self.by_leader.get(&leader)?.trouble.as_ref()
    }

    /// Allows an immediate attempt to connect, because the core has just been named as a leader.
    pub(super) fn end_pause/*>reset_backoff*/(&mut self, leader: Leader) {
        if let Some(entry) = self.by_leader.get_mut(&leader) {
            entry.pauses = None;
        }
    }

    /// Returns the connection to `leader`, if it is open.
    pub(super) fn connection(&self, leader: Leader) -> Option<&Connection> {
        let connection = self.by_leader.get(&leader)?.connection.as_ref();
        connection.filter(|connection| !connection.is_ended())
    }

    /// Returns the id and the payload limit in bytes of the connection to `leader`, if it is open.
    pub(super) fn open/*>id_and_payload_limit*/(&self, leader: Leader) -> Option<(u64, usize)> {
        let hello = self.connection(leader)?.hello();
        let bytes_max = usize::try_from(hello.payload_bytes_max).unwrap_or(usize::MAX);
        Some((self.by_leader.get(&leader)?.serial, bytes_max))
    }

    /// Records that a partition waits for the connection to `leader`.
    pub(super) fn wait/*>add_waiter*/(&mut self, leader: Leader, key: Place) {
        self.by_leader
            .entry(leader)
            .or_default()
            .waiting
            .insert(key);
    }

    /// Returns true, unless an attempt to connect is running or a back-off applies. The caller must
    /// then connect.
    pub(super) fn may_open/*>try_begin_connect*/(&mut self, leader: Leader, now: Instant) -> bool {
        let entry = self.by_leader.entry(leader).or_default();
        let paused = entry.pauses.as_ref().is_some_and(|(_, until)| *until > now);
        if entry.opening || paused {
            return false;
        }
        entry.opening = true;
        entry.connection = None;
        true
    }

    /// Returns the cores for which partitions wait, and to which the next attempt to connect is
    /// due.
    pub(super) fn wanted/*>due_for_connect*/(&self, now: Instant) -> Vec<Leader> {
        let entries = self.by_leader.iter();
        let due = entries.filter(|(_, entry)| {
            let paused = entry.pauses.as_ref().is_some_and(|(_, until)| *until > now);
            !entry.waiting.is_empty() && !entry.opening && !paused
        });
        due.map(|(leader, _)| *leader).collect()
    }

    /// Records the result of an attempt to connect, and returns the partitions that waited. They
    /// must check their routes again, because the leader may have changed.
    pub(super) fn opened/*>finish_connect*/(
        &mut self,
        leader: Leader,
        result: Result<Connection, Error>,
        now: Instant,
    ) -> BTreeSet<Place> {
        let entry = self.by_leader.entry(leader).or_default();
        entry.opening = false;
        match result {
            Ok(connection) => {
                self.last_serial += 1;
                entry.serial = self.last_serial;
                entry.connection = Some(connection);
                entry.pauses = None;
                entry.trouble = None;
            }
            Err(error) => {
                let new_pauses = || pauses(&self.options);
                let (mut backoff, _) = entry.pauses.take().unwrap_or_else(|| (new_pauses(), now));
                let until = now + backoff.draw();
                entry.pauses = Some((backoff, until));
                entry.trouble = Some(error);
            }
        }
        std::mem::take(&mut entry.waiting)
    }
}
