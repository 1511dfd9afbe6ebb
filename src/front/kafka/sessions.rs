//! Incremental fetch sessions (KIP-227).
//!
//! A consumer lists its partitions once. Later requests and responses contain only what has
//! changed. Each core has its own cache. A session from another core gets
//! FETCH_SESSION_ID_NOT_FOUND, and the client then opens a new one.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{
    CollectTree, LeaderEpoch, Monotonic, Offset, PartitionIndex, Principal, TopicId,
};

/// The maximum number of fetch sessions per core, like Kafka's
/// `max.incremental.fetch.session.cache.slots`.
const SESSIONS_MAX: usize = 1000;
/// The idle time after which a session may be evicted to make space for another.
const UNUSED_MIN/*>EVICTION_IDLE_MIN*/: Duration = Duration::from_secs(120);
/// The idle time after which a session expires. It is twice the longest wait of a fetch.
const UNUSED_MAX/*>SESSION_IDLE_MAX*/: Duration = Duration::from_secs(600);
/// The minimum time between two scans for expired sessions.
const SWEEP_EVERY/*>SWEEP_INTERVAL*/: Duration = Duration::from_secs(10);
/// The length of the longest valid topic name.
const NAME_BYTES_MAX/*>TOPIC_NAME_BYTES_MAX*/: usize = 249;
/// The session epoch with which a request opens a new session.
const INITIAL_EPOCH: i32 = 0;
/// Keeps the 31 bits of a random number that fit in a positive session id.
const SESSION_ID_MASK: u64 = 0x7fff_ffff;
/// The maximum number of partitions in all sessions of a core. Each takes about 150 bytes.
const PARTITIONS_MAX: usize = 100_000;

/// A topic as a Fetch request identifies it: by name, or by id from version 13 on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum TopicRef/*>SessionTopic*/ {
    Id(TopicId),
    Name(Rc<str>),
}

/// Identifies a partition within a fetch session.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Key/*>SessionPartitionKey*/ {
    pub(super) topic: TopicRef,
    pub(super) partition: PartitionIndex,
}

/// The offset and limits with which a consumer fetches one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Wanted/*>PartitionFetchParams*/ {
    pub(super) offset: Offset,
    /// The current leader epoch as the consumer knows it, if it has sent one.
    pub(super) leader_epoch: Option<LeaderEpoch>,
    pub(super) bytes_max: u32,
}

/// The offsets that a response has reported for a partition. If they change, the next incremental
/// response must include the partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Told/*>ReportedOffsets*/ {
    pub(super) high_watermark: Offset,
    pub(super) log_start: Offset,
}

/// The fields of a Fetch request that open, update or close its session.
pub(super) struct Asked/*>FetchSessionRequest*/ {
    /// The client's principal, or `None` if ACLs are not enforced. Other principals can neither use
    /// nor close its session, because a session contains topic names.
    pub(super) owner: Option<Principal>,
    pub(super) id/*>session_id*/: i32,
    /// The request's number in its session. 0 opens a session, and a negative epoch fetches without
    /// one.
    pub(super) epoch/*>session_epoch*/: i32,
    /// The added and changed partitions, or all partitions in a full request.
    pub(super) wanted/*>partitions*/: Vec<(Key, Wanted)>,
    /// The partitions to remove from the session.
    pub(super) forgotten: Vec<Key>,
}

/// Whether a Fetch response belongs to a session, and whether it is full or incremental.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Membership/*>SessionMode*/ {
    /// A full response with session id 0.
    None/*>Sessionless*/,
    /// A full response that opens this session.
    New { id: i32 },
    /// A response with only the partitions of this session that have changed.
    Incremental { id: i32 },
}

impl Membership {
    /// Returns the session id for the response, which is 0 without a session.
    pub(super) fn id/*>session_id*/(self) -> i32 {
        match self {
            Membership::None => 0,
            Membership::New { id } | Membership::Incremental { id } => id,
        }
    }
}

/// The reason why an incremental Fetch can't use its session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SessionError/*>FetchSessionError*/ {
    /// This core has no session with that id and principal.
    NotFound,
    /// The request's epoch is not the session's next one.
    WrongEpoch,
    /// The request uses topic ids in a session that uses names, or the reverse.
    TopicIds/*>TopicIdMismatch*/,
}

/// The partitions to read for a Fetch request, after the request has been applied to its session.
#[derive(Debug)]
pub(super) struct Plan/*>FetchSessionPlan*/ {
    pub(super) membership/*>mode*/: Membership,
    /// The partitions in the order in which they are read.
    pub(super) parts/*>partitions*/: Vec<(Key, Wanted)>,
    /// Whether the request has added partitions to a session.
    has_added/*>has_added_partitions*/: bool,
}

/// The state that a fetch session keeps for one partition between requests.
struct Cached/*>CachedPartition*/ {
    wanted/*>params*/: Wanted,
    /// The offsets in the last response. `None` before the first response and after an error.
    told/*>reported*/: Option<Told>,
}

