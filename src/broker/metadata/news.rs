//! Turns committed metadata changes into updates for every core of this node.
//!
//! The metadata core applies the records once. All other cores share the resulting image, so a node
//! has only one.

use std::sync::Arc;

use corelog_base::TopicId;
use corelog_cluster::{Admitted, Change, Image, Record};

use super::deleted::deleted_by;
use crate::step::message::{News, Step};

/// A numbered metadata update that the controller publishes to all cores, in log order.
pub(crate) struct Published/*>PublishedUpdate*/ {
    /// The update's sequence number in this process, starting at 1.
    pub(crate) version: u64,
    pub(crate) fresh/*>content*/: Fresh,
}

/// The content of a published metadata update, before it is applied to the image.
pub(crate) enum Fresh/*>UpdateContent*/ {
    /// The records of one committed entry, or the replayed image as one snapshot record.
    Records(Vec<Record>),
    /// The ids and names of the topics that were deleted before this process started.
    Deleted(Vec<(TopicId, String)>),
    /// The metadata is current: all that was committed before this process started has been
    /// applied.
    Complete,
}

impl Fresh {
    /// Converts the update into the form that is sent to the cores. Records are applied to a copy
    /// of `image`, which must include all earlier updates.
    pub(crate) fn step/*>into_step*/(self, image: &Arc<Image>) -> Step {
        match self {
            // An empty entry only confirms the leader, so the image need not be copied.
            Self::Records(records) if records.is_empty() => {
                Step::Image(Arc::clone(image), News::default())
            }
            Self::Records(records) => {
                let mut next_image = Image::clone(image);
                let mut delta = News::default();
                for record in &records {
                    delta.take(&mut next_image, record);
                }
                Step::Image(Arc::new(next_image), delta)
            }
            Self::Deleted(topics) => Step::Deleted(topics),
            Self::Complete => Step::Complete,
        }
    }
}

impl News {
    /// Applies a record to `image`, and adds the resulting changes of topics and nodes to `self`.
    fn take/*>apply_record*/(&mut self, image: &mut Image, record: &Record) {
        // Look for deleted topics first, while the image still has them.
        self.changes.extend(gone_with(image, record));
        if let Some((id, name)) = deleted_by(record, image) {
            self.deleted.push((id, name.to_owned()));
        }
        let change = image.apply(record);
        match record {
            Record::Node(node) => self.nodes.push(node.clone()),
            Record::Admitted(admitted) => self.nodes.push(admitted.node()),
            Record::NodeRemoved(node) => self.removed.push(*node),
            _ => {}
        }
        if change == Change::Everything {
            self.nodes.extend(image.nodes().cloned());
            self.nodes.extend(image.admitted().map(Admitted::node));
        }
        self.changes.push(change);
    }
}

/// Returns a deletion for each topic of `image` that a snapshot record lacks, and nothing for other
/// records. A replica that gets a snapshot has missed the records that deleted those topics.
fn gone_with/*>deletions_implied_by*/(image: &Image, record: &Record) -> Vec<Change> {
    let Record::Snapshot(_) = record else {
        return Vec::new();
    };
    let mut snapshot_image = Image::default();
    let _ = snapshot_image.apply(record);
    let deleted = image
        .topics()
        .filter(|topic| snapshot_image.topic(topic.id).is_none());
    let deleted = deleted.map(|topic| Change::TopicDeleted {
        topic: topic.id,
        groups: topic
            .partitions()
            .iter()
            .map(|partition| (partition.index, partition.group))
            .collect(),
    });
    deleted.collect()
}
