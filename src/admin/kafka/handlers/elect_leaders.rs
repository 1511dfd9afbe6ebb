//! ElectLeaders.
//!
//! Leadership returns to the preferred replica automatically, so a preferred election only ends
//! any backoff and waits. An unclean election abandons the lost replicas of a partition that has no
//! quorum.

use std::time::Duration;

use corelog_base::{Monotonic, NodeId, OffsetNumbering, PartitionIndex, TopicId};
use corelog_broker::{Error, LeaderlessPartition, PartitionKey, RecoveryPlan, RemainingReplica};
use corelog_cluster::ErrorKind;
use corelog_front::Reply;
use corelog_front::kafka::handlers::parts::resolve_partition_key;
use corelog_front::kafka::{ApiError, KafkaCall, MalformedRequest};
use corelog_front::operation::PendingChangeLog;
use corelog_wire::kafka::{
    ElectLeadersPartitionResult, ElectLeadersRequest, ElectLeadersResponse, ErrorCode,
    RecoveryProspect, ReplicaElectionResult,
};

/// Kafka's election type that moves leadership to the preferred replica.
const PREFERRED: i8 = 0;
/// Kafka's election type that accepts the loss of records to get a leader.
const UNCLEAN: i8 = 1;
/// corelog's election type that only reports which replica an unclean election would keep.
const UNCLEAN_DRY_RUN: i8 = 100;
/// corelog's election type that restarts a partition empty if no replica with records is left.
const START_EMPTY: i8 = 101;

/// The upper bound on the timeout that a request may specify.
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// The pause between two checks of an election's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause between two requests to the leaders during a preferred election.
const PREFERRED_REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// How long a preferred election waits for a reachable replica that is listed as out of sync.
/// Leaders announce the ISR only once per second, so the replica may have caught up already.
const ISR_WAIT_MAX: Duration = Duration::from_secs(3);
/// The time that each step of an unclean election gets even if the request's timeout is shorter.
/// Such an election can't be cancelled once it has started.
const UNCLEAN_STEP_TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// The choices and deadlines that all partitions of an ElectLeaders request share.
#[derive(Clone, Copy)]
struct ElectionOptions<'a> {
    numbering: OffsetNumbering,
    /// The only nodes whose records may be given up, if the request names them.
    accepted_losses: Option<&'a [i32]>,
    /// Whether a tiered partition may start empty.
    allows_empty_start: bool,
    /// The deadline for a leader to be elected.
    leader_elected_by: Monotonic,
    /// The deadline for old leaders to notice that they have lost their majority.
    quorum_loss_noticed_by: Monotonic,
    /// The deadline for leaders to announce that a replica is in sync.
    isr_announced_by: Monotonic,
}

impl ElectionOptions<'_> {
    /// Returns the deadline for a step of an unclean election that starts `now`.
    fn unclean_step_deadline(self, now: Monotonic) -> Monotonic {
        self.leader_elected_by.max(now + UNCLEAN_STEP_TIMEOUT_MIN)
    }
}

/// The result of the election of one partition.
struct ElectionOutcome {
    /// The error code and message for the response. The code is `NONE` on success.
    error: ApiError,
    /// What a leaderless partition needs to get a leader. `corelog cluster recover` reads this, so
    /// that it doesn't depend on the wording of the message.
    prospect: Option<RecoveryProspect>,
    /// The nodes whose records an unclean election would abandon.
    lost_nodes: Vec<i32>,
    /// What an unclean election would do to the partition.
    plan: RecoveryPlan,
}

impl<F: Into<ApiError>> From<F> for ElectionOutcome {
    fn from(error: F) -> Self {
        Self {
            error: error.into(),
            prospect: None,
            lost_nodes: Vec::new(),
            plan: RecoveryPlan::default(),
        }
    }
}

