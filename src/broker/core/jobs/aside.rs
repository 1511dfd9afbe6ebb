//! Aborted transactions that partitions put aside into files beside their segments.

use std::rc::Rc;

use corelog_base::Offset;
use corelog_partition::Aborted;

use crate::api::items::FetchItem;
use crate::api::{Fetched, Isolation};
use crate::core::core::Core;
use crate::replica::{Named, ReadAside};
use crate::step::job::AsideJob;
use crate::{Error, Result};

pub(crate) async fn run(here: &Rc<Core>, job: AsideJob) {
    let AsideJob {
        group,
        put,
        dropped,
    } = job;
    if let Some(upto) = dropped
        && let Err(error) = here.log.drop_aside(group, upto).await
    {
        tracing::debug!(group = group.0, "remove lists of old transactions: {error}");
    }
    let mut written = None;
    if let Some((file, bytes)) = put {
        // What fails is tried again: until then all of it stays in memory. The log's monitor says
        // when the disk is full.
        match here.log.put_aside(group, file.last, &bytes).await {
            Ok(()) => written = Some(file),
            Err(error) => {
                tracing::debug!(group = group.0, "put aborted transactions aside: {error}");
            }
        }
    }
    here.run(|shard, fx| shard.with(group, fx, |replica, _| replica.put_aside(written)));
}

/// What became of batches whose aborted transactions were looked up.
pub(super) enum Listed {
    Complete(Fetched),
    /// Compaction has replaced them meanwhile: they must be read again.
    Outdated(Fetched),
}

/// Adds the aborted transactions that reach into what was read, and reads the files that tell of them. The log was
/// compacted up to `compacted` when the batches were read.
pub(super) async fn name_aborted(
    here: &Rc<Core>,
    item: &FetchItem,
    isolation: Isolation,
    (mut fetched, compacted): (Fetched, Offset),
) -> Result<Listed> {
    let mut read = ReadAside::new();
    let end = fetched.end().unwrap_or(item.offset);
    loop {
        // A fetch reads an aborted batch, and waits for a file. Meanwhile a pass removes that batch from the log, and
        // the partition forgets the transaction. The fetch would give the batch as a committed one.
        let now = here.log.compacted_upto(item.group);
        if now != compacted && item.offset < now.max(compacted) {
            return Ok(Listed::Outdated(fetched));
        }
        // Meanwhile more may have been put aside.
        let named = here.shard.with(|shard| {
            let reader = shard.reader(item.group)?;
            reader.name_aborted(item, isolation, fetched, &read)
        })?;
        let missing = match named {
            Named::All(fetched) => return Ok(Listed::Complete(fetched)),
            Named::Missing(left, names) => {
                fetched = left;
                names
            }
        };
        for name in missing {
            if read.contains_key(&name) {
                continue;
            }
            let file = here.log.read_aside(item.group, name).await;
            let file = file.map_err(|error| Error::Storage(error.to_string()))?;
            // One that is gone told only of records that are deleted or compacted. The next turn finds out whether
            // these batches are among them.
            let found = file.map(|file| Aborted::read(&file, item.offset, end));
            read.insert(name, found.unwrap_or_default());
        }
    }
}
