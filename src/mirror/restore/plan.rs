//! Decides what a restore creates and copies, before anything is changed.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{ColdSort, CollectTree, PartitionIndex, TopicId};
use corelog_client::NewTopic;
use corelog_tier::{
    ObjectKind, ObjectName, PartitionPrefix, TopicSummary, parse_object_key, topic_directory,
};

use super::RestoredPartition;
use super::choice::{HistoryChoices, HistoryRule};
use super::history::{PartitionHistory, PartitionObjects};
use super::history_search::find_histories;
use super::source::SourceBucket;
use crate::rules::settings::VALIDATION_SETTINGS;
use crate::wait::join_bounded;
use crate::{Error, ErrorKind, HistorySummary};

/// The settings that replace the old ones. Retention would delete old records as they arrive.
const REPLACED_SETTINGS: [(&str, &str); 3] =
    [("retention.ms", "-1"), ("retention.bytes", "-1"), ("durability", "disk")];

/// The arguments of a restore.
#[derive(Clone, Default, Debug)]
pub struct RestoreOptions {
    /// The name that the topic had.
    pub topic: String,
    /// The topic's old id, which is needed if several topics had the name.
    pub topic_id: Option<TopicId>,
    /// The name to restore the topic under, if it is not the old one.
    pub new_name: Option<String>,
    /// The settings that differ from the old ones.
    pub settings: Vec<(String, String)>,
    /// The replication factor, or `None` for the cluster's default.
    pub replicas: Option<i16>,
    /// The keys of the objects with which some partitions end, relative to the prefix.
    pub from: Vec<String>,
    /// The rule for the other partitions that have several histories.
    pub history_rule: Option<HistoryRule>,
    /// Whether the restore continues after offsets that are missing between two objects.
    pub skips_gaps: bool,
    /// The limit in bytes per second.
    pub rate: Option<u64>,
}

/// The topic that a restore creates, and the objects that it reads.
#[derive(Debug)]
pub struct RestorePlan {
    /// The topic's old id.
    pub topic_id: TopicId,
    pub new_topic: NewTopic,
    /// The records that are left out, and how to restore them instead.
    pub warnings: Vec<String>,
    /// The history that the options choose, for each partition that has several.
    pub choices: Vec<HistorySummary>,
    pub(super) options: RestoreOptions,
    /// The partitions that have objects, in ascending order.
    pub(super) histories: Vec<PartitionHistory>,
}

impl RestoreOptions {
    /// Returns the name of the topic that the restore creates.
    pub(super) fn restored_name(&self) -> &str {
        self.new_name.as_ref().unwrap_or(&self.topic)
    }

    /// Returns the topic's old id, if `topic_id` or `from` names it.
    pub(super) fn named_topic_id(&self) -> Result<Option<TopicId>, Error> {
        let first = self.last_objects()?.into_keys().next();
        Ok(self.topic_id.or(first.map(|prefix| prefix.topic_id)))
    }

    /// Parses the keys of `from`, which must be of different partitions of one topic.
    fn last_objects(&self) -> Result<BTreeMap<PartitionPrefix, ObjectName>, Error> {
        let mut objects = BTreeMap::new();
        let mut topic_id = self.topic_id;
        for key in &self.from {
            let invalid =
                |reason| Error::new(ErrorKind::Invalid, format!("--from {key}: {reason}"));
            let (prefix, name) = parse_object_key(key)
                .filter(|(_, name)| name.kind != ObjectKind::Index)
                .ok_or_else(|| invalid("give a data object's key without the prefix: TOPIC_ID/PARTITION/NEXT-EPOCH-RANDOM"))?;

            if *topic_id.get_or_insert(prefix.topic_id) != prefix.topic_id {
                return Err(invalid("another argument names a different topic id"));
            }
            if objects.insert(prefix, name).is_some() {
                return Err(invalid("give at most one key per partition"));
            }
        }

        Ok(objects)
    }

    /// Returns the settings of the restored topic.
    fn restored_settings(&self, old: &TopicSummary) -> Vec<(String, String)> {
        let mut settings: BTreeMap<_, _> = old.settings.iter().cloned().collect_tree();
        // This cluster's registry may be another, or none, so its producers' ids would be refused.
        settings.retain(|name, _| !VALIDATION_SETTINGS.as_flattened().contains(&name.as_str()));
        // Tiering has implied this policy, and the new cluster's default may be to compact.
        settings.entry("cleanup.policy".to_owned()).or_insert_with(|| "delete".to_owned());

        settings.extend(REPLACED_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())));
        settings.extend(self.settings.iter().cloned());
        settings.into_iter().collect()
    }
}

