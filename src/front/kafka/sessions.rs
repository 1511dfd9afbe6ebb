//! Fetch sessions (KIP-227): a consumer names its partitions once, then only what changes, and
//! gets only what changed. One table a core; a session that another core made is unknown here
//! (70), and the client starts again.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{
    CollectTree, LeaderEpoch, Monotonic, Offset, PartitionIndex, Principal, TopicId,
};

/// Kafka's `max.incremental.fetch.session.cache.slots`.
const SESSIONS_MAX: usize = 1000;
/// A session unused for so long makes room for another.
const UNUSED_MIN: Duration = Duration::from_secs(120);
/// A session unused for so long ends. The longest poll takes half of this.
const UNUSED_MAX: Duration = Duration::from_secs(600);
/// Requests look for such sessions at most this often.
const SWEEP_EVERY: Duration = Duration::from_secs(10);
/// No topic has a longer name.
const NAME_BYTES_MAX: usize = 249;
/// Partitions in all sessions of a core, at about 150 bytes each.
const PARTITIONS_MAX: usize = 100_000;

/// How a request names a topic: by id from version 13 on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum TopicRef {
    Id(TopicId),
    Name(Rc<str>),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Key {
    pub(super) topic: TopicRef,
    pub(super) partition: PartitionIndex,
}

/// What a consumer asks of one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Wanted {
    pub(super) offset: Offset,
    pub(super) leader_epoch: Option<LeaderEpoch>,
    pub(super) bytes_max: u32,
}

/// What a partition's answer said, as far as a change of it must be told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Told {
    pub(super) high_watermark: Offset,
    pub(super) log_start: Offset,
}

/// What a request says of its session.
pub(super) struct Asked {
    /// None if ACLs are not enforced. Others can neither use a session nor end it: it has the names of topics.
    pub(super) owner: Option<Principal>,
    pub(super) id: i32,
    pub(super) epoch: i32,
    /// New partitions and changed ones; all of them in a full request.
    pub(super) wanted: Vec<(Key, Wanted)>,
    pub(super) forgotten: Vec<Key>,
}

/// Which session an answer belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Membership {
    /// The answer is whole and its session id is 0.
    None,
    /// The answer is whole: the session has just been made.
    New { id: i32 },
    /// The answer holds what changed.
    Incremental { id: i32 },
}

