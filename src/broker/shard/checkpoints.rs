//! What the log asks of a shard while it settles and compacts.

use corelog_base::{GroupId, Offset, ProducerId, TimestampMs};
use corelog_log::{AbortedRange, AsideFile, Checkpoint, Checkpoints, LastOf};
use corelog_partition::{Aborted, Aside, Partition, Producers};
use corelog_rt::{Shared, WeakShared};

use super::shard::Shard;

/// Gives the log the committed producer state of its groups. Empty until the shard is made, and
/// once it is gone: the shard owns the log, so the log may not own the shard.
pub(crate) struct CheckpointSource(Shared<Option<WeakShared<Shard>>>);

impl Default for CheckpointSource {
    fn default() -> Self {
        Self(Shared::new(None))
    }
}

impl CheckpointSource {
    pub(crate) fn attach(&self, shard: &Shared<Shard>) {
        self.0.with(|source| *source = Some(shard.downgrade()));
    }

    fn look<O>(&self, group: GroupId, look: impl FnOnce(&Partition) -> O) -> Option<O> {
        let shard = self.0.with(|shard| shard.clone())?.upgrade()?;
        shard.with(|shard| Some(look(shard.replicas.get(&group)?.partition())))
    }
}

impl Clone for CheckpointSource {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl Checkpoints for CheckpointSource {
    fn checkpoint(&self, group: GroupId) -> Option<Checkpoint> {
        // Without an answer the log settles new entries under its old checkpoint. The next start would not know their
        // transactions, and would serve their records as committed.
        let shard = self.0.with(|shard| shard.clone());
        let shard = shard.expect("the shard is attached before the log settles");
        let shard = shard.upgrade()?;
        shard.with(|shard| match shard.reader(group) {
            Ok(replica) => Some(replica.checkpoint()),
            Err(_) => shard.boot.checkpoint(group, shard.site.log.stamp()),
        })
    }

    fn aborted(&self, group: GroupId, from: Offset, upto: Offset) -> Vec<AbortedRange> {
        let aborted = self.look(group, |partition| partition.aborted(from, upto));
        let aborted = aborted.unwrap_or_default().into_iter();
        aborted.map(aborted_range).collect()
    }

    fn aborted_aside(&self, group: GroupId, from: Offset, upto: Offset) -> Vec<AsideFile> {
        let files = self.look(group, |partition| files(partition.producers(), from, upto));
        files.unwrap_or_default()
    }

    fn read_aborted(&self, aside: &[u8], from: Offset, upto: Offset) -> Vec<AbortedRange> {
        let found = Aborted::read(aside, from, upto).into_iter();
        found.map(aborted_range).collect()
    }

    fn last_of(&self, group: GroupId, producer: ProducerId) -> Option<LastOf> {
        let last = self.look(group, |partition| partition.producers().last_of(producer));
        let (epoch, offset) = last.flatten()?;
        Some(LastOf { epoch, offset })
    }
}

/// The files of aborted transactions that a partition's checkpoint names. None if it is malformed: a start says so.
pub fn aside_files(checkpoint: &[u8]) -> Vec<AsideFile> {
    let known = Producers::restore(checkpoint, TimestampMs(0));
    known.map_or(Vec::new(), |known| {
        files(&known, Offset(0), Offset(i64::MAX))
    })
}

fn files(producers: &Producers, from: Offset, upto: Offset) -> Vec<AsideFile> {
    let files = producers.aborted().files_within(from, upto);
    files
        .map(|Aside { first, last }| AsideFile { first, last })
        .collect()
}

fn aborted_range(aborted: Aborted) -> AbortedRange {
    AbortedRange {
        producer: aborted.producer,
        first: aborted.first,
        last: aborted.last,
    }
}
