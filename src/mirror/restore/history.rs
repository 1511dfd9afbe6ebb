//! Chooses the objects of one partition that belong together.
//!
//! A directory may also have the orphans of deposed leaders, and other records for the same
//! offsets, from before a recovery or from a clone. The state in one footer names one *history*.

use std::collections::BTreeMap;
use std::ops::Range;

use corelog_base::{ColdSort, Offset};
use corelog_tier::{
    DataFooter, DataRowWalk, ListDepth, ObjectKind, ObjectName, ObjectRow, PartitionPrefix,
    TopicSummary, WalkStep, row_at,
};

use super::source::{Listing, SourceBucket};
use crate::comparison::format_offset_range;
use crate::{Error, ErrorKind};

/// The most objects of other histories that are reported per partition.
const ALTERNATIVES_MAX: usize = 10;

/// The data objects from which one partition is restored.
#[derive(Debug)]
pub(super) struct PartitionHistory {
    pub(super) prefix: PartitionPrefix,
    /// The topic as the newest object describes it.
    pub(super) topic: TopicSummary,
    /// The offsets to restore, which may have gaps.
    pub(super) offsets: Range<Offset>,
    /// The rows of the objects that exist, oldest first.
    pub(super) rows: Vec<ObjectRow>,
    /// The records in the bucket or before it that this history leaves out.
    pub(super) warnings: Vec<String>,
}

impl PartitionHistory {
    /// Reads the history that ends with the object `from`. The default is the intact object with
    /// the highest epoch, and then the highest offset. Returns `None` if there is no such object.
    pub(super) async fn read(
        bucket: &SourceBucket,
        prefix: PartitionPrefix,
        from: Option<ObjectName>,
    ) -> Result<Option<Self>, Error> {
        let names = list_data_objects(bucket, prefix).await?;
        let candidates = if from.is_some() {
            from.as_slice()
        } else {
            &names
        };
        for name in candidates.iter().rev() {
            if let Some(last) = bucket.intact_footer(prefix, *name).await? {
                // The objects that end here only wait for their deletion.
                let trimmed = last.state.origin()..last.state.topic_start();
                let mut history = Self::from_last_object(bucket, last, &names).await?;
                let untrimmed = names
                    .iter()
                    .filter(|name| !trimmed.contains(&name.next.plus(-1)));
                history.report_alternatives(bucket, untrimmed).await?;
                return Ok(Some(history));
            }
        }
        from.map_or(Ok(None), |name| {
            let message = format!("--from: object {} is missing or corrupt", prefix.key(name));
            Err(Error::new(ErrorKind::Refused, message))
        })
    }

    /// Returns the offsets between two objects that have no object.
    pub(super) fn gaps(&self) -> impl Iterator<Item = Range<Offset>> {
        let between = self.rows.windows(2).map(|pair| pair[0].end..pair[1].start);
        between.filter(|gap| !gap.is_empty())
    }

    /// Returns the error that stops a restore at a gap.
    pub(super) fn gap_error(&self, gap: &Range<Offset>) -> Error {
        let mut message = format!(
            "partition {}: offsets {} to {} are missing or corrupt in the bucket. --skip-gaps restores the records around them",
            self.prefix.partition,
            gap.start,
            gap.end.plus(-1)
        );
        if let Some(before) = row_at(&self.rows, gap.start.plus(-1)) {
            message += &format!(
                ", and --from {} only those up to that object",
                self.prefix.key(before.name)
            );
        }
        Error::new(ErrorKind::Refused, message)
    }

    /// Collects the rows that `last` names, as far as their objects are among `names`.
    async fn from_last_object(
        bucket: &SourceBucket,
        last: DataFooter,
        names: &[ObjectName],
    ) -> Result<Self, Error> {
        let topic_start = last.state.topic_start().min(last.row.end);
        let mut walk = DataRowWalk::new(last.prefix, &last.history(), topic_start..last.row.end);
        let mut rows = Vec::new();
        while let Some(step) = walk.next(bucket).await? {
            if let WalkStep::Data(row) = step
                && names
                    .binary_search_by_key(&recency(&row.name), recency)
                    .is_ok()
            {
                rows.push(row);
            }
        }
        let start = rows
            .first()
            .map_or(last.row.end, |first| first.start.max(topic_start));
        let left_out = format_offset_range(topic_start, start);
        Ok(Self {
            prefix: last.prefix,
            topic: last.topic,
            offsets: start..last.row.end,
            rows,
            warnings: Vec::from_iter(
                left_out.map(|offsets| format!("{offsets} have expired or are lost")),
            ),
        })
    }

    /// Adds a warning for each object that ends another history.
    async fn report_alternatives(
        &mut self,
        bucket: &SourceBucket,
        names: impl Iterator<Item = &ObjectName>,
    ) -> Result<(), Error> {
        // Take each epoch's last foreign object within the rows, and in each range without rows.
        let mut candidates = BTreeMap::new();
        for name in names {
            let row = row_at(&self.rows, name.next.plus(-1));
            if row.is_none_or(|row| row.name != *name) {
                let gap_index = row
                    .is_none()
                    .then(|| self.rows.partition_point(|row| row.end < name.next));
                candidates.insert((name.epoch, gap_index), *name);
            }
        }
        for name in candidates.into_values().rev() {
            if self.warnings.len() >= ALTERNATIVES_MAX {
                break;
            }
            let warning = self.describe_alternative(bucket, name).await?;
            self.warnings.extend(warning);
        }
        Ok(())
    }

    /// Describes what a foreign object adds to this history. An orphan adds nothing.
    async fn describe_alternative(
        &self,
        bucket: &SourceBucket,
        name: ObjectName,
    ) -> Result<Option<String>, Error> {
        let key = self.prefix.key(name);
        let last_offset = name.next.plus(-1);
        let own_row = row_at(&self.rows, last_offset);
        let Some(foreign) = bucket.intact_footer(self.prefix, name).await? else {
            return Ok(own_row
                .is_none()
                .then(|| format!("object {key} is corrupt, and is left out")));
        };
        let difference = match own_row {
            None if name.next > self.offsets.end => "reaches further, to",
            None => "has records that are trimmed or lost in this one, up to",
            Some(row) => {
                let own = bucket.intact_footer(self.prefix, row.name).await?;
                if own.is_some_and(|own| own.epoch_at(last_offset) == foreign.epoch_at(last_offset))
                {
                    return Ok(None);
                }
                "has other records, up to"
            }
        };
        Ok(Some(format!(
            "another history {difference} offset {last_offset}. To restore that one, pass --from {key}"
        )))
    }
}

/// Lists a partition's data objects, by ascending [`recency`].
async fn list_data_objects(
    bucket: &SourceBucket,
    prefix: PartitionPrefix,
) -> Result<Vec<ObjectName>, Error> {
    let mut listing = Listing::new(prefix.directory(), ListDepth::Recursive);
    let mut names = Vec::new();
    while let Some(page) = listing.next_page(bucket).await? {
        names.extend(page.into_keys().filter_map(|key| prefix.parse_key(&key)));
    }
    names.retain(|name| name.kind == ObjectKind::Data);
    names.cold_sort_by_key(recency);
    Ok(names)
}

/// Returns the key that orders objects by their epochs, and then by their offsets.
fn recency(name: &ObjectName) -> (i32, Offset, u64) {
    (name.epoch.0, name.next, name.random)
}
