//! ElectLeaders.
//!
//! Leadership returns to the preferred replica automatically, so a preferred election only waits
//! for that. An unclean election abandons the lost replicas of a partition that has no quorum.

use std::time::Duration;

use corelog_base::{Monotonic, NodeId, PartitionIndex, TopicId};
use corelog_broker::{Error, Leaderless, PartitionKey, RemainingReplica};
use corelog_cluster::Kind;
use corelog_front::Reply;
use corelog_front::kafka::handlers::parts::key_of;
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_front::operation::Changes;
use corelog_wire::kafka::{
    ElectLeadersPartitionResult, ElectLeadersRequest, ElectLeadersResponse, ErrorCode, Prospect,
    ReplicaElectionResult,
};

/// Kafka's election type that moves leadership to the preferred replica.
const PREFERRED: i8 = 0;
/// Kafka's election type that accepts the loss of records to get a leader.
const UNCLEAN: i8 = 1;
/// corelog's election type that only reports which replica an unclean election would keep.
const LOOKS/*>UNCLEAN_DRY_RUN*/: i8 = 100;
/// corelog's election type that restarts a partition empty if none of its replicas is left.
const EMPTY/*>START_EMPTY*/: i8 = 101;

/// The upper bound on the timeout that a request may specify.
const WAIT_MAX/*>REQUEST_TIMEOUT_MAX*/: Duration = Duration::from_secs(30);
/// The pause between two checks of an election's progress.
const LOOK_EVERY/*>POLL_INTERVAL*/: Duration = Duration::from_millis(50);
/// The time that each step of an unclean election gets even if the request's timeout is shorter.
/// Such an election can't be cancelled once it has started.
const ELECTION_MIN/*>UNCLEAN_STEP_TIMEOUT_MIN*/: Duration = Duration::from_secs(3);

/// The deadlines that all partitions of an ElectLeaders request share.
#[derive(Clone, Copy)]
struct Limits/*>ElectionDeadlines*/ {
    /// The deadline for a leader to be elected.
    elected/*>leader_elected*/: Monotonic,
    /// The deadline for old leaders to notice that they have lost their majority.
    noticed/*>quorum_loss_noticed*/: Monotonic,
}

/// The result of the election of one partition.
struct Outcome/*>ElectionOutcome*/ {
    /// The error code and message for the response. The code is `NONE` on success.
    fault/*>error*/: Fault,
    /// What a leaderless partition needs to get a leader. `corelog cluster recover` reads this, so
    /// that it doesn't depend on the wording of the message.
    prospect: Option<Prospect>,
    /// The nodes whose records an unclean election would abandon.
    lost/*>lost_nodes*/: Vec<i32>,
}

impl<F: Into<Fault>> From<F> for Outcome {
    fn from(error: F) -> Self {
        Self {
            fault: error.into(),
            prospect: None,
            lost: Vec::new(),
        }
    }
}

/// Handles ElectLeaders: runs the election for each requested partition in turn, or for all
/// partitions if the list is null.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = ElectLeadersRequest::decode(call.version, call.body())?;
    let election_type = request.election_type;
    if !matches!(election_type, PREFERRED | UNCLEAN | LOOKS | EMPTY) {
        return Ok(call.reply(&ElectLeadersResponse {
            error_code: ErrorCode::INVALID_REQUEST,
            ..Default::default()
        }));
    }
    let timeout_ms = u64::try_from(request.timeout_ms).unwrap_or(0);
    let limit = Duration::from_millis(timeout_ms).min(WAIT_MAX);
    let now = call.context.broker.runtime().now();
    let deadlines = Limits {
        elected: now + limit,
        noticed: now + ELECTION_MIN,
    };
    let mut outcomes_by_topic: Vec<(String, Vec<(i32, Outcome)>)> = Vec::new();
    match &request.topic_partitions {
        Some(topics) => {
            for topic in topics.iter() {
                let mut outcomes = Vec::new();
                for index in topic.partitions.iter() {
                    let outcome = match key_of(call, topic.topic, index) {
                        Ok(key) => elect(call, key, election_type, deadlines).await,
                        Err(error) => Outcome::from(error),
                    };
                    outcomes.push((index, outcome));
                }
                outcomes_by_topic.push((topic.topic.to_owned(), outcomes));
            }
        }
        None => outcomes_by_topic = without_leader(call, election_type, deadlines).await,
    }
    let results = outcomes_by_topic
        .iter()
        .map(|(topic, partitions)| ReplicaElectionResult {
            topic,
            partition_result: partitions
                .iter()
                .map(|(partition_id, outcome)| ElectLeadersPartitionResult {
                    partition_id: *partition_id,
                    error_code: outcome.fault.code,
                    error_message: outcome.fault.message.as_deref(),
                    corelog_prospect: outcome.prospect.map_or(0, |prospect| prospect as i8),
                    corelog_lost: outcome.lost.iter().copied().collect(),
                })
                .collect(),
        });
    Ok(call.reply(&ElectLeadersResponse {
        replica_election_results: results.collect(),
        ..Default::default()
    }))
}

