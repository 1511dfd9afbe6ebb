//! Finds the leaders that can't serve the records which only the bucket has.
//!
//! A failed read, or any other failing request of the node, is only a suspicion. The leader then
//! *probes* the object, by reading one byte, until that succeeds. So a problem neither needs a
//! consumer, nor ends because other objects are readable. A healthy node sends no probe.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{ColdSort, GroupId, Monotonic, NodeId, Offset};
use corelog_rt::{Shared, join_all};
use corelog_tier::{ByteRange, row_at};

use super::object_reader::{ObjectReader, RowContent};
use super::owner::has_failed_check;
use crate::Error;
use crate::core::core::Core;
use crate::core::health::call_all;
use crate::core::peers::cluster_supports_call;
use crate::remote::{Call, PeerRequest, PeerResponse};
use crate::status::tier::UnreadableRecords;
use crate::step::message::{METADATA_CORE, ReplyTo, ShardReply};
use crate::view::View;

/// The bounds of the time between two rounds. Within them, it equals the commit interval.
const ROUND_INTERVAL_MIN: Duration = Duration::from_secs(1);
const ROUND_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The most partitions that a core probes at once.
const CONCURRENT_PROBES_MAX: usize = 16;
/// The most other nodes that try to read an object.
const OTHER_NODES_MAX: usize = 3;
const PEER_WAIT_MAX: Duration = Duration::from_secs(5);

/// The partitions of one core in which a read from the bucket has failed, and no probe has
/// succeeded since.
pub(super) struct FailedReads(Shared<BTreeMap<GroupId, FailedRead>>);

#[derive(Clone)]
struct FailedRead {
    offset: Offset,
    error: String,
    /// The time of the last probe, and the key at which it has failed.
    last_probe: Option<(Monotonic, String)>,
    /// The conclusion, once two probes in a row have failed.
    unreadable: Option<UnreadableRecords>,
}

impl FailedReads {
    pub(super) fn new() -> Self {
        Self(Shared::new(BTreeMap::new()))
    }

    /// Records that the object with `offset` could not be read. A lost one has its own report.
    pub(super) fn record(&self, group: GroupId, offset: Offset, error: &corelog_tier::Error) {
        if error.is_object_lost() {
            return;
        }

        self.0.with(|reads| {
            let read = reads.entry(group).or_insert(FailedRead {
                offset,
                error: String::new(),
                last_probe: None,
                unreadable: None,
            });
            read.error = error.to_string();
        });
    }

    /// Returns why a partition's old records are unreadable, if probes have confirmed that.
    pub(super) fn unreadable(&self, group: GroupId) -> Option<UnreadableRecords> {
        self.get(group)?.unreadable
    }

    /// Returns the error of any partition whose old records are unreadable.
    pub(super) fn lasting_error(&self) -> Option<String> {
        self.0.with(|reads| {
            let unreadable = reads.values().find_map(|read| read.unreadable.as_ref())?;
            Some(unreadable.error.clone())
        })
    }

    fn get(&self, group: GroupId) -> Option<FailedRead> {
        self.0.with(|reads| reads.get(&group).cloned())
    }

    /// Returns the partitions, beginning with the one that has waited longest for a probe.
    fn suspects(&self) -> Vec<GroupId> {
        self.0.with(|reads| {
            let mut groups = Vec::from_iter(reads.keys().copied());
            groups.cold_sort_by_key(|group| reads[group].last_probe.as_ref().map(|(at, _)| *at));
            groups
        })
    }
}

/// Probes the suspected partitions of this core in rounds, for ever.
pub(super) async fn run(core: Rc<Core>) {
    let failed = &core.tier.failed_reads;
    let interval = core.tier.options.commit_interval();
    loop {
        core.rt
            .sleep(interval.clamp(ROUND_INTERVAL_MIN, ROUND_INTERVAL_MAX))
            .await;

        // An outage costs few requests per round, and its end clears all partitions in one round.
        for groups in failed.suspects().chunks(CONCURRENT_PROBES_MAX) {
            join_all(groups.iter().map(|group| probe(&core, *group))).await;
            if groups.iter().all(|group| failed.get(*group).is_some()) {
                break;
            }
        }

        if core.tier.recent_error(core.rt.now()).is_some() || has_failed_check(&core).await {
            let unsuspected = core.view(|view| {
                let groups = view.replicas.keys().copied();
                let groups = groups.filter(|group| {
                    serves_from_bucket(view, *group) && failed.get(*group).is_none()
                });
                Vec::from_iter(groups.take(CONCURRENT_PROBES_MAX))
            });
            join_all(unsuspected.iter().map(|group| probe(&core, *group))).await;
        }
    }
}