/// The cached partitions of one consumer that fetches incrementally.
struct Session/*>FetchSession*/ {
    /// The principal that opened the session, or `None` if ACLs are not enforced.
    owner: Option<Principal>,
    /// The epoch that the next request must have; 1 or above.
    epoch/*>next_epoch*/: i32,
    partitions: BTreeMap<Key, Cached>,
    used/*>last_used*/: Monotonic,
    /// The partition after the last one that returned records. The next read starts there, so that
    /// one busy partition does not fill every response.
    first/*>first_to_read*/: Option<Key>,
}

/// An amount of space in the session cache, as numbers of sessions and partitions.
#[derive(Clone, Copy, Default)]
struct Size/*>CacheUsage*/ {
    sessions/*>session_count*/: usize,
    partitions/*>partition_count*/: usize,
}

/// The fetch sessions of one listener on one core.
#[derive(Default)]
pub(super) struct Sessions/*>FetchSessionCache*/ {
    /// The sessions by their ids.
    sessions: BTreeMap<i32, Session>,
    /// The total number of partitions in all sessions.
    partitions/*>partition_count*/: usize,
    /// The earliest time of the next scan for expired sessions.
    next_sweep: Monotonic,
}

impl Sessions {
    /// Opens, updates or closes the session of a request, and returns the partitions to read. The
    /// id of a new session is derived from `random`.
    pub(super) fn plan/*>plan_fetch*/(
        &mut self,
        request: Asked,
        now: Monotonic,
        random: u64,
    ) -> Result<Plan, SessionError> {
        if now >= self.next_sweep {
            self.next_sweep = now + SWEEP_EVERY;
            self.expire(now);
        }
        if request.epoch > INITIAL_EPOCH {
            return self.incremental(request, now);
        }
        // A full request closes the session that it names.
        let existing = self.sessions.get(&request.id);
        if existing.is_some_and(|session| session.owner == request.owner) {
            self.remove(request.id);
        }
        let id = match request.epoch {
            INITIAL_EPOCH => self.create(&request, now, random),
            _ => None,
        };
        Ok(Plan {
            membership: id.map_or(Membership::None, |id| Membership::New { id }),
            parts: request.wanted,
            has_added: id.is_some(),
        })
    }

    /// Closes the session if the request has added partitions to it, and any partition is refused
    /// or can't exist. Without a session the client lists all partitions again, so it keeps
    /// receiving the error.
    pub(super) fn forget_refused/*>close_if_refused*/(
        &mut self,
        plan: &mut Plan,
        is_any_refused: impl FnOnce() -> bool,
    ) {
        let is_too_long = |(key, _): &(Key, Wanted)| matches!(&key.topic, TopicRef::Name(name) if name.len() > NAME_BYTES_MAX);
        if plan.has_added && (is_any_refused() || plan.parts.iter().any(is_too_long)) {
            self.remove(plan.membership.id());
            plan.membership = Membership::None;
        }
    }

    /// Opens a session with the request's partitions, and returns its id. Returns `None` if there
    /// are no partitions, the id is 0 or in use, or the cache is full.
    fn create(&mut self, request: &Asked, now: Monotonic, random: u64) -> Option<i32> {
        let requested = &request.wanted;
        let id = i32::try_from(random & SESSION_ID_MASK)
            .ok()
            .filter(|id| *id > 0)?;
        let additional = Size {
            sessions: 1,
            partitions: requested.len(),
        };
        if requested.is_empty()
            || self.sessions.contains_key(&id)
            || !self.make_room(&request.owner, additional, now)
        {
            return None;
        }
        let cached = |params| Cached { wanted: params, told: None };
        let partitions: BTreeMap<Key, Cached> = requested
            .iter()
            .map(|(key, params)| (key.clone(), cached(*params)))
            .collect_tree();
        self.partitions += partitions.len();
        let session = Session {
            owner: request.owner.clone(),
            epoch: 1,
            partitions,
            used: now,
            first: None,
        };
        self.sessions.insert(id, session);
        Some(id)
    }

    /// Evicts idle sessions, least recently used first, until `additional` fits in the cache.
    /// Returns whether it fits.
    fn make_room/*>evict_until_fits*/(&mut self, owner: &Option<Principal>, additional: Size, now: Monotonic) -> bool {
        while !self.fits(owner, additional) {
            let least_recent = self.sessions.iter().min_by_key(|(_, session)| session.used);
            match least_recent {
                Some((id, session)) if now.since(session.used) >= UNUSED_MIN => self.remove(*id),
                _ => return false,
            }
        }
        true
    }

