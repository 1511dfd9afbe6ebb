//! ElectLeaders: leaderships go back to the preferred replicas without being told, so this only waits for
//! that. An unclean election gives up replicas that are lost.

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

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// Says what an unclean election would go on with.
const LOOKS: i8 = 100;
/// A partition of which no replica is left starts empty.
const EMPTY: i8 = 101;

/// How long a request waits at most, and how long between two looks.
const WAIT_MAX: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// An unclean election has this time at least: once it has begun, nothing stops it.
const ELECTION_MIN: Duration = Duration::from_secs(3);

/// When a request ends to wait.
#[derive(Clone, Copy)]
struct Limits {
    /// For a leader.
    elected: Monotonic,
    /// For leaders to notice that they have lost their majority.
    noticed: Monotonic,
}

/// What is answered of one partition.
struct Outcome {
    fault: Fault,
    /// For `corelog cluster recover`, which must not depend on the words of the message.
    prospect: Option<Prospect>,
    lost: Vec<i32>,
}

impl<F: Into<Fault>> From<F> for Outcome {
    fn from(fault: F) -> Self {
        Self {
            fault: fault.into(),
            prospect: None,
            lost: Vec::new(),
        }
    }
}

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = ElectLeadersRequest::decode(call.version, call.body())?;
    let kind = request.election_type;
    if !matches!(kind, PREFERRED | UNCLEAN | LOOKS | EMPTY) {
        return Ok(call.reply(&ElectLeadersResponse {
            error_code: ErrorCode::INVALID_REQUEST,
            ..Default::default()
        }));
    }
    let timeout = u64::try_from(request.timeout_ms).unwrap_or(0);
    let limit = Duration::from_millis(timeout).min(WAIT_MAX);
    let now = call.context.broker.runtime().now();
    let limits = Limits {
        elected: now + limit,
        noticed: now + ELECTION_MIN,
    };
    let mut found: Vec<(String, Vec<(i32, Outcome)>)> = Vec::new();
    match &request.topic_partitions {
        Some(topics) => {
            for topic in topics.iter() {
                let mut outcomes = Vec::new();
                for index in topic.partitions.iter() {
                    let outcome = match key_of(call, topic.topic, index) {
                        Ok(key) => elect(call, key, kind, limits).await,
                        Err(error) => Outcome::from(error),
                    };
                    outcomes.push((index, outcome));
                }
                found.push((topic.topic.to_owned(), outcomes));
            }
        }
        None => found = without_leader(call, kind, limits).await,
    }
    let results = found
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

/// Of all partitions those that need an election; as Kafka does, the others are left out.
async fn without_leader(
    call: &Call,
    kind: i8,
    limits: Limits,
) -> Vec<(String, Vec<(i32, Outcome)>)> {
    let topics: Vec<(TopicId, String, u32)> = call.context.broker.image(|image| {
        let topics = image.topics();
        topics
            .map(|topic| (topic.id, topic.name.clone(), topic.partition_count()))
            .collect()
    });
    let mut found = Vec::new();
    for (topic, name, count) in topics {
        let mut needed = Vec::new();
        for partition in (0..).map(PartitionIndex).take(count as usize) {
            let outcome = elect(call, PartitionKey { topic, partition }, kind, limits).await;
            if outcome.fault.code != ErrorCode::ELECTION_NOT_NEEDED {
                needed.push((partition.0, outcome));
            }
        }
        if !needed.is_empty() {
            found.push((name, needed));
        }
    }
    found
}