/// Runs the election for every partition, and returns the outcomes by topic. As in Kafka,
/// partitions that need no election are omitted.
async fn without_leader/*>elect_all_partitions*/(
    call: &Call,
    election_type: i8,
    deadlines: Limits,
) -> Vec<(String, Vec<(i32, Outcome)>)> {
    let topics: Vec<(TopicId, String, u32)> = call.context.broker.image(|image| {
        let topics = image.topics();
        topics
            .map(|topic| (topic.id, topic.name.clone(), topic.partition_count()))
            .collect()
    });
    let mut outcomes_by_topic = Vec::new();
    for (topic, name, count) in topics {
        let mut outcomes = Vec::new();
        for partition in (0..).map(PartitionIndex).take(count as usize) {
            let outcome = elect(call, PartitionKey { topic, partition }, election_type, deadlines).await;
            if outcome.fault.code != ErrorCode::ELECTION_NOT_NEEDED {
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
async fn elect/*>elect_partition*/(call: &Call, key: PartitionKey, election_type: i8, deadlines: Limits) -> Outcome {
    let broker = &call.context.broker;
    let preferred = broker.image(|image| {
        let partition = image.topic(key.topic)?.partition(key.partition)?;
        partition.replicas.first().map(|replica| replica.node)
    });
    let Some(preferred) = preferred else {
        return Outcome::from(Error::UnknownPartition);
    };
    if election_type != PREFERRED {
        return match broker.led_by(key) {
            Some(_) => not_needed("the partition has a leader").into(),
            None => elect_unclean(call, key, election_type, deadlines).await,
        };
    }
    let leader = broker.leadership(key).leader;
    let error = judge(leader, preferred);
    if error.code != ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE {
        return error.into();
    }
    let is_out_of_sync = || {
        broker
            .missing(key)
            .iter()
            .any(|replica| replica.node == preferred)
    };
    while broker.runtime().now() < deadlines.elected && !is_out_of_sync() {
        if broker.leadership(key).leader == Some(preferred) {
            return Outcome::from(ErrorCode::NONE);
        }
        broker.runtime().sleep(LOOK_EVERY).await;
    }
    error.into()
}

/// Forces a leader for a partition that has lost its quorum: the replica with the most records
/// leads alone, and all others are abandoned. If the election type doesn't permit that, only
/// reports what remains.
async fn elect_unclean(call: &Call, key: PartitionKey, election_type: i8, deadlines: Limits) -> Outcome {
    let broker = &call.context.broker;
    let old_leadership = broker.leadership(key);
    let remaining = match broker.leaderless(key).await {
        Ok(remaining) => remaining,
        Err(error) => return Outcome::from(error),
    };
    let leader = old_leadership.leader.filter(|leader| broker.can_reach(*leader));
    if leader.is_some() && remaining.can_elect() {
        // A reconfiguration is in progress, so the group's members differ from the metadata.
        return not_needed("the partition has a leader").into();
    }
    let is_up_but_unreachable = |node: &&NodeId| broker.is_up(**node) && !broker.can_reach(**node);
    if let Some(node) = remaining.lost.iter().find(is_up_but_unreachable) {
        let message = format!(
            "node {node} is up, and only this node can't reach it: repair the link between them"
        );
        return Fault::new(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, message).into();
    }
    let survivor = remaining.survivor();
    if !(election_type == UNCLEAN && survivor.is_some() || election_type == EMPTY && remaining.is_empty()) {
        return Outcome {
            fault: Fault::new(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, tell(&remaining)),
            prospect: Some(prospect(&remaining)),
            lost: remaining.lost.iter().map(|node| node.0).collect(),
        };
    }
    if let Some(survivor) = survivor
        && let Err(outcome) = read(call, key, &remaining, survivor, deadlines).await
    {
        return outcome;
    }
    if broker.stays_led(key, deadlines.noticed).await {
        return not_needed(
            "the partition has a leader, which reaches replicas that this node does not",
        )
        .into();
    }
    if let Err(error) = force(call, key, survivor, &remaining).await {
        return Outcome::from(error);
    }
    let deadline = deadlines.elected.max(broker.runtime().now() + ELECTION_MIN);
    // Require a new epoch, because an old leader may not have noticed yet that it has lost its
    // majority.
    let has_new_leader = || broker.led_by(key).is_some() && broker.leadership(key).epoch > old_leadership.epoch;
    while !has_new_leader() {
        if broker.runtime().now() >= deadline {
            return Outcome::from(ErrorCode::REQUEST_TIMED_OUT);
        }
        broker.runtime().sleep(LOOK_EVERY).await;
    }
    Fault::new(ErrorCode::NONE, tell(&remaining)).into()
}

/// Has the controller continue the partition with `survivor` alone, or empty if there is none. Logs
/// the change with its outcome.
async fn force/*>force_reconfiguration*/(
    call: &Call,
    key: PartitionKey,
    survivor: Option<&RemainingReplica>,
    remaining: &Leaderless,
) -> Result<(), Error> {
    let broker = &call.context.broker;
    let authorizer = call.rights();
    let topic = broker.image(|image| image.topic(key.topic).map(|topic| topic.name.clone()));
    let topic = topic.unwrap_or_default();
    let index = key.partition.0;
    let summary = tell(remaining);
    let description = format!("forced an unclean election of partition {topic}-{index}: {summary}");
    let changes = Changes::new(&authorizer, vec![description]);
    let retry_deadline = broker.runtime().now() + ELECTION_MIN;
    // Retry a rejection for a while: the controller checks only once per second which nodes are up.
    while let Err(error) = broker
        .survive(key, survivor, authorizer.caller(), ELECTION_MIN)
        .await
    {
        let kind = match &error {
            Error::Cluster(refusal) => Some(refusal.kind),
            _ => None,
        };
        // The partition was already forced, by an attempt whose reply was lost or by another
        // client.
        if kind == Some(Kind::UnknownTopic) {
            break;
        }
        if kind != Some(Kind::InvalidRequest) || broker.runtime().now() >= retry_deadline {
            changes.end::<()>(&vec![Err(error.clone())]);
            return Err(error);
        }
        broker.runtime().sleep(LOOK_EVERY).await;
    }
    changes.end(&vec![Ok(())]);
    Ok(())
}

/// Waits until the chosen replica has read all its segments. Fails on a timeout, or if the best
/// replica or the set of lost nodes has changed meanwhile.
async fn read/*>verify_survivor*/(
    call: &Call,
    key: PartitionKey,
    remaining: &Leaderless, survivor: &RemainingReplica,
    deadlines: Limits,
) -> Result<(), Outcome> {
    let broker = &call.context.broker;
    let deadline = deadlines.elected.max(broker.runtime().now() + ELECTION_MIN);
    while !broker.has_read(key, survivor).await {
        if broker.runtime().now() >= deadline {
            let message = format!(
                "node {} is still reading its replica: try again",
                survivor.replica.node
            );
            return Err(Outcome {
                prospect: Some(Prospect::Reading),
                ..Fault::new(ErrorCode::REQUEST_TIMED_OUT, message).into()
            });
        }
        broker.runtime().sleep(LOOK_EVERY).await;
    }
    let rechecked = broker.leaderless(key).await?;
    if rechecked.survivor().map(|best| best.replica) == Some(survivor.replica) && rechecked.lost == remaining.lost {
        return Ok(());
    }
    let message = format!("the replicas were read, and now {}", tell(&rechecked));
    Err(Fault::new(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, message).into())
}

/// Classifies what a leaderless partition needs to get a leader.
fn prospect/*>election_prospect*/(remaining: &Leaderless) -> Prospect {
    match (remaining.silent.is_empty(), remaining.is_empty()) {
        _ if remaining.can_elect() => Prospect::Elects,
        (false, _) => Prospect::AwaitsAnswer,
        (true, true) => Prospect::NoReplica,
        (true, false) => Prospect::NeedsNodes,
    }
}

/// Returns a message that describes the best remaining replica and the lost nodes, or why no
/// unclean election can run.
///
/// Keep the phrases "doesn't say what it has" and "; lost: ". The command line before 0.2.0 matches
/// on them.
fn tell/*>describe_remaining_replicas*/(remaining: &Leaderless) -> String {
    if remaining.can_elect() {
        return "enough replicas are there: it gets a leader by itself".to_owned();
    }
    if let Some(node) = remaining.silent.first() {
        return format!(
            "node {node} is there, but doesn't say what it has: ask again soon. If it runs an older version of corelog, \
             start the newer one there; if its replica is corrupt, see its log; if it is lost, too, stop it"
        );
    }
    let lost: Vec<String> = remaining.lost.iter().map(ToString::to_string).collect();
    let lost = lost.join(", ");
    let Some(survivor) = remaining.copies.first() else {
        return format!("no replica is left, so it would start empty; lost: {lost}");
    };
    let node = survivor.replica.node;
    let start = survivor.offsets.start;
    let end = survivor.offsets.end;
    // A reconfiguration may have stopped halfway without any node being lost.
    let lost = if lost.is_empty() { "none" } else { &lost };
    format!("node {node} has offsets {start} to {end}; lost: {lost}")
}

/// Returns `ELECTION_NOT_NEEDED` if the preferred replica leads, and otherwise
/// `PREFERRED_LEADER_NOT_AVAILABLE`.
fn judge/*>preferred_election_error*/(leader: Option<NodeId>, preferred: NodeId) -> Fault {
    match leader {
        Some(leader) if leader == preferred => not_needed("the preferred replica leads"),
        _ => Fault::new(
            ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
            "the preferred replica is out of sync, can't be reached, or didn't take over in time",
        ),
    }
}

fn not_needed/*>election_not_needed*/(message: &str) -> Fault {
    Fault::new(ErrorCode::ELECTION_NOT_NEEDED, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_need_no_election_or_have_none() {
        let preferred = NodeId(1);
        let other = NodeId(2);
        let check = |leader, expected| assert_eq!(judge(leader, preferred).code, expected);
        check(Some(preferred), ErrorCode::ELECTION_NOT_NEEDED);
        check(Some(other), ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE);
        check(None, ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE);
    }
}
