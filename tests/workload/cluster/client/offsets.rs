//! Committed offsets of a group: what was acknowledged stays, until another one follows.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{Offset, Random};
use corelog_history::{Key, Process};
use corelog_simkafka::{Connection, ErrorCode, Producer};

use super::context::Context;
use super::coordinator::{Coordinator, Subject};

/// Where nothing was committed.
const NONE: i64 = -1;

/// A group without members: only one client commits for it.
pub(super) struct Offsets {
    pub group: String,
    coordinator: Coordinator,
    next: i64,
    /// Which offsets a partition may have: the last that was acknowledged, and later ones of which
    /// nobody knows.
    possible: BTreeMap<Key, BTreeSet<i64>>,
    /// Those of the open transaction.
    pending: BTreeMap<Key, i64>,
}

impl Offsets {
    pub(super) fn new(cx: &Context, process: Process, random: &mut Random) -> Self {
        let group = format!("group {}", process.0);
        Self {
            coordinator: Coordinator::new(cx, Subject::Group(group.clone()), random),
            group,
            next: 0,
            possible: BTreeMap::new(),
            pending: BTreeMap::new(),
        }
    }

    fn possible(&mut self, key: Key) -> &mut BTreeSet<i64> {
        let possible = self.possible.entry(key);
        possible.or_insert_with(|| BTreeSet::from([NONE]))
    }

    /// Higher than all before.
    fn next_offset(&mut self) -> Offset {
        self.next += 1;
        Offset(self.next)
    }

    async fn commit(&mut self, cx: &Context, key: Key) {
        let offset = self.next_offset();
        let commit = |to: &Connection| to.commit_offset(&self.group, cx.partition(key), offset);
        if let Some(told) = self.coordinator.ask(commit).await {
            assert_eq!(told, Ok(()), "an offset is not committed");
            self.possible(key).clear();
        }
        self.possible(key).insert(offset.0);
    }

    /// Commits in the producer's open transaction.
    ///
    /// # Errors
    /// The coordinator's final refusal.
    pub(super) async fn commit_within(
        &mut self,
        cx: &Context,
        key: Key,
        producer: &Producer,
    ) -> Result<(), ErrorCode> {
        let offset = self.next_offset();
        let group = &self.group;
        let partition = cx.partition(key);
        let commit = |to: &Connection| to.commit_offset_within(producer, group, partition, offset);
        self.coordinator.insist(commit).await?;
        self.pending.insert(key, offset.0);
        Ok(())
    }

    /// The transaction is over.
    pub(super) fn ended(&mut self, committed: bool) {
        for (key, offset) in std::mem::take(&mut self.pending) {
            if committed {
                *self.possible(key) = BTreeSet::from([offset]);
            }
        }
    }

    /// Looks at every partition, as soon as no transaction has yet to decide.
    ///
    /// # Panics
    /// If one has another offset than it may have.
    pub(super) async fn check(&mut self, cx: &Context, random: &mut Random) {
        for key in cx.all_keys() {
            self.check_one(cx, key, random).await;
        }
    }

    async fn check_one(&mut self, cx: &Context, key: Key, random: &mut Random) {
        let found = self.fetch(cx, key, random).await;
        let possible = self.possible(key).clone();
        assert!(
            possible.contains(&found),
            "{}: {found} is committed for {key:?}, which may have {possible:?}",
            self.group
        );
        // Nobody is told what can change back.
        *self.possible(key) = BTreeSet::from([found]);
    }

    async fn fetch(&mut self, cx: &Context, key: Key, random: &mut Random) -> i64 {
        let fetch = |to: &Connection| to.committed_offset(&self.group, cx.partition(key));
        loop {
            match self.coordinator.insist(fetch).await {
                Ok(found) => return found.0,
                Err(ErrorCode::UNSTABLE_OFFSET_COMMIT) => cx.rest(random).await,
                Err(code) => panic!("an offset is not told: {code}"),
            }
        }
    }
}

/// Commits offsets outside of transactions, and looks at them now and then.
pub(in crate::cluster) async fn commit(cx: Context, process: Process, mut random: Random) {
    let mut offsets = Offsets::new(&cx, process, &mut random);
    while !cx.is_ending() {
        let key = cx.any_key(&mut random);
        offsets.commit(&cx, key).await;
        if random.chance(100) {
            offsets.check(&cx, &mut random).await;
        } else if random.chance(500) {
            // A coordinator that was replaced a moment ago would lack just this one.
            offsets.check_one(&cx, key, &mut random).await;
        }
        cx.rest(&mut random).await;
    }
    offsets.check(&cx, &mut random).await;
}