/// Handles ElectLeaders: runs the election for each requested partition in turn, or for all
/// partitions if the list is null.
pub(in super::super) async fn handle(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    let request = ElectLeadersRequest::decode(call.version, call.body())?;
    let election_type = request.election_type;
    if !matches!(election_type, PREFERRED | UNCLEAN | UNCLEAN_DRY_RUN | START_EMPTY) {
        return Ok(call.reply(&ElectLeadersResponse {
            error_code: ErrorCode::INVALID_REQUEST,
            ..Default::default()
        }));
    }

    let timeout_ms = u64::try_from(request.timeout_ms).unwrap_or(0);
    let limit = Duration::from_millis(timeout_ms).min(REQUEST_TIMEOUT_MAX);
    let now = call.context.broker.runtime().now();
    let accepted_losses = request.corelog_lost.as_ref();
    let accepted_losses = accepted_losses.map(|nodes| Vec::from_iter(nodes.iter()));
    let options = ElectionOptions {
        accepted_losses: accepted_losses.as_deref(),
        allows_empty_start: request.corelog_start_empty,
        numbering: if request.corelog_keep_offsets {
            OffsetNumbering::Keep
        } else {
            OffsetNumbering::Jump
        },
        leader_elected_by: now + limit,
        isr_announced_by: now + ISR_WAIT_MAX,
        quorum_loss_noticed_by: now + UNCLEAN_STEP_TIMEOUT_MIN,
    };

    let mut outcomes_by_topic: Vec<(String, Vec<(i32, ElectionOutcome)>)> = Vec::new();
    match &request.topic_partitions {
        Some(topics) => {
            for topic in topics.iter() {
                let mut outcomes = Vec::new();
                for index in topic.partitions.iter() {
                    let outcome = match resolve_partition_key(call, topic.topic, index) {
                        Ok(key) => elect_partition(call, key, election_type, options).await,
                        Err(error) => ElectionOutcome::from(error),
                    };
                    outcomes.push((index, outcome));
                }
                outcomes_by_topic.push((topic.topic.to_owned(), outcomes));
            }
        }
        None => outcomes_by_topic = elect_all_partitions(call, election_type, options).await,
    }

    Ok(election_reply(call, &outcomes_by_topic))
}

/// Builds the response from each topic's name and the outcomes of its partitions.
fn election_reply(
    call: &KafkaCall,
    outcomes_by_topic: &[(String, Vec<(i32, ElectionOutcome)>)],
) -> Reply {
    let results = outcomes_by_topic.iter().map(|(topic, partitions)| ReplicaElectionResult {
        topic,
        partition_result: partitions
            .iter()
            .map(|(partition_id, outcome)| ElectLeadersPartitionResult {
                partition_id: *partition_id,
                error_code: outcome.error.code,
                error_message: outcome.error.message.as_deref(),
                corelog_prospect: outcome.prospect.map_or(0, |prospect| prospect as i8),
                corelog_continues_at: outcome.plan.continues_at.unwrap_or_default().0,
                corelog_loses_nothing: outcome.plan.loses_nothing,
                corelog_starts_empty_despite_bucket: outcome.plan.starts_empty_despite_bucket,
                corelog_is_mirrored_in_reverse: outcome.plan.is_mirrored_in_reverse,
                corelog_lost: outcome.lost_nodes.iter().copied().collect(),
            })
            .collect(),
    });

    call.reply(&ElectLeadersResponse {
        replica_election_results: results.collect(),
        ..Default::default()
    })
}

/// Runs the election for every partition, and returns the outcomes by topic. As in Kafka,
/// partitions that need no election are omitted.
async fn elect_all_partitions(
    call: &KafkaCall,
    election_type: i8,
    options: ElectionOptions<'_>,
) -> Vec<(String, Vec<(i32, ElectionOutcome)>)> {
    let topics: Vec<(TopicId, String, u32)> = call.context.broker.image(|image| {
        let topics = image.topics();
        topics.map(|topic| (topic.id, topic.name.clone(), topic.partition_count())).collect()
    });

    let mut outcomes_by_topic = Vec::new();
    for (topic, name, count) in topics {
        let mut outcomes = Vec::new();
        for partition in (0..).map(PartitionIndex).take(count as usize) {
            let outcome =
                elect_partition(call, PartitionKey { topic, partition }, election_type, options)
                    .await;
            if outcome.error.code != ErrorCode::ELECTION_NOT_NEEDED {
                outcomes.push((partition.0, outcome));
            }
        }

        if !outcomes.is_empty() {
            outcomes_by_topic.push((name, outcomes));
        }
    }

    outcomes_by_topic
}

