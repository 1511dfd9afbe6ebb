//! Committed changes of the metadata, on their way to every core of this node.
//!
//! The metadata's core applies the records once. All others take its image as it is, so a node has one.

use std::sync::Arc;

use corelog_base::TopicId;
use corelog_cluster::{Admitted, Change, Image, Record};

use super::deleted::deleted_by;
use crate::step::message::{News, Step};

/// What the controller has to tell, in the order of the log.
pub(crate) struct Published {
    /// Counts the updates of this process from 1.
    pub(crate) version: u64,
    pub(crate) fresh: Fresh,
}

pub(crate) enum Fresh {
    Records(Vec<Record>),
    /// Topics that were deleted before this node's present start, with their names.
    Deleted(Vec<(TopicId, String)>),
    /// All that was committed before this node's present start has been applied.
    Complete,
}

impl Fresh {
    /// `image` holds all that was told before.
    pub(crate) fn step(self, image: &Arc<Image>) -> Step {
        match self {
            // Some entries only show who leads.
            Self::Records(records) if records.is_empty() => {
                Step::Image(Arc::clone(image), News::default())
            }
            Self::Records(records) => {
                let mut next = Image::clone(image);
                let mut news = News::default();
                for record in &records {
                    news.take(&mut next, record);
                }
                Step::Image(Arc::new(next), news)
            }
            Self::Deleted(topics) => Step::Deleted(topics),
            Self::Complete => Step::Complete,
        }
    }
}

impl News {
    fn take(&mut self, image: &mut Image, record: &Record) {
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

/// The topics that a snapshot of the metadata does not have any more: a replica that was away has not heard of their
/// end.
fn gone_with(image: &Image, record: &Record) -> Vec<Change> {
    let Record::Snapshot(_) = record else {
        return Vec::new();
    };
    let mut next = Image::default();
    let _ = next.apply(record);
    let gone = image
        .topics()
        .filter(|topic| next.topic(topic.id).is_none());
    let gone = gone.map(|topic| Change::TopicDeleted {
        topic: topic.id,
        groups: topic
            .partitions()
            .iter()
            .map(|p| (p.index, p.group))
            .collect(),
    });
    gone.collect()
}
