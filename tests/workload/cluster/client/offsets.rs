//! Commits a group's offsets, and checks that an acknowledged offset stays until a later commit
//! replaces it.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{Offset, Random};
use corelog_history::{Key, Process};
use corelog_simkafka::{Connection, ErrorCode, ProducerSession};

use super::context::ClientContext;
use super::coordinator::{CoordinatorClient, CoordinatorKey};

/// The offset that OffsetFetch returns if nothing was committed.
const NO_OFFSET: i64 = -1;

/// Commits offsets for a group without members, and tracks which offsets the coordinator may
/// return. No other client commits for that group.
pub(super) struct OffsetCommitter {
    pub group: String,
    coordinator: CoordinatorClient,
    /// The offset of the latest commit.
    last_offset: i64,
    /// The offsets that each partition may have: the last acknowledged one, and later ones whose
    /// outcome is unknown.
    possible_offsets: BTreeMap<Key, BTreeSet<i64>>,
    /// The offsets that were committed in the open transaction.
    pending: BTreeMap<Key, i64>,
}

impl OffsetCommitter {
    pub(super) fn new(cx: &ClientContext, process: Process, random: &mut Random) -> Self {
        let group = format!("group {}", process.0);
        Self {
            coordinator: CoordinatorClient::new(cx, CoordinatorKey::Group(group.clone()), random),
            group,
            last_offset: 0,
            possible_offsets: BTreeMap::new(),
            pending: BTreeMap::new(),
        }
    }

    /// Returns the set of offsets that the coordinator may have for a partition.
    fn possible_offsets_mut(&mut self, key: Key) -> &mut BTreeSet<i64> {
        let possible = self.possible_offsets.entry(key);
        possible.or_insert_with(|| BTreeSet::from([NO_OFFSET]))
    }

    /// Returns an offset to commit that is higher than all earlier ones.
    fn next_offset(&mut self) -> Offset {
        self.last_offset += 1;
        Offset(self.last_offset)
    }

    /// Tries once to commit an offset outside of a transaction.
    pub(super) async fn commit(&mut self, cx: &ClientContext, key: Key, offset: Offset) {
        let commit = |connection: &Connection| {
            connection.commit_offset(&self.group, cx.partition(key), offset)
        };
        if let Some(result) = self.coordinator.send_once(commit).await {
            assert_eq!(result, Ok(()), "OffsetCommit failed");
            self.possible_offsets_mut(key).clear();
        }
        self.possible_offsets_mut(key).insert(offset.0);
    }

    /// Commits a new offset in the producer's open transaction.
    ///
    /// # Errors
    /// If the coordinator responds with an error that is not retriable.
    pub(super) async fn commit_in_transaction(
        &mut self,
        cx: &ClientContext,
        key: Key,
        producer: &ProducerSession,
    ) -> Result<(), ErrorCode> {
        let offset = self.next_offset();
        let group = &self.group;
        let partition = cx.partition(key);
        let commit = |connection: &Connection| {
            connection.commit_offset_in_transaction(producer, group, partition, offset)
        };
        self.coordinator.send_with_retries(commit).await?;

        self.pending.insert(key, offset.0);
        Ok(())
    }

    /// Applies the pending offsets if the transaction was committed, and discards them otherwise.
    pub(super) fn end_transaction(&mut self, committed: bool) {
        for (key, offset) in std::mem::take(&mut self.pending) {
            if committed {
                *self.possible_offsets_mut(key) = BTreeSet::from([offset]);
            }
        }
    }

    /// Checks the committed offset of every partition, once no open transaction affects it.
    ///
    /// # Panics
    /// If a partition's offset is not among its possible offsets.
    pub(super) async fn check_all(&mut self, cx: &ClientContext, random: &mut Random) {
        for key in cx.all_keys() {
            self.check_partition(cx, key, random).await;
        }
    }

    /// Returns a partition's committed offset, and asserts that it is among the possible offsets.
    pub(super) async fn check_partition(
        &mut self,
        cx: &ClientContext,
        key: Key,
        random: &mut Random,
    ) -> i64 {
        let committed = self.fetch_committed(cx, key, random).await;
        let possible = self.possible_offsets_mut(key).clone();
        assert!(
            possible.contains(&committed),
            "{}: {committed} is committed for {key:?}, which may have {possible:?}",
            self.group
        );

        // An offset that the coordinator has returned must never change back.
        *self.possible_offsets_mut(key) = BTreeSet::from([committed]);
        committed
    }

    /// Fetches a partition's committed offset. Retries while a transaction has an offset pending.
    async fn fetch_committed(&mut self, cx: &ClientContext, key: Key, random: &mut Random) -> i64 {
        let fetch =
            |connection: &Connection| connection.committed_offset(&self.group, cx.partition(key));
        loop {
            match self.coordinator.send_with_retries(fetch).await {
                Ok(committed) => return committed.0,
                Err(ErrorCode::UNSTABLE_OFFSET_COMMIT) => cx.random_pause(random).await,
                Err(code) => panic!("OffsetFetch failed: {code}"),
            }
        }
    }
}

/// Commits offsets outside of transactions until the run ends, and checks them at random times.
pub(in crate::cluster) async fn commit_offsets(
    cx: ClientContext,
    process: Process,
    mut random: Random,
) {
    let mut committer = OffsetCommitter::new(&cx, process, &mut random);
    while !cx.is_ending() {
        let key = cx.random_key(&mut random);
        let offset = committer.next_offset();
        committer.commit(&cx, key, offset).await;

        if random.chance(100) {
            committer.check_all(&cx, &mut random).await;
        } else if random.chance(500) {
            // A coordinator that was just replaced would lack only this latest commit.
            committer.check_partition(&cx, key, &mut random).await;
        }

        cx.random_pause(&mut random).await;
    }

    committer.check_all(&cx, &mut random).await;
}
