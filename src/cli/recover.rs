//! `corelog cluster recover`: partitions that have lost the quorum of their replicas go on with what is left.

use std::collections::BTreeSet;

use clap::Args;
use corelog_client::{Client, ClusterHealth, Election, LostMajority, Prospect};
use serde_json::json;

use super::common::{Common, EXIT_PARTIAL, Failure, print, print_json};

/// The kind of problem by which brokers say that the metadata has no quorum.
pub(super) const QUORUM_LOST: &str = "controller_quorum_lost";
/// The metadata has no leader, and may still elect one.
pub(super) const NO_CONTROLLER: &str = "no_controller";

/// Show the partitions that have lost the quorum of their replicas, and let them go on with what is left.
#[derive(Args)]
pub(super) struct Recover {
    /// The nodes whose records are given up, by their ids: all that can't be reached, and those that the listing names
    /// because their replicas are corrupt or have lost their state. Each partition without a quorum then goes on with
    /// the intact replica that has most, or empty if there is none.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    lost: Vec<i32>,
    #[command(flatten)]
    common: Common,
}

impl Recover {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let health = client.health().await?;
        let left = client.lost_majorities().await?;
        let no_quorum = health.problems.iter().find(|one| one.kind == QUORUM_LOST);
        let no_leader = health.problems.iter().find(|one| one.kind == NO_CONTROLLER);
        if !self.lost.is_empty() {
            if let Some(problem) = no_quorum {
                return Err(Failure::refused(problem.message.clone()));
            }
            judge(&self.lost, &health, &left).map_err(Failure::refused)?;
        }
        if self.common.is_json() {
            let left = left.iter().map(|one| {
                json!({
                    "topic": one.partition.topic,
                    "partition": one.partition.partition.0,
                    "left": one.left,
                    "lost": one.lost,
                })
            });
            print_json(&json!(left.collect::<Vec<_>>()))?;
        } else if let Some(problem) = no_quorum.or(no_leader) {
            print(&format!("{}\n{}\n", lines(&left), problem.message))?;
        } else {
            print(&tell(&left, &self.lost, &health))?;
        }
        if self.lost.is_empty() {
            Ok(())
        } else {
            self.give_up(&client, &left).await
        }
    }

    async fn give_up(&self, client: &Client, left: &[LostMajority]) -> Result<(), Failure> {
        // The others get their leaders by themselves.
        let given_up = left.iter().filter(|one| one.prospect != Prospect::Elects);
        let given_up: Vec<&LostMajority> = given_up.collect();
        let mut failed = Vec::new();
        for one in &given_up {
            // That may take long, and what nobody has named is not given up.
            if let Err(why) = judge(&self.lost, &client.health().await?, left) {
                failed.push(why);
                break;
            }
            failed.extend(self.go_on(client, one).await.err());
        }
        if !failed.is_empty() {
            return Err(Failure {
                code: EXIT_PARTIAL,
                ..Failure::refused(failed.join("\n"))
            });
        }
        if self.common.is_json() || given_up.is_empty() {
            Ok(())
        } else {
            print(
                "They have leaders again. Other nodes get replicas now: 'corelog cluster moves' shows how far they are. Until \
                 then, one disk acknowledges what producers write to these partitions, whatever min.insync.replicas asks \
                 for: 'corelog cluster health' names them.\n",
            )
        }
    }

    async fn go_on(&self, client: &Client, one: &LostMajority) -> Result<(), String> {
        let partition = &one.partition;
        let mut one = one.clone();
        loop {
            check_named(&self.lost, &one)?;
            let done = match one.prospect {
                Prospect::NoReplica => client.start_empty(partition).await,
                _ => client.elect_unclean(partition).await,
            };
            if done.map_err(|error| error.to_string())? == Election::Done {
                return Ok(());
            }
            // The next request chooses again, and the read may have found this replica corrupt.
            let left = client.lost_majorities().await;
            let mut left = left.map_err(|error| error.to_string())?.into_iter();
            match left.find(|now| now.partition == *partition) {
                Some(now) => one = now,
                None => return Ok(()),
            }
        }
    }
}

