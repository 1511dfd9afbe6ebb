//! Starts, updates and ends the partitions' tasks, and logs their progress.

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

/// The minimum interval of log lines on progress, while some partitions are behind.
const PROGRESS_EVERY/*>PROGRESS_LOG_INTERVAL*/: Duration = Duration::from_secs(10);

/// Runs one task per partition of a direction, and keeps each task's job current.
pub(crate) struct Jobs/*>JobSupervisor*/ {
    engine: Arc<Engine>,
    direction: Direction,
    facts/*>settings*/: watch::Receiver<AllFacts>,
    /// The running tasks, by topic id, generation and partition index.
    tasks: BTreeMap<(TopicId, u32, i32), Task>,
    /// The last log line on progress, and its time.
    logged/*>last_logged*/: (String, Instant),
}

/// A handle to a partition's task, which ends when this is dropped.
struct Task/*>PartitionTaskHandle*/ {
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

    /// Updates the jobs whenever a cluster's view or a topic's settings change.
    pub(crate) async fn follow/*>run*/(mut self) -> Result<(), Error> {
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

    /// Sends each partition's task its current job, starts missing tasks, and ends obsolete ones.
    fn assign/*>update_jobs*/(&mut self) {
        let topics = self.direction.topics();
        let (sender, receiver) = self.direction.views();
        let mut previous = mem::take(&mut self.tasks);
        for topic in topics {
            let Some(topic_job) = self.topic_job(&topic, &sender) else {
                continue;
            };
            let sender_count = sender
                .partition_count(&topic.name, topic_job.source)
                .filter(|count| *count > 0);
            for index in 0..i32::try_from(topic.partitions).unwrap_or(0) {
                let partition = TopicPartition::new(&topic.name, PartitionIndex(index));
                // The partition was added after the promotion.
                let is_only_at_receiver =
                    topic_job.duty == Duty::Watch && sender_count.is_some_and(|count| index >= count);
                let job = Job {
                    from: if is_only_at_receiver {
                        Err(Stop::Deleted.into())
                    } else {
                        sender.leader(&partition, topic_job.source)
                    },
                    to: receiver.leader(&partition, topic.id).map_err(|_| receiver.offline()),
                    at: Arc::new(partition),
                    topic: Arc::clone(&topic_job),
                };
                let key = (topic.id, topic_job.generation, index);
                let task = previous
                    .remove(&key)
                    .unwrap_or_else(|| self.start(job.clone()));
                task.job
                    .send_if_modified(|current| mem::replace(current, job) != *current);
                self.tasks.insert(key, task);
            }
        }
    }

    /// Builds the job that a topic's partitions share. Returns `None` if this direction has nothing
    /// to do, as for a topic that is mirrored in reverse.
    fn topic_job(&self, topic: &MirroredTopic, sender: &View) -> Option<Arc<TopicJob>> {
        let target = &topic.target;
        let promoted = sender
            .mirrors
            .get(&topic.name)
            .filter(|_| self.direction.is_back);
        let note = Note::of(&promoted.unwrap_or(topic).target).ok()?;
        let step = note.step;
        let mode = match (target.role, step) {
            (Role::Mirror, Step::Promoting | Step::FailingBack) => Duty::Finish,
            (Role::Mirror, _) => Duty::Mirror,
            // Records that were mirrored back lie beyond the promotion offset, but are not
            // stranded.
            (Role::Writable, _) if note.has_ended_reverse => return None,
            (Role::Writable, _) if !target.reverse && step != Step::FailingBack => Duty::Watch,
            _ => return None,
        };
        let settings = self.facts.borrow().get(&target.source).cloned();
        Some(Arc::new(TopicJob {
            id: topic.id,
            source: target.source,
            generation: target.generation,
            duty: mode,
            promoted_generation: promoted.map(|topic| topic.target.generation),
            source_has_role: sender.mirrors.contains_key(&topic.name),
            facts: settings.filter(|_| mode != Duty::Watch),
        }))
    }

    /// Spawns the task of one partition.
    fn start/*>spawn_task*/(&self, job: Job) -> Task {
        let (job, jobs) = watch::channel(job);
        let tracker = Tracker::default();
        tokio::spawn(partition::serve(
            Arc::clone(&self.engine),
            jobs,
            tracker.clone(),
        ));
        Task { job, tracker }
    }

    /// Logs how many partitions are up to date, if the line has changed and is due.
    fn log_progress(&mut self) {
        let now = Instant::now();
        let mut count = 0;
        let mut up_to_date = 0;
        let mut standby = 0;
        let mut offsets_left = 0_u64;
        for task in self
            .tasks
            .values()
            .filter(|task| task.job.borrow().topic.duty != Duty::Watch)
        {
            let progress = task.tracker.lock();
            count += 1;
            match progress.claim {
                Claim::Standby => standby += 1,
                Claim::Held if progress.keeps_up(now) => up_to_date += 1,
                _ => offsets_left = offsets_left.saturating_add(progress.lag_records()),
            }
        }
        let mut line = format!(
            "{up_to_date} of {count} partitions are up to date at the {}",
            self.engine.to.side.name
        );
        if offsets_left > 0 {
            line += &format!("; {offsets_left} offsets are left to mirror");
        }
        if standby > 0 {
            line += &format!("; standing by for {standby}, which another process mirrors");
        }
        let is_due = up_to_date + standby == count || now - self.logged.1 >= PROGRESS_EVERY;
        if count > 0 && is_due && line != self.logged.0 {
            tracing::info!("{line}");
            self.logged = (line, now);
        }
    }
}
