//! Starts, informs and ends the partitions' tasks, and logs how far they are.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{PartitionIndex, Role, TopicId};
use corelog_client::{MirroredTopic, TopicPartition};
use tokio::sync::watch;
use tokio::time::Instant;

use super::engine::Engine;
use super::job::{Duty, Job, TopicJob};
use super::partition;
use super::progress::{Claim, Tracker};
use super::topics::{AllFacts, Topics};
use super::view::{Direction, View};
use crate::rules::Stop;
use crate::{Error, Note, Step};

const PROGRESS_EVERY: Duration = Duration::from_secs(10);

pub(crate) struct Jobs {
    engine: Arc<Engine>,
    direction: Direction,
    facts: watch::Receiver<AllFacts>,
    /// By topic, generation and partition.
    tasks: BTreeMap<(TopicId, u32, i32), Task>,
    /// The last line on progress.
    logged: (String, Instant),
}

/// The task ends when this is dropped.
struct Task {
    job: watch::Sender<Job>,
    tracker: Tracker,
}

impl Jobs {
    pub(crate) fn new(topics: &Topics) -> Self {
        Self {
            engine: Arc::clone(&topics.engine),
            direction: topics.direction.clone(),
            facts: topics.facts.subscribe(),
            tasks: BTreeMap::new(),
            logged: (String::new(), Instant::now()),
        }
    }

    pub(crate) async fn follow(mut self) -> Result<(), Error> {
        loop {
            self.assign();
            self.log_progress();
            tokio::select! {
                biased;
                Ok(()) = self.direction.from.changed() => {}
                Ok(()) = self.direction.to.changed() => {}
                Ok(()) = self.facts.changed() => {}
                else => return Ok(()),
            }
        }
    }

    fn assign(&mut self) {
        let topics = self.direction.topics();
        let (from, to) = self.direction.views();
        let mut before = mem::take(&mut self.tasks);
        for topic in topics {
            let Some(shared) = self.topic_job(&topic, &from) else {
                continue;
            };
            let theirs = from
                .partition_count(&topic.name, shared.source)
                .filter(|count| *count > 0);
            for index in 0..i32::try_from(topic.partitions).unwrap_or(0) {
                let at = TopicPartition::new(&topic.name, PartitionIndex(index));
                // The partition was added after the promotion.
                let is_only_here =
                    shared.duty == Duty::Watch && theirs.is_some_and(|count| index >= count);
                let job = Job {
                    from: if is_only_here {
                        Err(Stop::Deleted.into())
                    } else {
                        from.leader(&at, shared.source)
                    },
                    to: to.leader(&at, topic.id).map_err(|_| to.offline()),
                    at: Arc::new(at),
                    topic: Arc::clone(&shared),
                };
                let key = (topic.id, shared.generation, index);
                let task = before
                    .remove(&key)
                    .unwrap_or_else(|| self.start(job.clone()));
                task.job
                    .send_if_modified(|known| mem::replace(known, job) != *known);
                self.tasks.insert(key, task);
            }
        }
    }

    /// None if the topic belongs to the way back.
    fn topic_job(&self, topic: &MirroredTopic, from: &View) -> Option<Arc<TopicJob>> {
        let target = &topic.target;
        let promoted = from
            .mirrors
            .get(&topic.name)
            .filter(|_| self.direction.is_back);
        let note = Note::of(&promoted.unwrap_or(topic).target).ok()?;
        let step = note.step;
        let duty = match (target.role, step) {
            (Role::Mirror, Step::Promoting | Step::FailingBack) => Duty::Finish,
            (Role::Mirror, _) => Duty::Mirror,
            // The records that went back lie beyond the promotion offset, and are not stranded.
            (Role::Writable, _) if note.has_ended_reverse => return None,
            (Role::Writable, _) if !target.reverse && step != Step::FailingBack => Duty::Watch,
            _ => return None,
        };
        let facts = self.facts.borrow().get(&target.source).cloned();
        Some(Arc::new(TopicJob {
            id: topic.id,
            source: target.source,
            generation: target.generation,
            duty,
            promoted_generation: promoted.map(|topic| topic.target.generation),
            source_has_role: from.mirrors.contains_key(&topic.name),
            facts: facts.filter(|_| duty != Duty::Watch),
        }))
    }

    fn start(&self, job: Job) -> Task {
        let (job, jobs) = watch::channel(job);
        let tracker = Tracker::default();
        tokio::spawn(partition::serve(
            Arc::clone(&self.engine),
            jobs,
            tracker.clone(),
        ));
        Task { job, tracker }
    }

    fn log_progress(&mut self) {
        let now = Instant::now();
        let mut count = 0;
        let mut current = 0;
        let mut standby = 0;
        let mut left = 0_u64;
        for task in self
            .tasks
            .values()
            .filter(|task| task.job.borrow().topic.duty != Duty::Watch)
        {
            let progress = task.tracker.lock();
            count += 1;
            match progress.claim {
                Claim::Standby => standby += 1,
                Claim::Held if progress.keeps_up(now) => current += 1,
                _ => left = left.saturating_add(progress.lag_records()),
            }
        }
        let mut line = format!(
            "{current} of {count} partitions are up to date at the {}",
            self.engine.to.side.name
        );
        if left > 0 {
            line += &format!("; {left} offsets are left to mirror");
        }
        if standby > 0 {
            line += &format!("; standing by for {standby}, which another process mirrors");
        }
        let is_due = current + standby == count || now - self.logged.1 >= PROGRESS_EVERY;
        if count > 0 && is_due && line != self.logged.0 {
            tracing::info!("{line}");
            self.logged = (line, now);
        }
    }
}