impl RestorePlan {
    /// Returns the size of the batches in all objects to restore.
    pub fn bytes(&self) -> u64 {
        self.histories.iter().map(PartitionHistory::bytes).fold(0, u64::saturating_add)
    }

    /// Returns the outcome for each partition with objects, if all of those are intact.
    pub fn expected_partitions(&self) -> Vec<RestoredPartition> {
        self.histories.iter().map(RestoredPartition::expected).collect()
    }

    /// Checks that no partition has a gap, unless gaps are to be skipped.
    ///
    /// # Errors
    /// `Refused`, with the first gap.
    pub fn check_gaps(&self) -> Result<(), Error> {
        let first_gap =
            |history: &PartitionHistory| Some(history.gap_error(&history.gaps().next()?));
        let error = self.histories.iter().find_map(first_gap);
        error.filter(|_| !self.options.skips_gaps).map_or(Ok(()), Err)
    }

    /// Plans the restore of the topic with this old id.
    pub(super) async fn read(
        bucket: &SourceBucket,
        options: &RestoreOptions,
        topic_id: TopicId,
    ) -> Result<Self, Error> {
        let HistoryChoices { histories, chosen, undecided } =
            read_partitions(bucket, options, topic_id).await?;
        if !undecided.is_empty() {
            let remedy = match options.history_rule {
                Some(_) => {
                    "--history does not decide between these: name one per partition with --from"
                }
                None => "Name one per partition with --from, or state a rule with --history",
            };
            let message = format!(
                "the bucket has several histories of topic '{}', with different records. {remedy}",
                options.topic
            );
            return Err(Error::new(ErrorKind::AmbiguousHistory(undecided), message));
        }

        // Partitions are only ever added, so their count orders footers better than a clock does.
        let newest = histories
            .iter()
            .max_by_key(|history| {
                (history.topic.partition_count, history.rows.last().map(|row| row.retention_time))
            })
            .ok_or_else(|| {
                Error::new(ErrorKind::Refused, "the topic's objects were deleted just now")
            })?;
        Ok(Self {
            topic_id,
            new_topic: NewTopic {
                name: options.restored_name().to_owned(),
                partitions: Some(i32::try_from(newest.topic.partition_count).unwrap_or(i32::MAX)),
                replicas: options.replicas,
                configs: options.restored_settings(&newest.topic),
            },
            warnings: collect_warnings(&histories, newest.topic.partition_count),
            choices: chosen,
            options: options.clone(),
            histories,
        })
    }

    /// Returns a partition's history, if it has objects.
    pub(super) fn history(&self, partition: PartitionIndex) -> Option<&PartitionHistory> {
        let index =
            self.histories.binary_search_by_key(&partition, |history| history.prefix.partition);
        self.histories.get(index.ok()?)
    }
}

/// Finds the histories of each partition of a topic, and applies the operator's choices.
async fn read_partitions(
    bucket: &SourceBucket,
    options: &RestoreOptions,
    topic_id: TopicId,
) -> Result<HistoryChoices, Error> {
    let last_objects = options.last_objects()?;
    let directories = bucket.directories(topic_directory(topic_id)).await?;
    let listed =
        directories.iter().filter_map(|directory| PartitionPrefix::parse_directory(directory));
    let prefixes: BTreeSet<_> = listed.chain(last_objects.keys().copied()).collect_tree();

    let reads = prefixes.into_iter().map(async |prefix| {
        let from = last_objects.get(&prefix).copied();
        let objects = PartitionObjects::list(bucket, prefix).await?;
        Ok((prefix, from, find_histories(bucket, &objects, from).await?))
    });
    let mut partitions = join_bounded(reads).await?;
    partitions.cold_sort_by_key(|(prefix, ..)| *prefix);

    let mut choices = HistoryChoices::default();
    for (_, from, histories) in partitions {
        choices.add_partition(histories, from, options.history_rule);
    }
    Ok(choices)
}

/// Returns the warnings of all partitions.
fn collect_warnings(histories: &[PartitionHistory], partition_count: u32) -> Vec<String> {
    let mut warnings = Vec::new();
    for history in histories {
        let partition = history.prefix.partition;
        warnings
            .extend(history.warnings.iter().map(|text| format!("partition {partition}: {text}")));
    }

    if histories.len() < partition_count as usize {
        warnings.push(format!("intact objects exist for {} of {partition_count} partitions. The others start empty, at offset 0", histories.len()));
    }
    warnings
}
