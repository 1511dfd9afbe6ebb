//! What a partition's task knows of both clusters. Any change starts a new session.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::{LeaderEpoch, Offset, TopicId};
use corelog_client::{MirrorAppend, TopicPartition, Wanted};

use super::link::Halt;
use crate::rules::Compaction;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Job {
    pub(super) at: Arc<TopicPartition>,
    pub(super) topic: Arc<TopicJob>,
    pub(super) from: Result<Leader, Halt>,
    pub(super) to: Result<Leader, Halt>,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) struct TopicJob {
    pub(super) id: TopicId,
    pub(super) source: TopicId,
    pub(super) generation: u32,
    pub(super) duty: Duty,
    /// On the way back, the promoted topic gets the reports too. This is its generation.
    pub(super) promoted_generation: Option<u32>,
    /// The topic that the records come from has a role, so it may have been promoted.
    pub(super) source_has_role: bool,
    /// None until the source's settings were asked for.
    pub(super) facts: Option<Result<Facts, Halt>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Duty {
    Mirror,
    /// Also fills a gap at the end of the log, because a promotion waits for equal ends.
    Finish,
    /// The topic is promoted. Looks for stranded offsets.
    Watch,
}

/// What follows from a topic's settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Facts {
    pub(super) compaction: Compaction,
    /// What the mirror doesn't follow, for people.
    pub(super) remark: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Leader {
    pub(super) address: String,
    pub(super) topic_id: TopicId,
    pub(super) epoch: LeaderEpoch,
}

impl Job {
    /// A part that carries nothing yet.
    pub(super) fn part(&self) -> MirrorAppend {
        MirrorAppend {
            topic: self.topic.id,
            partition: self.at.partition,
            generation: self.topic.generation,
            source: self.topic.source,
            batches: Vec::new(),
            log_start: None,
            progress: None,
            report: None,
            detail: None,
        }
    }

    pub(super) fn wanted(&self, leader: &Leader, from: Offset) -> Wanted {
        Wanted {
            partition: Arc::clone(&self.at),
            topic_id: leader.topic_id,
            from,
            epoch: leader.epoch,
        }
    }

    /// Whether the records go from a promoted topic to its former source.
    pub(super) fn is_way_back(&self) -> bool {
        self.topic.promoted_generation.is_some()
    }

    /// The word for the cluster that the records come from. On the way back, both clusters show
    /// the reports, and "source" would mean another cluster at each.
    pub(super) fn sender(&self) -> &'static str {
        if self.is_way_back() {
            "primary"
        } else {
            "source"
        }
    }

    /// The source's `delete.retention.ms`, if it is known to compact the topic.
    pub(super) fn delete_retention(&self) -> Option<Duration> {
        let compaction = self.topic.facts.as_ref()?.as_ref().ok()?.compaction;
        compaction
            .delete_retention
            .filter(|_| compaction.is_enabled)
    }

    pub(super) fn remark(&self) -> &str {
        match &self.topic.facts {
            Some(Ok(facts)) => &facts.remark,
            _ => "",
        }
    }
}