/// A partition gives up the records of no node but those in `lost`.
fn check_named(lost: &[i32], one: &LostMajority) -> Result<(), String> {
    let Some(node) = missed(one).find(|node| !lost.contains(node)) else {
        return Ok(());
    };
    let all: BTreeSet<i32> = missed(one).chain(lost.iter().copied()).collect();
    Err(format!(
        "{} stays as it is: the replica on node {node} is corrupt or has lost its state, and may have records that \
         no other has. To go on without them, say --lost {}",
        one.partition,
        list(all)
    ))
}

/// The nodes whose records a partition would give up.
fn missed(one: &LostMajority) -> impl Iterator<Item = i32> {
    one.lost.iter().copied()
}

fn unreachable(health: &ClusterHealth) -> BTreeSet<i32> {
    let lost = health.nodes.iter().filter(|node| !node.is_reachable);
    lost.map(|node| node.node.0).collect()
}

fn list(nodes: impl IntoIterator<Item = i32>) -> String {
    let nodes: Vec<String> = nodes.into_iter().map(|node| node.to_string()).collect();
    nodes.join(",")
}

/// Nobody gives up anything by mistake: each node that can't be reached is named, and no other one but
/// those that a partition misses.
fn judge(lost: &[i32], health: &ClusterHealth, left: &[LostMajority]) -> Result<(), String> {
    let unreachable = unreachable(health);
    for node in lost {
        if health.nodes.iter().all(|known| known.node.0 != *node) {
            return Err(format!(
                "the cluster has no node {node}. If it was removed, it has no replicas that could be given up: {}",
                match unreachable.is_empty() {
                    true => "no node is lost".to_owned(),
                    false => format!("say --lost {}", list(unreachable)),
                }
            ));
        }
        if !unreachable.contains(node) && !left.iter().flat_map(missed).any(|one| one == *node) {
            return Err(format!("node {node} can be reached: it is not lost"));
        }
    }
    let others = unreachable.iter().find(|node| !lost.contains(node));
    match others {
        None => Ok(()),
        Some(node) => Err(format!(
            "node {node} can't be reached either: start it, or say --lost {} if it is lost, too",
            list(unreachable.iter().copied())
        )),
    }
}

fn tell(left: &[LostMajority], lost: &[i32], health: &ClusterHealth) -> String {
    if left.is_empty() {
        return "all partitions have a leader\n".to_owned();
    }
    let mut said = lines(left);
    if lost.is_empty() {
        said += "\n";
        said += &advice(left, &unreachable(health));
    }
    said
}

fn lines(left: &[LostMajority]) -> String {
    let lines = left.iter().map(|one| {
        let topic = &one.partition.topic;
        let index = one.partition.partition;
        format!("{topic}:{index}  {}\n", one.left)
    });
    lines.collect()
}

/// How these partitions get their leaders back.
fn advice(left: &[LostMajority], unreachable: &BTreeSet<i32>) -> String {
    let needs = |prospect| left.iter().any(|one| one.prospect == prospect);
    if !needs(Prospect::NeedsNodes) && !needs(Prospect::NoReplica) {
        let known = if needs(Prospect::AwaitsAnswer) {
            "Some nodes have not said yet what they have"
        } else {
            "Nothing has to be given up"
        };
        return format!("{known}: look again in a few seconds.\n");
    }
    let mut lost: BTreeSet<i32> = left.iter().flat_map(missed).collect();
    let mut advice = String::new();
    let there: Vec<i32> = lost.difference(unreachable).copied().collect();
    if !there.is_empty() {
        advice += &format!(
            "Replicas on these nodes are corrupt or have lost their state: {}. What they still have stays on their disks, \
             for 'corelog log salvage'.\n",
            list(there)
        );
    }
    lost.extend(unreachable);
    if lost.is_empty() {
        return "Members were changing: 'kafka-leader-election.sh --election-type unclean' lets these partitions go on \
                with the replica that has most.\n"
            .to_owned();
    }
    let back = if unreachable.is_empty() {
        "If the disk that these nodes had before exists, start them on it. If it is"
    } else {
        "If these nodes come back, nothing is lost. If they are"
    };
    advice
        + &format!(
            "{back} lost for good, let the partitions go on with what is left: --lost {}\n",
            list(lost)
        )
}

