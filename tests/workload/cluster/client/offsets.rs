//! Commits a group's offsets, and checks that an acknowledged offset stays until a later commit
//! replaces it.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{Offset, Random};
use corelog_history::{Key, Process};
use corelog_simkafka::{Connection, ErrorCode, Producer};

use super::context::Context;
use super::coordinator::{Coordinator, Subject};

/// The offset that OffsetFetch returns if nothing was committed.
const NONE/*>NO_OFFSET*/: i64 = -1;

/// Commits offsets for a group without members, and tracks which offsets the coordinator may
/// return. No other client commits for that group.
pub(super) struct Offsets/*>OffsetCommitter*/ {
    pub group: String,
    coordinator: Coordinator,
    /// The offset of the latest commit.
    next/*>last_offset*/: i64,
    /// The offsets that each partition may have: the last acknowledged one, and later ones whose
    /// outcome is unknown.
    possible/*>possible_offsets*/: BTreeMap<Key, BTreeSet<i64>>,
    /// The offsets that were committed in the open transaction.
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

    /// Returns the set of offsets that the coordinator may have for a partition.
    fn possible/*>possible_offsets_mut*/(&mut self, key: Key) -> &mut BTreeSet<i64> {
        let possible = self.possible.entry(key);
        possible.or_insert_with(|| BTreeSet::from([NONE]))
    }

    /// Returns an offset to commit that is higher than all earlier ones.
    fn next_offset(&mut self) -> Offset {
        self.next += 1;
        Offset(self.next)
    }

    /// Tries once to commit a new offset outside of a transaction.
    async fn commit(&mut self, cx: &Context, key: Key) {
        let offset = self.next_offset();
        let commit = |connection: &Connection| connection.commit_offset(&self.group, cx.partition(key), offset);
        if let Some(result) = self.coordinator.ask(commit).await {
            assert_eq!(result, Ok(()), "OffsetCommit failed");
            self.possible(key).clear();
        }
        self.possible(key).insert(offset.0);
    }

    /// Commits a new offset in the producer's open transaction.
    ///
    /// # Errors
    /// If the coordinator responds with an error that is not retriable.
    pub(super) async fn commit_within/*>commit_in_transaction*/(
        &mut self,
        cx: &Context,
        key: Key,
        producer: &Producer,
    ) -> Result<(), ErrorCode> {
        let offset = self.next_offset();
        let group = &self.group;
        let partition = cx.partition(key);
        let commit = |connection: &Connection| connection.commit_offset_within(producer, group, partition, offset);
        self.coordinator.insist(commit).await?;
        self.pending.insert(key, offset.0);
        Ok(())
    }

    /// Applies the pending offsets if the transaction was committed, and discards them otherwise.
    pub(super) fn ended/*>end_transaction*/(&mut self, committed: bool) {
        for (key, offset) in std::mem::take(&mut self.pending) {
            if committed {
                *self.possible(key) = BTreeSet::from([offset]);
            }
        }
    }

    /// Checks the committed offset of every partition, once no open transaction affects it.
    ///
    /// # Panics
    /// If a partition's offset is not among its possible offsets.
    pub(super) async fn check/*>check_all*/(&mut self, cx: &Context, random: &mut Random) {
        for key in cx.all_keys() {
            self.check_one(cx, key, random).await;
        }
    }

    /// Fetches a partition's committed offset, and asserts that it is among the possible offsets.
    async fn check_one/*>check_partition*/(&mut self, cx: &Context, key: Key, random: &mut Random) {
        let committed = self.fetch(cx, key, random).await;
        let possible = self.possible(key).clone();
        assert!(
            possible.contains(&committed),
            "{}: {committed} is committed for {key:?}, which may have {possible:?}",
            self.group
        );
        // An offset that the coordinator has returned must never change back.
        *self.possible(key) = BTreeSet::from([committed]);
    }

    /// Fetches a partition's committed offset. Retries while a transaction has an offset pending.
    async fn fetch/*>fetch_committed*/(&mut self, cx: &Context, key: Key, random: &mut Random) -> i64 {
        let fetch = |connection: &Connection| connection.committed_offset(&self.group, cx.partition(key));
        loop {
            match self.coordinator.insist(fetch).await {
                Ok(committed) => return committed.0,
                Err(ErrorCode::UNSTABLE_OFFSET_COMMIT) => cx.rest(random).await,
                Err(code) => panic!("OffsetFetch failed: {code}"),
            }
        }
    }
}

/// Commits offsets outside of transactions until the run ends, and checks them at random times.
pub(in crate::cluster) async fn commit/*>commit_offsets*/(cx: Context, process: Process, mut random: Random) {
    let mut committer = Offsets::new(&cx, process, &mut random);
    while !cx.is_ending() {
        let key = cx.any_key(&mut random);
        committer.commit(&cx, key).await;
        if random.chance(100) {
            committer.check(&cx, &mut random).await;
        } else if random.chance(500) {
            // A coordinator that was just replaced would lack only this latest commit.
            committer.check_one(&cx, key, &mut random).await;
        }
        cx.rest(&mut random).await;
    }
    committer.check(&cx, &mut random).await;
}
