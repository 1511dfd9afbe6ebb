//! The producer's connections, one per core that leads, and the partitions that wait for them.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::Pauses;
use tokio::time::Instant;

use super::open::Place;
use crate::Error;
use crate::backoff::pauses;
use crate::connection::Connection;
use crate::options::Options;
use crate::topics::Leader;

#[derive(Default)]
struct Road {
    connection: Option<Connection>,
    /// Which connection it is, of all that were made.
    serial: u64,
    opening: bool,
    /// Partitions that have something to send to this core.
    waiting: BTreeSet<Place>,
    /// After a failure: when to try again.
    pauses: Option<(Pauses, Instant)>,
    /// Why the last try to connect has failed.
    trouble: Option<Error>,
}

pub(super) struct Roads {
    options: Options,
    by_leader: BTreeMap<Leader, Road>,
    last_serial: u64,
}

impl Roads {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            options: options.clone(),
            by_leader: BTreeMap::new(),
            last_serial: 0,
        }
    }

    pub(super) fn trouble(&self, leader: Leader) -> Option<&Error> {
        self.by_leader.get(&leader)?.trouble.as_ref()
    }

    /// A core has just been named as a leader, so it may be tried at once.
    pub(super) fn end_pause(&mut self, leader: Leader) {
        if let Some(road) = self.by_leader.get_mut(&leader) {
            road.pauses = None;
        }
    }

    pub(super) fn connection(&self, leader: Leader) -> Option<&Connection> {
        let connection = self.by_leader.get(&leader)?.connection.as_ref();
        connection.filter(|connection| !connection.is_ended())
    }

    /// The connection's number, and what a payload may have; none without a connection.
    pub(super) fn open(&self, leader: Leader) -> Option<(u64, usize)> {
        let hello = self.connection(leader)?.hello();
        let bytes_max = usize::try_from(hello.payload_bytes_max).unwrap_or(usize::MAX);
        Some((self.by_leader.get(&leader)?.serial, bytes_max))
    }

    pub(super) fn wait(&mut self, leader: Leader, place: Place) {
        self.by_leader
            .entry(leader)
            .or_default()
            .waiting
            .insert(place);
    }

    /// Whether a connection is to be made now; then the caller makes one.
    pub(super) fn may_open(&mut self, leader: Leader, now: Instant) -> bool {
        let road = self.by_leader.entry(leader).or_default();
        let paused = road.pauses.as_ref().is_some_and(|(_, until)| *until > now);
        if road.opening || paused {
            return false;
        }
        road.opening = true;
        road.connection = None;
        true
    }

    /// Cores that somebody waits for, and whose pause is over.
    pub(super) fn wanted(&self, now: Instant) -> Vec<Leader> {
        let all = self.by_leader.iter();
        let wanted = all.filter(|(_, road)| {
            let paused = road.pauses.as_ref().is_some_and(|(_, until)| *until > now);
            !road.waiting.is_empty() && !road.opening && !paused
        });
        wanted.map(|(leader, _)| *leader).collect()
    }

    /// What came of opening. Those who waited look again where their partition is: after a failure
    /// it may be elsewhere.
    pub(super) fn opened(
        &mut self,
        leader: Leader,
        opened: Result<Connection, Error>,
        now: Instant,
    ) -> BTreeSet<Place> {
        let road = self.by_leader.entry(leader).or_default();
        road.opening = false;
        match opened {
            Ok(connection) => {
                self.last_serial += 1;
                road.serial = self.last_serial;
                road.connection = Some(connection);
                road.pauses = None;
                road.trouble = None;
            }
            Err(error) => {
                let fresh = || pauses(&self.options);
                let (mut drawn, _) = road.pauses.take().unwrap_or_else(|| (fresh(), now));
                let until = now + drawn.draw();
                road.pauses = Some((drawn, until));
                road.trouble = Some(error);
            }
        }
        std::mem::take(&mut road.waiting)
    }
}