/// Runs an election of the given type for one partition. A preferred election waits for the
/// preferred replica to take over, as long as that replica is in sync.
async fn elect_partition(
    call: &KafkaCall,
    key: PartitionKey,
    election_type: i8,
    options: ElectionOptions<'_>,
) -> ElectionOutcome {
    let broker = &call.context.broker;
    let preferred = broker.image(|image| {
        let partition = image.topic(key.topic)?.partition(key.partition)?;
        partition.replicas.first().map(|replica| replica.node)
    });
    let Some(preferred) = preferred else {
        return ElectionOutcome::from(Error::UnknownPartition);
    };

    if election_type != PREFERRED {
        return match broker.available_leader(key) {
            Some(_) => election_not_needed("the partition has a leader").into(),
            None => elect_unclean(call, key, election_type, options).await,
        };
    }

    let leader = broker.leadership(key).leader;
    let error = preferred_election_error(leader, preferred);
    if error.code != ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE {
        return error.into();
    }
    if broker.image(|image| image.is_in_maintenance(preferred)) {
        return ApiError::new(error.code, format!("node {preferred} is in maintenance")).into();
    }

    let is_out_of_sync = || {
        if broker.runtime().now() < options.isr_announced_by {
            return preferred != broker.node() && !broker.can_reach(preferred);
        }
        broker.out_of_sync_replicas(key).iter().any(|replica| replica.node == preferred)
    };

    let mut next_request_at = broker.runtime().now();
    while broker.runtime().now() < options.leader_elected_by && !is_out_of_sync() {
        if broker.leadership(key).leader == Some(preferred) {
            return ElectionOutcome::from(ErrorCode::NONE);
        }

        if broker.runtime().now() >= next_request_at {
            broker.request_preferred_election(preferred);
            next_request_at = broker.runtime().now() + PREFERRED_REQUEST_INTERVAL;
        }
        broker.runtime().sleep(POLL_INTERVAL).await;
    }

    error.into()
}

/// Forces a leader for a partition that has lost its quorum: the replica with the most records
/// leads alone, and all others are abandoned. If the election type doesn't permit that, only
/// reports what remains.
async fn elect_unclean(
    call: &KafkaCall,
    key: PartitionKey,
    election_type: i8,
    options: ElectionOptions<'_>,
) -> ElectionOutcome {
    let broker = &call.context.broker;
    let old_leadership = broker.leadership(key);
    let mut remaining = match broker.survey_replicas(key).await {
        Ok(remaining) => remaining,
        Err(error) => return ElectionOutcome::from(error),
    };

    let leader = old_leadership.leader.filter(|leader| broker.can_reach(*leader));
    if leader.is_some() && remaining.can_elect() {
        // A reconfiguration is in progress, so the group's members differ from the metadata.
        return election_not_needed("the partition has a leader").into();
    }

    let is_up_but_unreachable =
        |node: &&NodeId| broker.is_node_up(**node) && !broker.can_reach(**node);
    if let Some(node) = remaining.lost_nodes.iter().find(is_up_but_unreachable) {
        let message = format!(
            "node {node} is up, and only this node can't reach it: repair the link between them"
        );
        return ApiError::new(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, message).into();
    }

    let plan = broker.plan_recovery(key, &remaining, options.numbering);
    if let Err(outcome) = check_permitted(&remaining, plan, election_type, options) {
        return outcome;
    }

    if let Some(survivor) = remaining.survivor() {
        remaining = match verify_survivor(call, key, &remaining, survivor, options).await {
            Ok(verified) => verified,
            Err(outcome) => return outcome,
        };
    }
    if broker.keeps_leader_until(key, options.quorum_loss_noticed_by).await {
        return election_not_needed(
            "the partition has a leader, which reaches replicas that this node does not",
        )
        .into();
    }

    if let Err(error) = force_reconfiguration(call, key, &remaining, options.numbering).await {
        return ElectionOutcome::from(error);
    }

    let deadline = options.unclean_step_deadline(broker.runtime().now());
    // Require a new epoch, because an old leader may not have noticed yet that it has lost its
    // majority.
    let has_new_leader = || {
        broker.available_leader(key).is_some()
            && broker.leadership(key).epoch > old_leadership.epoch
    };
    while !has_new_leader() {
        if broker.runtime().now() >= deadline {
            return ElectionOutcome::from(ErrorCode::REQUEST_TIMED_OUT);
        }
        broker.runtime().sleep(POLL_INTERVAL).await;
    }

    ApiError::new(ErrorCode::NONE, describe_remaining_replicas(&remaining)).into()
}