/// Responds to another node whether this one can read an object.
pub(in crate::core) fn probe_for_peer(core: &Rc<Core>, reply_to: ReplyTo, key: String) {
    let task_core = Rc::clone(core);
    core.spawn_tier_task(async move {
        let is_readable = match task_core.bucket() {
            Some(bucket) => bucket.get(&key, ByteRange::Positions(0..1)).await.is_ok(),
            None => false,
        };
        task_core.respond_to_peer(reply_to, PeerResponse::ObjectProbed { is_readable });
    });
}

/// Returns whether this core leads the partition, and only the bucket has some of its records.
fn serves_from_bucket(view: &View<'_>, group: GroupId) -> bool {
    view.replicas.get(&group).is_some_and(|replica| {
        let partition = replica.partition();
        partition.leading_epoch().is_some() && partition.visible_start() < partition.local_start()
    })
}

/// Probes a partition where its read has failed, or else at its start, and records the result.
async fn probe(core: &Rc<Core>, group: GroupId) {
    let earlier = core.tier.failed_reads.get(group);
    let offset = earlier.as_ref().map_or(Offset(0), |read| read.offset);

    // The others read between two probes. So the end of an outage doesn't look like this node's
    // own fault.
    let other_reader = match earlier.and_then(|read| read.last_probe) {
        Some((_, key)) => find_other_reader(core, group, &key).await,
        None => None,
    };
    let failing_key = find_failing_key(core, group, offset).await;

    core.tier.failed_reads.0.with(|reads| {
        let Some((key, read)) = failing_key.zip(reads.get_mut(&group)) else {
            reads.remove(&group);
            return;
        };
        if read.last_probe.replace((core.rt.now(), key)).is_some() {
            let error = read.error.clone();
            read.unreadable = Some(UnreadableRecords {
                error,
                other_reader,
            });
        }
    });
}

/// Descends to the data object with `offset`. Returns the key of an object that is unreachable.
async fn find_failing_key(core: &Rc<Core>, group: GroupId, offset: Offset) -> Option<String> {
    if !core.view(|view| serves_from_bucket(view, group)) {
        return None;
    }
    let reader = ObjectReader::new(core, group)?;
    let offset = offset.max(reader.offsets.start);

    let mut row = *row_at(&reader.rows, offset)?;
    let error = loop {
        match reader.open(&row).await {
            Ok(RowContent::Rows(rows)) => row = *row_at(&rows, offset)?,
            // The footer may have come from the cache.
            Ok(RowContent::Data(_)) => break reader.download(&row, 0..1).await.err()?,
            Err(error) => break error,
        }
    };
    (error == Error::OffsetNotAvailable).then(|| reader.prefix.key(row.name))
}

/// Returns a node that could take over the partition, and can read the object with this key.
async fn find_other_reader(core: &Core, group: GroupId, key: &str) -> Option<NodeId> {
    if !cluster_supports_call(core, Call::ProbeObject) {
        return None;
    }

    let targets = core.view(|view| {
        let key = view.replicas.get(&group)?.assignment.key;
        let partition = view.image.topic(key.topic)?.partition(key.partition)?;
        let mut nodes = view.other_nodes();
        nodes.retain(|node| view.can_reach(*node) && !view.image.is_drained(*node));
        nodes.cold_sort_by_key(|node| !partition.has_replica_on(*node));
        nodes.truncate(OTHER_NODES_MAX);
        Some(BTreeSet::from_iter(
            nodes.into_iter().map(|node| (node, METADATA_CORE)),
        ))
    })?;

    let request = || PeerRequest::ProbeObject(key.to_owned());
    let replies = call_all(core, targets, PEER_WAIT_MAX, request).await;
    replies
        .into_iter()
        .find_map(|((node, _), reply)| match reply? {
            ShardReply::Remote(PeerResponse::ObjectProbed { is_readable: true }) => Some(node),
            _ => None,
        })
}