#[cfg(test)]
mod tests {
    use corelog_base::{NodeId, PartitionIndex};
    use corelog_client::{NodeHealth, TopicPartition};

    use super::*;

    /// Nodes 1 to 4, without those that can't be reached.
    fn health(lost: &[i32]) -> ClusterHealth {
        let node = |id: i32| NodeHealth {
            node: NodeId(id),
            is_reachable: !lost.contains(&id),
            since: None,
            leads: 0,
            holds: 0,
            cores: Some(1),
        };
        ClusterHealth {
            nodes: (1..=4).map(node).collect(),
            ..ClusterHealth::default()
        }
    }

    #[test]
    fn each_lost_node_is_named_and_no_other_one() {
        let left = [lost(Prospect::NeedsNodes, &[2, 4])];
        let check = |said: &[i32], expected: &str| match judge(said, &health(&[2, 3]), &left) {
            Ok(()) => assert_eq!("", expected),
            Err(why) => assert!(!expected.is_empty() && why.contains(expected), "{why}"),
        };
        check(&[2, 3], "");
        check(&[3, 2], "");
        check(&[2, 3, 4], "");
        check(&[2], "say --lost 2,3");
        check(&[1, 2, 3], "node 1 can be reached");
        check(
            &[2, 3, 7],
            "no node 7. If it was removed, it has no replicas that could be given up: say --lost 2,3",
        );
    }

    fn lost(prospect: Prospect, lost: &[i32]) -> LostMajority {
        LostMajority {
            partition: TopicPartition::new("orders", PartitionIndex(0)),
            left: "node 1 has some".to_owned(),
            prospect,
            lost: lost.to_vec(),
        }
    }

    /// Nothing is given up for partitions that don't miss it.
    #[test]
    fn the_advice_follows_from_what_partitions_miss() {
        let check = |left: &[&LostMajority], unreachable: &[i32], expected: &[&str]| {
            let left: Vec<LostMajority> = left.iter().map(|one| (*one).clone()).collect();
            let said = advice(&left, &unreachable.iter().copied().collect());
            let has_all = expected.iter().all(|words| said.contains(words));
            assert!(has_all && said.lines().count() == expected.len(), "{said}");
        };
        let soon = &lost(Prospect::Elects, &[]);
        let silent = &lost(Prospect::AwaitsAnswer, &[]);
        let two = &lost(Prospect::NeedsNodes, &[2, 3]);
        let none = &lost(Prospect::NoReplica, &[2, 3]);
        check(&[soon, silent], &[], &["have not said yet"]);
        check(&[soon], &[4], &["look again"]);
        check(&[two], &[2, 3, 4], &["--lost 2,3,4"]);
        // The replica of node 2 is corrupt.
        check(&[soon, two], &[3], &["their state: 2.", "--lost 2,3"]);
        check(&[two], &[], &["their state: 2,3.", "--lost 2,3"]);
        check(&[none], &[], &["corelog log salvage", "--lost 2,3"]);
        check(&[none, two], &[2, 3], &["--lost 2,3"]);
    }

    #[test]
    fn a_listing_says_how_to_go_on() {
        let left = [lost(Prospect::NeedsNodes, &[2, 3])];
        let said = tell(&left, &[], &health(&[2, 3]));
        assert!(said.starts_with("orders:0  node 1 has") && said.ends_with("--lost 2,3\n"));
        assert_eq!(tell(&left, &[2, 3], &health(&[2, 3])).lines().count(), 1);
        assert_eq!(
            tell(&[], &[], &health(&[])),
            "all partitions have a leader\n"
        );
    }
}
