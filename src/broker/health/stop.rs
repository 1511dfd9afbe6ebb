//! Whether a node may stop: every group with a replica there has to go on without it.
//!
//! Only a replica counts whose node has just said that it is fit, and whose leader has just said that it keeps up.

use std::collections::BTreeMap;

use corelog_base::{ColdSort, GroupId, NodeId};
use corelog_cluster::{Topic, is_internal};

use super::verdict::Answers;

/// So many partitions are named for one obstacle. The others are counted.
const NAMED_MAX: usize = 3;

/// The answer to `corelog cluster may-stop`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StopVerdict {
    pub obstacles: Vec<StopObstacle>,
}

/// One reason why something would pause while the node is stopped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StopObstacle {
    pub why: String,
    /// All other replicas are in sync, and they are too few: so waiting doesn't help. That is so with one or two
    /// replicas, and where `min.insync.replicas` asks for all.
    pub is_by_design: bool,
}

impl StopVerdict {
    /// All partitions and the controller quorum go on without the node.
    pub fn is_safe(&self) -> bool {
        self.obstacles.is_empty()
    }
}

/// What would become of a group without the node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Harm {
    OnlyReplica,
    /// Nobody says which replicas are in sync, and this one may be needed to elect a leader.
    Offline,
    NoQuorum {
        left: usize,
        replicas: usize,
    },
    BelowMinimum {
        left: usize,
        replicas: usize,
        minimum: usize,
    },
    /// Its voters are changing, so no count of them holds for long.
    Changing,
}

pub(crate) fn judge_stop(answers: &Answers<'_>, node: NodeId) -> StopVerdict {
    let mut obstacles: Vec<StopObstacle> = controller_obstacle(answers, node).into_iter().collect();
    let mut topics: Vec<&Topic> = answers.image.topics().collect();
    topics.cold_sort_by_key(|topic| is_internal(&topic.name));
    let mut harmed: BTreeMap<Harm, Vec<String>> = BTreeMap::new();
    for topic in topics {
        let minimum = topic.settings().min_insync_replicas as usize;
        for partition in topic.partitions() {
            let is_here = partition.members().any(|member| member.node == node);
            let replicas = partition.replica_nodes();
            let harm = match partition.moving {
                _ if !is_here => None,
                Some(_) => Some(Harm::Changing),
                None => harm(answers, (partition.group, &replicas), minimum, node),
            };
            if let Some(harm) = harm {
                let name = format!("{}-{}", topic.name, partition.index.0);
                harmed.entry(harm).or_default().push(name);
            }
        }
    }
    obstacles.extend(harmed.iter().map(|(harm, partitions)| StopObstacle {
        why: harm.of_partitions(&first_named(partitions)),
        is_by_design: harm.is_by_design(),
    }));
    StopVerdict { obstacles }
}

fn controller_obstacle(answers: &Answers<'_>, node: NodeId) -> Option<StopObstacle> {
    let group = GroupId::METADATA;
    let voters: Vec<NodeId> = answers.image.voters().iter().map(|v| v.node).collect();
    // A node that has lost its vote in the metadata may still have it in the group.
    let harm = match answers.led(group).is_some_and(|led| led.is_changing) {
        true => Harm::Changing,
        false if voters.contains(&node) => harm(answers, (group, &voters), 1, node)?,
        false => return None,
    };
    let why = match harm {
        Harm::OnlyReplica => "the node is the only member of the controller quorum".to_owned(),
        Harm::Offline => {
            "the controller quorum has no leader: see 'corelog cluster health'".to_owned()
        }
        Harm::NoQuorum { left, replicas } | Harm::BelowMinimum { left, replicas, .. } => format!(
            "the controller quorum would be lost: {left} of {replicas} voters would be in sync and reach each other"
        ),
        Harm::Changing => {
            "the controller quorum is getting other members: ask again soon".to_owned()
        }
    };
    let is_by_design = harm.is_by_design();
    Some(StopObstacle { why, is_by_design })
}

/// `minimum` is `min.insync.replicas`.
fn harm(
    answers: &Answers<'_>,
    (group, nodes): (GroupId, &[NodeId]),
    minimum: usize,
    stopped: NodeId,
) -> Option<Harm> {
    let replicas = nodes.len();
    if replicas == 1 {
        return Some(Harm::OnlyReplica);
    }
    let Some(led) = answers.led(group) else {
        return Some(Harm::Offline);
    };
    let counts = |node: &NodeId| {
        let lags = led.lagging.contains(node) || led.out_of_sync.iter().any(|r| r.node == *node);
        *node != stopped && !lags && answers.is_fit(group, *node)
    };
    let in_sync: Vec<NodeId> = nodes.iter().copied().filter(counts).collect();
    // Any of them may be the next leader, so the one counts that reaches the fewest.
    let reached = in_sync.iter().map(|leader| {
        let is_linked = |node: &&NodeId| answers.are_linked(group, [*leader, **node]);
        in_sync.iter().filter(is_linked).count()
    });
    // A partition asks for no more acknowledgements than it has replicas.
    let left = reached.min().unwrap_or(0);
    let minimum = minimum.min(replicas);
    match left {
        _ if left <= replicas / 2 => Some(Harm::NoQuorum { left, replicas }),
        _ if left < minimum => Some(Harm::BelowMinimum {
            left,
            replicas,
            minimum,
        }),
        _ => led.is_changing.then_some(Harm::Changing),
    }
}

impl Harm {
    fn is_by_design(self) -> bool {
        match self {
            Self::OnlyReplica => true,
            Self::NoQuorum { left, replicas } | Self::BelowMinimum { left, replicas, .. } => {
                left + 1 == replicas
            }
            Self::Offline | Self::Changing => false,
        }
    }

    fn of_partitions(self, names: &str) -> String {
        match self {
            Self::OnlyReplica => format!("the node has the only replica of {names}"),
            Self::Offline => format!(
                "offline: {names}. Ask again once there is a leader, or see 'corelog cluster recover'"
            ),
            Self::NoQuorum { left, replicas } => format!(
                "{names} would lose the quorum: {left} of {replicas} replicas would be in sync and reach each other"
            ),
            Self::BelowMinimum { left, minimum, .. } => format!(
                "{names} would refuse acks=all: {left} replicas would be in sync, and min.insync.replicas is {minimum}"
            ),
            Self::Changing => format!("still moving between nodes: {names}"),
        }
    }
}

fn first_named(all: &[String]) -> String {
    let (first, others) = all.split_at(all.len().min(NAMED_MAX));
    match others.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