/// Checks that the request permits what a recovery by `plan` would give up.
///
/// # Errors
/// The report on the remaining replicas, with the reason if the request has asked for an election.
fn check_permitted(
    remaining: &LeaderlessPartition,
    plan: RecoveryPlan,
    election_type: i8,
    options: ElectionOptions<'_>,
) -> Result<(), ElectionOutcome> {
    let mut report = report_without_election(remaining, plan);
    let is_requested = if remaining.would_start_empty() {
        election_type == START_EMPTY
    } else {
        election_type == UNCLEAN && remaining.survivor().is_some()
    };
    if !is_requested {
        return Err(report);
    }

    let has_no_records = remaining.survivor().is_some_and(|best| best.offsets.is_empty());
    let is_accepted = |node: &&NodeId| {
        let accepted = options.accepted_losses;
        accepted.is_none_or(|nodes| nodes.contains(&node.0))
    };
    let reason = if let Some(node) = remaining.lost_nodes.iter().find(|node| !is_accepted(node)) {
        format!("the records of node {node} would be given up too, and it is not named as lost")
    } else if plan.starts_empty_despite_bucket && !options.allows_empty_start {
        "it would start empty, although the bucket may have its records: copy them to a new topic \
         with 'corelog tier restore', and then pass --start-empty to 'corelog cluster recover'"
            .to_owned()
    } else if options.accepted_losses.is_none()
        && has_no_records
        && remaining.has_lagging_survivor()
    {
        "the remaining replica has no records and may have lagged, so it would start empty: \
         'corelog cluster recover' can do that"
            .to_owned()
    } else {
        return Ok(());
    };

    report.error = ApiError::new(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, reason);
    Err(report)
}

/// Builds the outcome of an election that forces no leader, and only reports the remaining
/// replicas and the lost nodes.
fn report_without_election(remaining: &LeaderlessPartition, plan: RecoveryPlan) -> ElectionOutcome {
    let needs_recovery = remaining.survivor().is_some() || remaining.would_start_empty();
    ElectionOutcome {
        plan: if needs_recovery { plan } else { RecoveryPlan::default() },
        error: ApiError::new(
            ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
            describe_remaining_replicas(remaining),
        ),
        prospect: Some(election_prospect(remaining)),
        lost_nodes: remaining.lost_nodes.iter().map(|node| node.0).collect(),
    }
}

/// Has the controller continue the partition with its survivor alone, or empty if there is none.
/// Logs the change with its outcome.
async fn force_reconfiguration(
    call: &KafkaCall,
    key: PartitionKey,
    remaining: &LeaderlessPartition,
    numbering: OffsetNumbering,
) -> Result<(), Error> {
    let broker = &call.context.broker;
    let authorizer = call.authorizer();

    let topic = broker.image(|image| image.topic(key.topic).map(|topic| topic.name.clone()));
    let topic = topic.unwrap_or_default();
    let index = key.partition.0;
    let summary = describe_remaining_replicas(remaining);
    let description = format!("forced an unclean election of partition {topic}-{index}: {summary}");
    let changes = PendingChangeLog::new(&authorizer, vec![description]);

    let plan = broker.plan_recovery(key, remaining, numbering);
    let retry_deadline = broker.runtime().now() + UNCLEAN_STEP_TIMEOUT_MIN;
    // Retry a rejection for a while: the controller checks only once per second which nodes are up.
    while let Err(error) = broker
        .force_reconfigure(
            key,
            remaining.survivor(),
            plan,
            authorizer.caller(),
            UNCLEAN_STEP_TIMEOUT_MIN,
        )
        .await
    {
        let kind = match &error {
            Error::Cluster(refusal) => Some(refusal.kind),
            _ => None,
        };

        // The partition was already forced, by an attempt whose reply was lost or by another
        // client.
        if kind == Some(ErrorKind::UnknownTopic) {
            break;
        }
        if kind != Some(ErrorKind::InvalidRequest) || broker.runtime().now() >= retry_deadline {
            changes.log_outcomes::<()>(&vec![Err(error.clone())]);
            return Err(error);
        }

        broker.runtime().sleep(POLL_INTERVAL).await;
    }

    changes.log_outcomes(&vec![Ok(())]);
    Ok(())
}

