//! Appends changes to `_schemas`, and gives new ids.
//!
//! A write reads to the high watermark, decides, and appends one batch on condition that the log
//! still ends there. After a refusal or an unknown outcome it starts again. So each decision rests
//! on the whole log before it, whichever nodes write at the same time.

use std::sync::OnceLock;
use std::time::Duration;

use corelog_base::{LeaderEpoch, MirrorRole, NodeId, entropy};
use corelog_broker::{Broker, admin_requests};
use corelog_cluster::{
    Durability, MetadataImage, PolicyRequest, SCHEMAS_TOPIC, SchemaIdGuard, TopicSpec,
};
use corelog_record::{BatchBuilder, Codec};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::audit::PendingAudit;
use crate::error::{RefusalCode, RegistryError, Result};
use crate::follower::{LogPosition, TopicFollower, still_loading, store_failed};
use crate::records::NewRecord;
use crate::state::RegistryState;

/// How long a write is attempted.
const WRITE_TIME_MAX: Duration = Duration::from_secs(10);
/// How long the controller may take for a change of the metadata.
pub(crate) const METADATA_CHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after an attempt that has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The time between two appends of one node. Without it, the leader's own node would always be
/// first, and could starve the others.
const APPEND_GAP: Duration = Duration::from_millis(3);

/// The one writer of a node.
pub(crate) struct TopicWriter {
    /// The time of the next attempt. The lock makes this node's writes take turns.
    next_attempt: Mutex<Instant>,
}

/// A decision: the records to append, if any, and the result for the client.
pub(crate) struct Change<T> {
    pub(crate) records: Vec<NewRecord>,
    /// The highest id in `records`, or 0.
    pub(crate) id: i32,
    pub(crate) result: T,
}

/// What a decision may rest on.
pub(crate) struct WriteView<'a> {
    pub(crate) state: &'a RegistryState,
    pub(crate) guard: SchemaIdGuard,
    /// The id to which this node has skipped since it loaded `state`.
    skipped_to: &'a OnceLock<i32>,
}

/// What an attempt does after its decision.
enum Step {
    Finish,
    ChangeMetadata(PolicyRequest),
    CreateTopic,
    Append(LogPosition),
}

/// How an attempt has ended.
enum Attempt<T> {
    /// The decision needs no records.
    Unchanged(T),
    Appended(T),
    /// The log or the metadata has changed, so the decision must be made again.
    Again,
}

impl<T> Change<T> {
    /// Returns a change that gives no id.
    pub(crate) fn new(records: Vec<NewRecord>, result: T) -> Self {
        Self { records, id: 0, result }
    }
}

impl WriteView<'_> {
    /// Returns an id that no known schema has ever had, in any context.
    ///
    /// The loaded topic may come from a backup, or be new beside the records of another registry.
    /// So the first id after each load skips some.
    pub(crate) fn new_id(&self) -> Result<i32> {
        if self.guard.needs_floor {
            return Err(RefusalCode::NotPermitted.because(format!(
                "{NEEDS_FLOOR}: {}, with an N above every id in use",
                floor_command()
            )));
        }

        let highest = self.state.highest_id();
        let skipped_to = *self.skipped_to.get_or_init(|| self.skip_ids(highest));
        let id = self.guard.id_after(highest.max(skipped_to));
        id.ok_or_else(|| RefusalCode::NotPermitted.because("all ids are used up"))
    }

    /// Returns an id beyond those that another history has probably given after `highest`.
    pub(crate) fn skip_ids(&self, highest: i32) -> i32 {
        self.guard.skip_ids(highest, corelog_tls::now(), entropy())
    }
}

impl TopicWriter {
    pub(crate) fn new() -> Self {
        Self { next_attempt: Mutex::new(Instant::now()) }
    }