/// What becomes of an election. The preferred replica is waited for as long as it lacks nothing.
async fn elect(call: &Call, key: PartitionKey, kind: i8, limits: Limits) -> Outcome {
    let broker = &call.context.broker;
    let preferred = broker.image(|image| {
        let partition = image.topic(key.topic)?.partition(key.partition)?;
        partition.replicas.first().map(|replica| replica.node)
    });
    let Some(preferred) = preferred else {
        return Outcome::from(Error::UnknownPartition);
    };
    if kind != PREFERRED {
        return match broker.led_by(key) {
            Some(_) => not_needed("the partition has a leader").into(),
            None => elect_unclean(call, key, kind, limits).await,
        };
    }
    let leader = broker.leadership(key).leader;
    let fault = judge(leader, preferred);
    if fault.code != ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE {
        return fault.into();
    }
    let is_missing = || {
        broker
            .missing(key)
            .iter()
            .any(|copy| copy.node == preferred)
    };
    while broker.runtime().now() < limits.elected && !is_missing() {
        if broker.leadership(key).leader == Some(preferred) {
            return Outcome::from(ErrorCode::NONE);
        }
        broker.runtime().sleep(LOOK_EVERY).await;
    }
    fault.into()
}

/// Without a quorum, the replica with most leads alone, and all others are given up.
async fn elect_unclean(call: &Call, key: PartitionKey, kind: i8, limits: Limits) -> Outcome {
    let broker = &call.context.broker;
    let before = broker.leadership(key);
    let left = match broker.leaderless(key).await {
        Ok(left) => left,
        Err(error) => return Outcome::from(error),
    };
    let leader = before.leader.filter(|leader| broker.can_reach(*leader));
    if leader.is_some() && left.can_elect() {
        // Its members are others than the metadata say: they are changing.
        return not_needed("the partition has a leader").into();
    }
    let is_hidden = |node: &&NodeId| broker.is_up(**node) && !broker.can_reach(**node);
    if let Some(node) = left.lost.iter().find(is_hidden) {
        let why = format!(
            "node {node} is up, and only this node can't reach it: repair the link between them"
        );
        return Fault::new(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, why).into();
    }
    let copy = left.survivor();
    if !(kind == UNCLEAN && copy.is_some() || kind == EMPTY && left.is_empty()) {
        return Outcome {
            fault: Fault::new(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, tell(&left)),
            prospect: Some(prospect(&left)),
            lost: left.lost.iter().map(|node| node.0).collect(),
        };
    }
    if let Some(copy) = copy
        && let Err(outcome) = read(call, key, (&left, copy), limits).await
    {
        return outcome;
    }
    if broker.stays_led(key, limits.noticed).await {
        return not_needed(
            "the partition has a leader, which reaches replicas that this node does not",
        )
        .into();
    }
    if let Err(error) = force(call, key, copy, &left).await {
        return Outcome::from(error);
    }
    let until = limits.elected.max(broker.runtime().now() + ELECTION_MIN);
    // A leader that has lost its majority may not have noticed yet.
    let is_led = || broker.led_by(key).is_some() && broker.leadership(key).epoch > before.epoch;
    while !is_led() {
        if broker.runtime().now() >= until {
            return Outcome::from(ErrorCode::REQUEST_TIMED_OUT);
        }
        broker.runtime().sleep(LOOK_EVERY).await;
    }
    Fault::new(ErrorCode::NONE, tell(&left)).into()
}

/// Tells the controller to go on with one replica, or with none.
async fn force(
    call: &Call,
    key: PartitionKey,
    copy: Option<&RemainingReplica>,
    left: &Leaderless,
) -> Result<(), Error> {
    let broker = &call.context.broker;
    let rights = call.rights();
    let topic = broker.image(|image| image.topic(key.topic).map(|topic| topic.name.clone()));
    let topic = topic.unwrap_or_default();
    let index = key.partition.0;
    let left = tell(left);
    let sentence = format!("forced an unclean election of partition {topic}-{index}: {left}");
    let changes = Changes::new(&rights, vec![sentence]);
    let patience = broker.runtime().now() + ELECTION_MIN;
    // The controller looks once a second which nodes are there.
    while let Err(error) = broker
        .survive(key, copy, rights.caller(), ELECTION_MIN)
        .await
    {
        let kind = match &error {
            Error::Cluster(refusal) => Some(refusal.kind),
            _ => None,
        };
        // An earlier answer got lost, or somebody else has asked, too: it goes on already.
        if kind == Some(Kind::UnknownTopic) {
            break;
        }
        if kind != Some(Kind::InvalidRequest) || broker.runtime().now() >= patience {
            changes.end::<()>(&vec![Err(error.clone())]);
            return Err(error);
        }
        broker.runtime().sleep(LOOK_EVERY).await;
    }
    changes.end(&vec![Ok(())]);
    Ok(())
}