/// Waits until the chosen replica has read all its segments, and returns the replicas as they are
/// then. Fails on a timeout, or if the best replica or the set of lost nodes has changed meanwhile.
async fn verify_survivor(
    call: &KafkaCall,
    key: PartitionKey,
    remaining: &LeaderlessPartition,
    survivor: &RemainingReplica,
    options: ElectionOptions<'_>,
) -> Result<LeaderlessPartition, ElectionOutcome> {
    let broker = &call.context.broker;
    let deadline = options.unclean_step_deadline(broker.runtime().now());
    while !broker.poll_scrub(key, survivor).await {
        if broker.runtime().now() >= deadline {
            let message =
                format!("node {} is still reading its replica: try again", survivor.replica.node);
            return Err(ElectionOutcome {
                prospect: Some(RecoveryProspect::LoadingLog),
                ..ApiError::new(ErrorCode::REQUEST_TIMED_OUT, message).into()
            });
        }

        broker.runtime().sleep(POLL_INTERVAL).await;
    }

    let rechecked = broker.survey_replicas(key).await?;
    if rechecked.survivor().map(|best| best.replica) == Some(survivor.replica)
        && rechecked.lost_nodes == remaining.lost_nodes
        && rechecked.would_start_empty() == remaining.would_start_empty()
    {
        return Ok(rechecked);
    }

    let message =
        format!("the replicas were read, and now {}", describe_remaining_replicas(&rechecked));
    Err(ApiError::new(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, message).into())
}

/// Classifies what a leaderless partition needs to get a leader.
fn election_prospect(remaining: &LeaderlessPartition) -> RecoveryProspect {
    match (remaining.silent_nodes.is_empty(), remaining.would_start_empty()) {
        _ if remaining.can_elect() => RecoveryProspect::CanElect,
        (false, _) => RecoveryProspect::AwaitsReport,
        (true, true) => RecoveryProspect::NoReplica,
        (true, false) => RecoveryProspect::NeedsNodes,
    }
}

/// Returns a message that describes the best remaining replica and the lost nodes, or why no
/// unclean election can run.
fn describe_remaining_replicas(remaining: &LeaderlessPartition) -> String {
    if remaining.can_elect() {
        return "enough replicas are available: it gets a leader by itself".to_owned();
    }
    if let Some(node) = remaining.silent_nodes.first() {
        return format!(
            "node {node} is reachable, but doesn't say what it has: try again soon. \
             If its replica is corrupt, see its log; if it is lost, too, stop it"
        );
    }

    let lost: Vec<String> = remaining.lost_nodes.iter().map(ToString::to_string).collect();
    let lost = lost.join(", ");
    let Some(survivor) = remaining.replicas.first() else {
        return format!("no replica is left, so it would start empty; lost: {lost}");
    };
    if remaining.would_start_empty() {
        return format!("no replica with records is left, so it would start empty; lost: {lost}");
    }

    let node = survivor.replica.node;
    let start = survivor.offsets.start;
    let end = survivor.offsets.end;
    // A reconfiguration may have stopped halfway without any node being lost.
    let lost = if lost.is_empty() { "none" } else { &lost };
    let lag = if remaining.has_lagging_survivor() { ", and may have lagged" } else { "" };
    format!("node {node} has offsets {start} to {end}{lag}; lost: {lost}")
}

/// Returns `ELECTION_NOT_NEEDED` if the preferred replica leads, and otherwise
/// `PREFERRED_LEADER_NOT_AVAILABLE`.
fn preferred_election_error(leader: Option<NodeId>, preferred: NodeId) -> ApiError {
    match leader {
        Some(leader) if leader == preferred => election_not_needed("the preferred replica leads"),
        _ => ApiError::new(
            ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
            "the preferred replica is out of sync, can't be reached, or didn't take over in time",
        ),
    }
}

fn election_not_needed(message: &str) -> ApiError {
    ApiError::new(ErrorCode::ELECTION_NOT_NEEDED, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_need_no_election_or_have_none() {
        let preferred = NodeId(1);
        let other = NodeId(2);
        let check = |leader, expected| {
            assert_eq!(preferred_election_error(leader, preferred).code, expected)
        };

        check(Some(preferred), ErrorCode::ELECTION_NOT_NEEDED);
        check(Some(other), ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE);
        check(None, ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE);
    }
}