    /// Appends what `decide` returns for the current state, and returns its result. `decide` runs
    /// again for each attempt.
    ///
    /// # Errors
    /// Those of `decide`. `NotPermitted` if the topic can't be written. After `Unavailable` the
    /// change may still take effect.
    pub(crate) async fn write<T>(
        &self,
        follower: &TopicFollower,
        node: NodeId,
        mut audit: PendingAudit<'_>,
        decide: impl Fn(&WriteView<'_>) -> Result<Change<T>>,
    ) -> Result<T> {
        let deadline = Instant::now() + WRITE_TIME_MAX;
        let mut last_error = store_failed("too many writes are waiting");
        // The result of an append whose outcome is unknown.
        let mut uncertain = None;

        let attempts = async {
            let mut next_attempt = self.next_attempt.lock().await;
            loop {
                if Instant::now() < *next_attempt {
                    sleep_until(*next_attempt).await;
                }
                match attempt(follower, node, &decide, &mut audit, &mut uncertain).await {
                    Ok(Attempt::Unchanged(result)) => return Ok((result, false)),
                    Ok(Attempt::Appended(result)) => {
                        *next_attempt = Instant::now() + APPEND_GAP;
                        return Ok((result, true));
                    }
                    Ok(Attempt::Again) => {
                        last_error = store_failed("other nodes keep writing to it")
                    }
                    Err(error) if error.is_retriable() => {
                        last_error = error;
                        sleep(RETRY_PAUSE).await;
                    }
                    // A deletion that has taken effect finds nothing to delete the second time.
                    Err(error) if error.is_miss() => {
                        return Ok((uncertain.take().ok_or(error)?, false));
                    }
                    Err(error) => return Err(error),
                }
            }
        };
        let result = timeout_at(deadline, attempts).await;
        let (result, has_appended) = result.map_err(|_| last_error)??;

        if has_appended {
            // Ids are looked up without catching up, so this node must apply its own change now.
            let _ = follower.catch_up().await;
        }
        Ok(result)
    }
}

/// The reason why new ids are refused, for the client and for health.
pub(crate) const NEEDS_FLOOR: &str = "the registry gives no new ids, because a failover, a recovery or a deletion may have lost some that are in use";

/// Returns the command with which an operator allows new ids again.
pub(crate) fn floor_command() -> String {
    "corelog cluster config set registry.id.floor=N".to_owned()
}

/// Decides once, and takes the next step.
async fn attempt<T>(
    follower: &TopicFollower,
    node: NodeId,
    decide: &impl Fn(&WriteView<'_>) -> Result<Change<T>>,
    audit: &mut PendingAudit<'_>,
    uncertain: &mut Option<T>,
) -> Result<Attempt<T>> {
    follower.catch_up().await?;
    let image = follower.fetch_image().await?;

    let (change, step) = {
        let replica = follower.replica();
        let guard = current_guard(&image, replica.log).filter(|_| replica.is_loaded);
        let view = WriteView {
            state: &replica.state,
            guard: guard.ok_or_else(still_loading)?,
            skipped_to: &replica.skipped_to,
        };
        let change = decide(&view)?;
        let step = next_step(&image, node, &view, replica.log, &change)?;
        (change, step)
    };

    match step {
        Step::Finish => return Ok(Attempt::Unchanged(change.result)),
        Step::ChangeMetadata(request) => change_metadata(follower, request).await?,
        Step::CreateTopic => create_topic(follower, &image).await?,
        Step::Append(log) => match append(follower, log, &change.records, audit).await {
            Ok(Appended::Yes) => return Ok(Attempt::Appended(change.result)),
            // The winner's batch is not committed yet, so reading again at once would find nothing.
            Ok(Appended::LogHasChanged) => sleep(Duration::from_millis(1)).await,
            Err(error) => {
                *uncertain = Some(change.result);
                return Err(error);
            }
        },
    }
    Ok(Attempt::Again)
}

/// Returns the guard for the log that was read. Returns `None` if the image has another log.
pub(crate) fn current_guard(
    image: &MetadataImage,
    log: Option<LogPosition>,
) -> Option<SchemaIdGuard> {
    let guard = image.schema_id_guard();
    match (image.topic_named(SCHEMAS_TOPIC), log) {
        (None, None) => Some(guard),
        (Some(topic), Some(log)) if (topic.id, guard.generation) == (log.topic, log.generation) => {
            Some(guard.for_log(log.topic, log.start))
        }
        _ => None,
    }
}

/// Returns the first thing that is missing for a change, or else its append.
fn next_step<T>(
    image: &MetadataImage,
    node: NodeId,
    view: &WriteView<'_>,
    log: Option<LogPosition>,
    change: &Change<T>,
) -> Result<Step> {
    if change.records.is_empty() {
        return Ok(Step::Finish);
    }
    check_writable(image)?;

    if !image.runs_registry(node) {
        return Ok(Step::ChangeMetadata(MetadataImage::registry_start_request(node)));
    }
    let Some(log) = log else {
        return Ok(Step::CreateTopic);
    };
    let highest_id = change.id.max(view.state.highest_id());
    let reservation = image.schema_id_reservation(view.guard, highest_id);
    Ok(reservation.map_or(Step::Append(log), Step::ChangeMetadata))
}

/// Checks that the cluster and the topic allow writes.
pub(crate) fn check_writable(image: &MetadataImage) -> Result<()> {
    if image.is_forming() {
        return Err(store_failed("the cluster is still being formed"));
    }

    let topic = image.topic_named(SCHEMAS_TOPIC);
    if topic.and_then(|topic| topic.mirror()).is_some_and(|t| t.role != MirrorRole::Writable) {
        return Err(read_only(format!(
            "{SCHEMAS_TOPIC} is a mirror, or fenced: write to the other cluster's registry, or promote it"
        )));
    }
    topic_fault(image).map_or(Ok(()), |fault| Err(read_only(fault)))
}

/// Returns why the topic could lose or hide schemas, with the remedy.
pub(crate) fn topic_fault(image: &MetadataImage) -> Option<String> {
    let topic = image.topic_named(SCHEMAS_TOPIC)?;
    let settings = topic.settings();
    let has_retention = settings.retention_age.is_some() || settings.retention_bytes.is_some();

    let fault = if topic.partition_count() > 1 {
        "_schemas needs one partition: turn the registry off, save its records, and create it again"
    } else if settings.cleanup.delete && has_retention {
        "retention would delete schemas: run `corelog topic alter _schemas -s cleanup.policy=compact`"
    } else if settings.durability != Durability::Disk {
        "a power loss would lose schemas: run `corelog topic alter _schemas -s durability=disk`"
    } else {
        return None;
    };
    Some(fault.to_owned())
}

fn read_only(reason: String) -> RegistryError {
    RefusalCode::NotPermitted.because(format!("the registry is read-only, because {reason}"))
}

/// Changes the guard or this node's report. A conflict with another node is retriable.
pub(crate) async fn change_metadata(
    follower: &TopicFollower,
    request: PolicyRequest,
) -> Result<()> {
    let change =
        async |broker: Broker| broker.change_policy(request, METADATA_CHANGE_TIMEOUT).await;
    let changed: corelog_broker::Result<()> = follower.call(change).await?.into_iter().collect();
    changed.map_err(|error| store_failed(format!("change the metadata: {error}")))
}

async fn create_topic(follower: &TopicFollower, image: &MetadataImage) -> Result<()> {
    let topics = vec![TopicSpec::for_schemas(image)];
    let request = admin_requests::CreateTopics { topics, validate_only: false };
    let outcomes =
        follower.call(async |broker| broker.admin(request, METADATA_CHANGE_TIMEOUT).await);
    let created = outcomes.await?.and_then(|all| all.into_iter().try_for_each(|one| one.map(drop)));
    created.map_err(|error| store_failed(format!("create it: {error}")))
}

/// The known outcomes of a conditional append.
enum Appended {
    Yes,
    LogHasChanged,
}

async fn append(
    follower: &TopicFollower,
    log: LogPosition,
    records: &[NewRecord],
    audit: &mut PendingAudit<'_>,
) -> Result<Appended> {
    let now = corelog_tls::now();
    let mut batch = BatchBuilder::new(Codec::None);
    batch.stamp(log.next, LeaderEpoch(0));
    for NewRecord { key, value } in records {
        batch.push(now, Some(key), value.as_deref(), &[]).map_err(store_failed)?;
    }

    let batch = batch.finish();
    audit.start(records);
    let append = async move |broker: Broker| {
        broker.append_if_unchanged(log.key(), log.generation, batch).await
    };
    match follower.call(append).await? {
        Ok(()) => {
            audit.confirm();
            Ok(Appended::Yes)
        }
        Err(corelog_broker::Error::SequenceGap) => {
            audit.refuse();
            Ok(Appended::LogHasChanged)
        }
        Err(error) => Err(store_failed(error)),
    }
}