/// The replica that was chosen reads all that it has. That, and the time that it takes, must not change what is given
/// up.
async fn read(
    call: &Call,
    key: PartitionKey,
    (left, copy): (&Leaderless, &RemainingReplica),
    limits: Limits,
) -> Result<(), Outcome> {
    let broker = &call.context.broker;
    let until = limits.elected.max(broker.runtime().now() + ELECTION_MIN);
    while !broker.has_read(key, copy).await {
        if broker.runtime().now() >= until {
            let why = format!(
                "node {} still reads its replica: ask again",
                copy.replica.node
            );
            return Err(Outcome {
                prospect: Some(Prospect::Reading),
                ..Fault::new(ErrorCode::REQUEST_TIMED_OUT, why).into()
            });
        }
        broker.runtime().sleep(LOOK_EVERY).await;
    }
    let now = broker.leaderless(key).await?;
    if now.survivor().map(|copy| copy.replica) == Some(copy.replica) && now.lost == left.lost {
        return Ok(());
    }
    let why = format!("the replicas were read, and now {}", tell(&now));
    Err(Fault::new(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, why).into())
}

fn prospect(left: &Leaderless) -> Prospect {
    match (left.silent.is_empty(), left.is_empty()) {
        _ if left.can_elect() => Prospect::Elects,
        (false, _) => Prospect::AwaitsAnswer,
        (true, true) => Prospect::NoReplica,
        (true, false) => Prospect::NeedsNodes,
    }
}

/// What there is, and what may be lost with the rest. The command line of the release before 0.2.0 looks for
/// "doesn't say what it has" and "; lost: ".
fn tell(left: &Leaderless) -> String {
    if left.can_elect() {
        return "enough replicas are there: it gets a leader by itself".to_owned();
    }
    if let Some(node) = left.silent.first() {
        return format!(
            "node {node} is there, but doesn't say what it has: ask again soon. If it runs an older version of corelog, \
             start the newer one there; if its replica is corrupt, see its log; if it is lost, too, stop it"
        );
    }
    let lost: Vec<String> = left.lost.iter().map(ToString::to_string).collect();
    let lost = lost.join(", ");
    let Some(copy) = left.copies.first() else {
        return format!("no replica is left, so it would start empty; lost: {lost}");
    };
    let node = copy.replica.node;
    let from = copy.offsets.start;
    let to = copy.offsets.end;
    // A change of members may have stopped halfway, with nobody lost.
    let lost = if lost.is_empty() { "none" } else { &lost };
    format!("node {node} has offsets {from} to {to}; lost: {lost}")
}

/// Whether the preferred replica must be waited for.
fn judge(leader: Option<NodeId>, preferred: NodeId) -> Fault {
    match leader {
        Some(leader) if leader == preferred => not_needed("the preferred replica leads"),
        _ => Fault::new(
            ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
            "the preferred replica is out of sync, can't be reached, or didn't take over in time",
        ),
    }
}

fn not_needed(why: &str) -> Fault {
    Fault::new(ErrorCode::ELECTION_NOT_NEEDED, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_need_no_election_or_have_none() {
        let one = NodeId(1);
        let two = NodeId(2);
        let check = |leader, expected| assert_eq!(judge(leader, one).code, expected);
        check(Some(one), ErrorCode::ELECTION_NOT_NEEDED);
        check(Some(two), ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE);
        check(None, ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE);
    }
}
