//! Partitions whose majority is lost for good: what is left of them, and how they go on with that.

use std::cmp::Reverse;
use std::time::Duration;

use corelog_base::{GroupId, Member, NodeId};
use corelog_cluster::{LEVEL_OF_SAFETY_RULES, Survivor, core_of};
use corelog_rt::Runtime;

use crate::admin::{AdminReply, AdminRequest};
use crate::api::{CopyLeft, Inspected, Inspection, PartitionKey};
use crate::core::{inspect, peers};
use crate::message::{Reply, Request};
use crate::remote::{Answer, Question};
use crate::{Broker, Error, Result};

/// Each node answers from memory.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// What is left of a partition that nobody leads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Leaderless {
    /// Those of nodes that answer: first the sound ones, and of them the one with most. Empty ones come last.
    pub copies: Vec<CopyLeft>,
    /// The nodes whose records are given up if the partition goes on with the first replica: they can't be reached, or
    /// their replicas are corrupt or have lost their state.
    pub lost: Vec<NodeId>,
    /// Nodes that can be reached, and don't say what they have. It may be the most.
    pub silent: Vec<NodeId>,
    /// The replicas that have their state, by their ids.
    with_state: Vec<u64>,
}

impl Leaderless {
    /// The copy that the partition can go on with, if the majority is lost for good.
    pub fn survivor(&self) -> Option<&CopyLeft> {
        let is_lost = self.silent.is_empty() && !self.can_elect();
        self.copies.first().filter(|_| is_lost)
    }

    /// No replica is left that the partition could go on with.
    pub fn is_empty(&self) -> bool {
        self.copies.is_empty() && self.silent.is_empty()
    }

    /// It gets a leader by itself, by the rules of `memory.rs` in consensus.
    pub fn can_elect(&self) -> bool {
        let copy = |voter: &Member| self.copies.iter().find(|copy| copy.replica == *voter);
        let agree = |voters: &[Member]| {
            let whole = voters.iter().filter_map(copy).filter(|copy| copy.is_whole);
            2 * whole.count() > voters.len()
        };
        let has_state = |id| self.with_state.contains(&id);
        let known = self.copies.iter().filter(|copy| has_state(copy.replica.id));
        known.max_by_key(|copy| copy.last).is_some_and(|known| {
            let roster = &known.roster;
            let mut voters = roster.voters.iter().chain(&roster.before);
            let all_agree = voters.all(|voter| copy(voter).is_some());
            agree(&roster.voters) && (!roster.is_between() || agree(&roster.before))
                || all_agree && roster.meets_every_quorum(has_state)
        })
    }

    /// Takes the replicas that have answered.
    fn weigh(&mut self, mut found: Vec<(CopyLeft, Inspected)>) {
        found.sort_by_key(|(copy, told)| {
            // A new disk is sound only because it has nothing.
            let is_empty = copy.last.1.0 == 0;
            let most = Reverse((copy.last, told.has_state));
            (is_empty, told.is_corrupt, most)
        });
        for (place, (copy, told)) in found.into_iter().enumerate() {
            if !told.has_state || told.is_corrupt && place > 0 {
                self.lost.push(copy.replica.node);
            }
            self.with_state
                .extend(told.has_state.then_some(copy.replica.id));
            self.copies.push(copy);
        }
        self.lost.sort_unstable();
    }
}

/// Version 0.1.0 says no more of a replica than this, and can't be asked to read it.
fn as_told_by_level_4(copy: &CopyLeft) -> Inspected {
    Inspected {
        has_state: copy.is_whole,
        is_corrupt: false,
        is_read: true,
        holds: false,
    }
}

impl<R: Runtime> Broker<R> {
    /// Asks all nodes with a copy of a partition what they have of it.
    ///
    /// # Errors
    /// `UnknownPartition`.
    pub async fn leaderless(&self, key: PartitionKey) -> Result<Leaderless> {
        let found = self.image(|image| {
            let partition = image.topic(key.topic)?.partition(key.partition)?;
            let nodes = partition.members().map(|member| member.node);
            Some((partition.group, nodes.collect::<Vec<_>>()))
        });
        let (group, nodes) = found.ok_or(Error::UnknownPartition)?;
        let (mut left, mut found) = (Leaderless::default(), Vec::new());
        for node in nodes {
            let told = if node == self.node() {
                let core = core_of(group, self.cores());
                let asked = self.0.ask_within(core, Request::Remains(group), ANSWER_MAX);
                match asked.await {
                    Ok(Reply::Remains(told)) => told,
                    _ => Err(Error::TimedOut),
                }
            } else if self.can_reach(node) {
                let core = peers::core_there(&self.0, node, group);
                let question = Question::Remains(group);
                match peers::ask_node(&self.0, node, core, question, ANSWER_MAX).await {
                    Ok(Answer::Remains(told)) => told,
                    _ => Err(Error::TimedOut),
                }
            } else {
                Ok(None)
            };
            match told {
                Ok(Some(copy)) => match self.inspect(group, &copy, Inspection::State).await {
                    Some(told) => found.push((copy, told)),
                    None => left.silent.push(node),
                },
                Ok(None) => left.lost.push(node),
                Err(_) => left.silent.push(node),
            }
        }
        left.weigh(found);
        Ok(left)
    }

