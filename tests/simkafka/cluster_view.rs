//! Reads all that a client can see of a cluster.

use std::collections::BTreeMap;

use corelog_base::Offset;
use corelog_client::{
    Client, Commit, ConfigResource, Error, Isolation, OffsetAt, TopicFilter, TopicPartition,
};
use corelog_record::{Aborted, OwnedRecord, batches, owned_section, read_owned};

const FETCH_BYTES_MAX: u32 = 1 << 20;

/// Committed offsets and their metadata, by group and partition.
pub type GroupOffsets = BTreeMap<(&'static str, TopicPartition), Commit>;

/// The topics that are not internal, and the offsets of groups.
#[derive(Default, Debug)]
pub struct ClusterView {
    pub topics: BTreeMap<String, TopicView>,
    pub offsets: GroupOffsets,
}

#[derive(Default, Debug)]
pub struct TopicView {
    /// All effective values.
    pub settings: BTreeMap<String, String>,
    pub partitions: Vec<PartitionView>,
}

/// A partition as a consumer with `read_committed` gets it.
#[derive(Default, Debug)]
pub struct PartitionView {
    pub start: Offset,
    pub last_stable: Offset,
    pub end: Offset,
    pub records: Vec<OwnedRecord>,
}

impl ClusterView {
    pub(crate) async fn read(client: &Client, groups: &[&'static str]) -> Result<Self, Error> {
        let mut view = Self::default();
        for group in groups {
            for (at, commit) in client.commits(group).await? {
                view.offsets.insert((group, at), commit);
            }
        }
        for (name, metadata) in client.metadata(TopicFilter::All).await?.topics {
            if metadata.internal {
                continue;
            }
            let mut topic = TopicView::default();
            for entry in client
                .describe_configs(&ConfigResource::Topic(name.clone()))
                .await?
            {
                topic
                    .settings
                    .insert(entry.name, entry.value.unwrap_or_default());
            }
            for index in metadata.partitions.into_keys() {
                let at = TopicPartition::new(&name, index);
                topic
                    .partitions
                    .push(PartitionView::read(client, &at).await?);
            }
            view.topics.insert(name, topic);
        }
        Ok(view)
    }
}

impl PartitionView {
    async fn read(client: &Client, at: &TopicPartition) -> Result<Self, Error> {
        let list = async |which| {
            let mut found = client
                .list_offsets(vec![(at.clone(), which)], Isolation::Uncommitted)
                .await;
            found
                .remove(0)
                .1
                .map(|found| found.offset.unwrap_or_default())
        };
        let end = list(OffsetAt::Latest).await?;
        let start = list(OffsetAt::Earliest).await?;
        let mut view = Self {
            start,
            last_stable: end,
            end,
            records: Vec::new(),
        };
        let mut position = start;
        loop {
            let fetched = client
                .fetch_raw(at, position, Isolation::Committed, FETCH_BYTES_MAX)
                .await?;
            view.last_stable = fetched.last_stable;
            let mut aborted = Aborted::new(fetched.aborted);
            for batch in batches(&fetched.batches) {
                let (header, bytes) = batch?;
                let section =
                    owned_section(&fetched.batches.slice_ref(bytes), FETCH_BYTES_MAX as usize)?;
                let records: Vec<_> =
                    read_owned(&header, &section, position).collect::<Result<_, _>>()?;
                let is_control = header.attributes.is_control();
                let marker = records.first().filter(|_| is_control);
                if !aborted.hides(&header, marker.and_then(|marker| marker.key.as_deref()))
                    && !is_control
                {
                    view.records.extend(records);
                }
                position = header.next_offset();
            }
            if position >= view.last_stable || fetched.batches.is_empty() {
                return Ok(view);
            }
        }
    }
}