impl Membership {
    /// As the response carries it.
    pub(super) fn id(self) -> i32 {
        match self {
            Membership::None => 0,
            Membership::New { id } | Membership::Incremental { id } => id,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SessionError {
    /// Kafka's 70.
    NotFound,
    /// Kafka's 71.
    WrongEpoch,
    /// Topics by id in a session by name, or the reverse: Kafka's 106.
    TopicIds,
}

/// What is to be read for a request.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) membership: Membership,
    pub(super) parts: Vec<(Key, Wanted)>,
    /// The request has added partitions to a session.
    has_added: bool,
}

struct Cached {
    wanted: Wanted,
    told: Option<Told>,
}

struct Session {
    owner: Option<Principal>,
    /// The epoch that the next request must have; 1 or above.
    epoch: i32,
    partitions: BTreeMap<Key, Cached>,
    used: Monotonic,
    /// The partition after the last that had data: the next answer starts there, so that one
    /// busy partition does not fill every answer.
    first: Option<Key>,
}

#[derive(Clone, Copy, Default)]
struct Size {
    sessions: usize,
    partitions: usize,
}

#[derive(Default)]
pub(super) struct Sessions {
    sessions: BTreeMap<i32, Session>,
    partitions: usize,
    next_sweep: Monotonic,
}

impl Sessions {
    /// Finds, makes or ends the session of a request, and says what to read. `random` names a new
    /// session.
    pub(super) fn plan(
        &mut self,
        asked: Asked,
        now: Monotonic,
        random: u64,
    ) -> Result<Plan, SessionError> {
        if now >= self.next_sweep {
            self.next_sweep = now + SWEEP_EVERY;
            self.expire(now);
        }
        if asked.epoch > 0 {
            return self.incremental(asked, now);
        }
        let known = self.sessions.get(&asked.id);
        if known.is_some_and(|session| session.owner == asked.owner) {
            self.remove(asked.id);
        }
        let id = match asked.epoch {
            0 => self.create(&asked, now, random),
            _ => None,
        };
        Ok(Plan {
            membership: id.map_or(Membership::None, |id| Membership::New { id }),
            parts: asked.wanted,
            has_added: id.is_some(),
        })
    }

    /// Ends the session if the request has added to it, and a partition is refused or can't exist. Without the
    /// session, the client names all partitions again, so it keeps hearing of the refusal.
    pub(super) fn forget_refused(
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

    fn create(&mut self, asked: &Asked, now: Monotonic, random: u64) -> Option<i32> {
        let wanted = &asked.wanted;
        let id = i32::try_from(random & 0x7fff_ffff)
            .ok()
            .filter(|id| *id > 0)?;
        let more = Size {
            sessions: 1,
            partitions: wanted.len(),
        };
        if wanted.is_empty()
            || self.sessions.contains_key(&id)
            || !self.make_room(&asked.owner, more, now)
        {
            return None;
        }
        let cached = |wanted| Cached { wanted, told: None };
        let partitions: BTreeMap<Key, Cached> = wanted
            .iter()
            .map(|(key, wanted)| (key.clone(), cached(*wanted)))
            .collect_tree();
        self.partitions += partitions.len();
        let session = Session {
            owner: asked.owner.clone(),
            epoch: 1,
            partitions,
            used: now,
            first: None,
        };
        self.sessions.insert(id, session);
        Some(id)
    }

    /// True if so much more fits, maybe because unused sessions have made way.
    fn make_room(&mut self, owner: &Option<Principal>, more: Size, now: Monotonic) -> bool {
        while !self.fits(owner, more) {
            let least = self.sessions.iter().min_by_key(|(_, session)| session.used);
            match least {
                Some((id, session)) if now.since(session.used) >= UNUSED_MIN => self.remove(*id),
                _ => return false,
            }
        }
        true
    }

    /// One principal gets half of the table.
    fn fits(&self, owner: &Option<Principal>, more: Size) -> bool {
        let is_within_half = || {
            let mut own = more;
            for session in self
                .sessions
                .values()
                .filter(|session| session.owner == *owner)
            {
                own.sessions += 1;
                own.partitions += session.partitions.len();
            }
            own.sessions <= SESSIONS_MAX / 2 && own.partitions <= PARTITIONS_MAX / 2
        };
        self.sessions.len() + more.sessions <= SESSIONS_MAX
            && self.partitions + more.partitions <= PARTITIONS_MAX
            && (owner.is_none() || is_within_half())
    }

    fn expire(&mut self, now: Monotonic) {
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

    fn incremental(&mut self, asked: Asked, now: Monotonic) -> Result<Plan, SessionError> {
        let session = self
            .sessions
            .get_mut(&asked.id)
            .filter(|session| session.owner == asked.owner)
            .ok_or(SessionError::NotFound)?;
        if session.epoch != asked.epoch {
            return Err(SessionError::WrongEpoch);
        }
        if !session.agrees(&asked) {
            return Err(SessionError::TopicIds);
        }
        let before = session.partitions.len();
        session.update(asked.wanted);
        let has_added = session.partitions.len() > before;
        for key in &asked.forgotten {
            session.partitions.remove(key);
        }
        session.used = now;
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        let parts = session.in_turn();
        let after = session.partitions.len();
        self.partitions = self.partitions - before + after;
        // An empty session is of no use, and one that has outgrown the table must go: a whole
        // answer with session id 0 tells the client so.
        if after == 0 || has_added && !self.make_room(&asked.owner, Size::default(), now) {
            self.remove(asked.id);
            return Ok(Plan {
                membership: Membership::None,
                parts,
                has_added: false,
            });
        }
        Ok(Plan {
            membership: Membership::Incremental { id: asked.id },
            parts,
            has_added,
        })
    }

    /// Notes what an answer tells of one partition (none for an error) and whether it has
    /// records. True if the partition belongs into the answer.
    pub(super) fn tell(
        &mut self,
        membership: Membership,
        key: &Key,
        told: Option<Told>,
        has_records: bool,
    ) -> bool {
        let (id, is_whole) = match membership {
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
        let is_news = told.is_none() || cached.told != told || has_records;
        cached.told = told;
        if has_records {
            let after = (Bound::Excluded(key), Bound::Unbounded);
            let next = session.partitions.range::<Key, _>(after).next();
            session.first = next.map(|(key, _)| key.clone());
        }
        is_whole || is_news
    }
}

impl Session {
    /// Topics are named the way they were when the session was made.
    fn agrees(&self, asked: &Asked) -> bool {
        let by_id = |key: &Key| matches!(key.topic, TopicRef::Id(_));
        let Some(here) = self.partitions.keys().next().map(by_id) else {
            return true;
        };
        let wanted = asked.wanted.iter().map(|(key, _)| key);
        wanted.chain(&asked.forgotten).all(|key| by_id(key) == here)
    }

    fn update(&mut self, wanted: Vec<(Key, Wanted)>) {
        for (key, wanted) in wanted {
            let cached = Cached { wanted, told: None };
            self.partitions
                .entry(key)
                .and_modify(|known| known.wanted = wanted)
                .or_insert(cached);
        }
    }

    /// All partitions, beginning at the one whose turn it is.
    fn in_turn(&self) -> Vec<(Key, Wanted)> {
        let own = |(key, cached): (&Key, &Cached)| (key.clone(), cached.wanted);
        match &self.first {
            None => self.partitions.iter().map(own).collect(),
            Some(first) => {
                let from = self.partitions.range(first..);
                from.chain(self.partitions.range(..first))
                    .map(own)
                    .collect()
            }
        }
    }
}

#[cfg(test)]
#[path = "sessions_test.rs"]
mod tests;