    async fn inspect(
        &self,
        group: GroupId,
        copy: &CopyLeft,
        what: Inspection,
    ) -> Option<Inspected> {
        let node = copy.replica.node;
        match node == self.node() || peers::knows(&self.0, node, LEVEL_OF_SAFETY_RULES) {
            true => inspect::ask(&self.0, node, group, what).await,
            false => Some(as_told_by_level_4(copy)),
        }
    }

    /// Has a replica read all of its segments. True once it has: [`Broker::leaderless`] then knows what it has found.
    pub async fn has_read(&self, key: PartitionKey, copy: &CopyLeft) -> bool {
        let Ok(group) = self.0.shard.with(|shard| shard.group_of(key)) else {
            return false;
        };
        let told = self.inspect(group, copy, Inspection::Read).await;
        told.is_some_and(|told| told.is_read)
    }

    /// A partition goes on with this copy, and all others are set aside. Without one, it starts empty on this node.
    ///
    /// # Errors
    /// What the controller refuses; those of [`Broker::admin`].
    pub async fn survive<'c>(
        &self,
        key: PartitionKey,
        copy: impl Into<Option<&'c CopyLeft>>,
        limit: Duration,
    ) -> Result<()> {
        let empty = Member {
            node: self.node(),
            id: Survivor::EMPTY,
        };
        let request = AdminRequest::Survive(Survivor {
            topic: key.topic,
            partition: key.partition,
            replica: copy.into().map_or(empty, |copy| copy.replica),
        });
        match self.admin(request, limit).await? {
            AdminReply::Done(done) => done.into_iter().next().unwrap_or(Ok(())),
            _ => unreachable!("this change is answered so"),
        }
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::{LogIndex, Offset, Term};
    use corelog_consensus::Roster;

    use super::*;

    fn member(id: u64) -> Member {
        Member {
            node: NodeId(id as i32),
            id,
        }
    }

    /// A copy of a partition that has three.
    fn copy(id: u64) -> CopyLeft {
        CopyLeft {
            replica: member(id),
            last: (Term(1), LogIndex(9)),
            offsets: Offset(0)..Offset(9),
            is_whole: true,
            roster: Roster {
                voters: (1..=3).map(member).collect(),
                ..Roster::default()
            },
        }
    }

    #[test]
    fn a_partition_goes_on_with_a_copy_only_if_no_node_is_there_that_may_have_more() {
        let check = |copies: &[u64], silent: &[i32], expected: Option<u64>| {
            let left = Leaderless {
                copies: copies.iter().copied().map(copy).collect(),
                lost: vec![NodeId(3)],
                silent: silent.iter().copied().map(NodeId).collect(),
                with_state: copies.to_vec(),
            };
            let survivor = left.survivor().map(|copy| copy.replica.id);
            assert_eq!(survivor, expected, "{copies:?}, {silent:?}");
        };
        check(&[1], &[], Some(1));
        check(&[1], &[2], None);
        check(&[1, 2], &[], None);
        check(&[], &[], None);
    }

    /// Each replica with its last index, and `w`hole, `u`nflushed, `l`ost or `c`orrupt. Expected are the replica to go
    /// on with, and the nodes that are given up.
    #[track_caller]
    fn check_choice(copies: &[(u64, u64, char)], chosen: Option<u64>, lost: &[i32]) {
        let told = |&(id, last, state): &(u64, u64, char)| {
            let copy = CopyLeft {
                last: (Term(1), LogIndex(last)),
                is_whole: "wc".contains(state),
                ..copy(id)
            };
            let told = Inspected {
                has_state: state != 'l',
                is_corrupt: state == 'c',
                ..as_told_by_level_4(&copy)
            };
            (copy, told)
        };
        let mut left = Leaderless::default();
        left.weigh(copies.iter().map(told).collect());
        assert_eq!(left.survivor().map(|copy| copy.replica.id), chosen);
        assert_eq!(
            left.lost,
            lost.iter().copied().map(NodeId).collect::<Vec<_>>()
        );
    }

    #[test]
    fn the_sound_replica_with_most_is_chosen_and_those_that_are_given_up_are_named() {
        check_choice(&[(1, 0, 'l'), (2, 0, 'l'), (3, 5, 'w')], Some(3), &[1, 2]);
        check_choice(&[(1, 9, 'l'), (2, 5, 'w')], Some(1), &[1]);
        check_choice(&[(1, 9, 'c'), (2, 5, 'u')], Some(2), &[1]);
        check_choice(&[(1, 9, 'c')], Some(1), &[]);
        check_choice(&[(1, 9, 'c'), (2, 0, 'l')], Some(1), &[2]);
        // These elect a leader.
        check_choice(&[(1, 9, 'u'), (2, 5, 'u'), (3, 0, 'l')], None, &[3]);
    }
}