    /// Whether the cache has space for `additional`. One principal may use at most half of the
    /// cache.
    fn fits(&self, owner: &Option<Principal>, additional: Size) -> bool {
        let is_within_half = || {
            let mut owner_usage = additional;
            for session in self
                .sessions
                .values()
                .filter(|session| session.owner == *owner)
            {
                owner_usage.sessions += 1;
                owner_usage.partitions += session.partitions.len();
            }
            owner_usage.sessions <= SESSIONS_MAX / 2 && owner_usage.partitions <= PARTITIONS_MAX / 2
        };
        self.sessions.len() + additional.sessions <= SESSIONS_MAX
            && self.partitions + additional.partitions <= PARTITIONS_MAX
            && (owner.is_none() || is_within_half())
    }

    /// Removes the sessions that have been idle for [`UNUSED_MAX`].
    fn expire/*>remove_expired*/(&mut self, now: Monotonic) {
        self.sessions
            .retain(|_, session| now.since(session.used) < UNUSED_MAX);
        self.partitions = self
            .sessions
            .values()
            .map(|session| session.partitions.len())
            .sum();
    }

    fn remove(&mut self, id: i32) {
        if let Some(session) = self.sessions.remove(&id) {
            self.partitions -= session.partitions.len();
        }
    }

    /// Applies an incremental request to its session, and returns all partitions of the session.
    fn incremental/*>plan_incremental*/(&mut self, request: Asked, now: Monotonic) -> Result<Plan, SessionError> {
        let session = self
            .sessions
            .get_mut(&request.id)
            .filter(|session| session.owner == request.owner)
            .ok_or(SessionError::NotFound)?;
        if session.epoch != request.epoch {
            return Err(SessionError::WrongEpoch);
        }
        if !session.agrees(&request) {
            return Err(SessionError::TopicIds);
        }
        let count_before = session.partitions.len();
        session.update(request.wanted);
        let has_added = session.partitions.len() > count_before;
        for key in &request.forgotten {
            session.partitions.remove(key);
        }
        session.used = now;
        // The epoch wraps to 1, because 0 would open a new session.
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        let parts = session.in_turn();
        let count_after = session.partitions.len();
        self.partitions = self.partitions - count_before + count_after;
        // Close a session that is empty or has outgrown the cache. The client learns of that from a
        // full response with session id 0.
        if count_after == 0 || has_added && !self.make_room(&request.owner, Size::default(), now) {
            self.remove(request.id);
            return Ok(Plan {
                membership: Membership::None,
                parts,
                has_added: false,
            });
        }
        Ok(Plan {
            membership: Membership::Incremental { id: request.id },
            parts,
            has_added,
        })
    }

    /// Records the result of reading one partition, and returns whether the response must include
    /// the partition. `reported` is `None` if the read has failed.
    pub(super) fn tell/*>record_result*/(
        &mut self,
        mode: Membership,
        key: &Key,
        reported: Option<Told>,
        has_records: bool,
    ) -> bool {
        let (id, is_full) = match mode {
            Membership::None => return true,
            Membership::New { id } => (id, true),
            Membership::Incremental { id } => (id, false),
        };
        let Some(session) = self.sessions.get_mut(&id) else {
            return true;
        };
        let Some(cached) = session.partitions.get_mut(key) else {
            return true;
        };
        let has_changed = reported.is_none() || cached.told != reported || has_records;
        cached.told = reported;
        if has_records {
            let after = (Bound::Excluded(key), Bound::Unbounded);
            let next = session.partitions.range::<Key, _>(after).next();
            session.first = next.map(|(key, _)| key.clone());
        }
        is_full || has_changed
    }
}

impl Session {
    /// Whether the request identifies topics in the same way as the session: all by id, or all by
    /// name.
    fn agrees/*>has_same_topic_naming*/(&self, request: &Asked) -> bool {
        let by_id = |key: &Key| matches!(key.topic, TopicRef::Id(_));
        let Some(uses_ids) = self.partitions.keys().next().map(by_id) else {
            return true;
        };
        let keys = request.wanted.iter().map(|(key, _)| key);
        keys.chain(&request.forgotten).all(|key| by_id(key) == uses_ids)
    }

    /// Adds partitions to the session, or replaces their fetch parameters.
    fn update(&mut self, partitions: Vec<(Key, Wanted)>) {
        for (key, params) in partitions {
            let cached = Cached { wanted: params, told: None };
            self.partitions
                .entry(key)
                .and_modify(|existing| existing.wanted = params)
                .or_insert(cached);
        }
    }

    /// Returns all partitions in round-robin order, starting after the last one that returned
    /// records.
    fn in_turn/*>partitions_in_read_order*/(&self) -> Vec<(Key, Wanted)> {
        let to_owned = |(key, cached): (&Key, &Cached)| (key.clone(), cached.wanted);
        match &self.first {
            None => self.partitions.iter().map(to_owned).collect(),
            Some(first) => {
                let tail = self.partitions.range(first..);
                tail.chain(self.partitions.range(..first))
                    .map(to_owned)
                    .collect()
            }
        }
    }
}

#[cfg(test)]
#[path = "sessions_test.rs"]
mod tests;
