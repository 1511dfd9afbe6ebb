//! One group: reads it at the source, commits at the destination, and judges it.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use corelog_client::{
    Client, Commit, DescribedGroup, Error as ClientError, ListedGroup, TopicPartition,
};
use corelog_wire::kafka::ErrorCode;
use tokio::time::Instant;

use super::ends::{Direction, Open};
use super::history::OffsetHistory;

type Commits = BTreeMap<TopicPartition, Commit>;

#[derive(Default)]
pub(super) struct Group {
    pub id: String,
    /// All members at the source.
    pub members: usize,
    /// The members at the source that may read the round's topics.
    pub readers: usize,
    /// The round's topics that it reads.
    pub topics: BTreeSet<String>,
    /// Of all topics that it has offsets for.
    pub topic_count: usize,
    /// Set if this round could not read or write it.
    pub failure: Option<crate::Error>,
    is_share: bool,
    /// This round's listing shows it without members, which saves a request.
    is_listed_empty: bool,
    /// Consumers that assign their own partitions commit without being members.
    is_committing: bool,
    offsets: Commits,
    histories: BTreeMap<TopicPartition, OffsetHistory>,
    pub arrival: Arrival,
}

/// How the group stands at the destination. The later case wins among partitions.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Arrival {
    Equal,
    Ahead,
    #[default]
    Behind,
    Closed(TopicPartition),
    HasMembers,
}

impl Group {
    pub(super) fn listed(&mut self, listed: ListedGroup) {
        self.is_share = listed.kind.eq_ignore_ascii_case("share");
        self.is_listed_empty = listed.state == "Empty";
        self.id = listed.id;
    }

    /// Reads the members before the offsets, because a member commits once more when it leaves.
    pub(super) async fn read(
        &mut self,
        from: &Client,
        topics: &BTreeSet<String>,
    ) -> Result<(), ClientError> {
        let described = match std::mem::take(&mut self.is_listed_empty) {
            true => None,
            false => Some(from.describe_group(&self.id).await?),
        };
        let offsets = self.commits(from).await?;
        self.take(described.as_ref(), offsets, topics);
        Ok(())
    }

    fn take(
        &mut self,
        described: Option<&DescribedGroup>,
        mut offsets: Commits,
        topics: &BTreeSet<String>,
    ) {
        self.topics = offsets.keys().map(|at| at.topic.clone()).collect();
        self.topic_count = self.topics.len();
        self.topics.retain(|topic| topics.contains(topic));
        offsets.retain(|at, _| topics.contains(&at.topic));
        self.histories.retain(|at, _| topics.contains(&at.topic));
        self.is_committing = self
            .offsets
            .iter()
            .any(|(at, before)| offsets.get(at).is_some_and(|now| now != before));
        self.offsets = offsets;
        (self.members, self.readers) = (0, 0);
        let Some(described) = described else {
            return;
        };
        self.members = described.members.len();
        // During a rebalance, the assignments don't show who reads what.
        let is_unclear = described.state != "Stable"
            || described
                .members
                .iter()
                .all(|member| member.assigned.is_empty());
        for member in &described.members {
            let assigned = member.assigned.iter().map(|at| &at.topic);
            let read: Vec<_> = assigned
                .filter(|topic| topics.contains(*topic))
                .cloned()
                .collect();
            self.readers += usize::from(is_unclear || !read.is_empty());
            self.topics.extend(read);
        }
    }

    /// Compares with the destination. It commits only before `write_until`: later, its knowledge is too old.
    pub(super) async fn deliver(
        &mut self,
        to: &Client,
        open: &Open,
        write_until: Option<Instant>,
    ) -> Result<(), ClientError> {
        if !to.describe_group(&self.id).await?.members.is_empty() {
            self.histories.clear();
            self.arrival = Arrival::HasMembers;
            return Ok(());
        }
        let mut held = self.commits(to).await?;
        let needed = self.needed(&held, open);
        if !needed.is_empty() && write_until.is_some_and(|until| Instant::now() < until) {
            self.commit(to, needed).await?;
            held = self.commits(to).await?;
            // The histories learn here that a reset has arrived.
            self.needed(&held, open);
        }
        let arrivals = self.offsets.iter().map(|(at, (offset, _))| {
            let held = held.get(at).map(|held| held.0);
            match open.get(at).map(|ends| ends.compare(*offset, held)) {
                Some(Ordering::Equal) => Arrival::Equal,
                Some(Ordering::Greater) => Arrival::Ahead,
                Some(Ordering::Less) => Arrival::Behind,
                None => Arrival::Closed(at.clone()),
            }
        });
        self.arrival = arrivals.max().unwrap_or(Arrival::Equal);
        Ok(())
    }

    fn needed(&mut self, held: &Commits, open: &Open) -> Vec<(TopicPartition, Commit)> {
        let needed = self.offsets.iter().filter_map(|(at, source)| {
            let history = self.histories.entry(at.clone()).or_default();
            Some((
                at.clone(),
                history.next(source, held.get(at), *open.get(at)?)?,
            ))
        });
        needed.collect()
    }

    async fn commits(&self, client: &Client) -> Result<Commits, ClientError> {
        let found = match self.is_share {
            true => client.share_starts(&self.id).await.map(|starts| {
                starts
                    .into_iter()
                    .map(|(at, start)| (at, (start, String::new())))
                    .collect()
            }),
            false => client.commits(&self.id).await,
        };
        match found {
            Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Ok(Commits::new()),
            found => found,
        }
    }

    async fn commit(
        &self,
        to: &Client,
        commits: Vec<(TopicPartition, Commit)>,
    ) -> Result<(), ClientError> {
        let outcomes = if self.is_share {
            let starts = commits
                .into_iter()
                .map(|(at, (start, _))| (at, start))
                .collect();
            to.set_share_starts(&self.id, starts).await?
        } else {
            to.commit(&self.id, None, commits).await?
        };
        outcomes.into_iter().try_for_each(|(_, outcome)| outcome)
    }

    /// Why the group is not safe to move, if so many of its members at the source count.
    pub(super) fn obstacle(&self, members: usize, direction: &Direction) -> Option<String> {
        let (from, to) = (direction.from.name, direction.to.name);
        if let Some(failure) = &self.failure {
            return Some(failure.to_string());
        }
        Some(match &self.arrival {
            Arrival::HasMembers if members > 0 => "it has members in both clusters".to_owned(),
            Arrival::HasMembers => format!("it has moved: it has members at the {to}"),
            _ if members == 1 => format!("it has 1 member at the {from}"),
            _ if members > 1 => format!("it has {members} members at the {from}"),
            Arrival::Closed(at) => format!("{at} is not being mirrored now"),
            Arrival::Behind => format!("its offsets have not reached the {to} yet"),
            Arrival::Ahead => format!(
                "its offsets are higher at the {to}: it has moved, or was reset at the {from}"
            ),
            Arrival::Equal if self.is_committing => format!("it has just committed at the {from}"),
            Arrival::Equal => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::{NodeId, Offset, PartitionIndex};
    use corelog_client::DescribedMember;

    use super::*;

    fn at(topic: &str) -> TopicPartition {
        TopicPartition::new(topic, PartitionIndex(0))
    }

    fn take(group: &mut Group, described: Option<&DescribedGroup>, offset: i64) {
        let offsets = [(at("t"), (Offset(offset), String::new()))];
        group.take(described, offsets.into(), &["t".to_owned()].into());
    }

    #[test]
    fn a_member_counts_unless_it_is_known_to_read_other_topics() {
        for (state, topic, readers) in [
            ("Stable", "t", 1),
            ("Stable", "other", 0),
            ("Reconciling", "other", 1),
        ] {
            let member = DescribedMember {
                id: String::new(),
                instance: None,
                client: String::new(),
                host: String::new(),
                assigned: vec![at(topic)],
            };
            let described = DescribedGroup {
                state: state.into(),
                kind: "consumer",
                protocol: String::new(),
                coordinator: NodeId(1),
                members: vec![member],
            };
            let mut group = Group::default();
            take(&mut group, Some(&described), 1);
            assert_eq!(
                (group.members, group.readers),
                (1, readers),
                "{state} {topic}"
            );
        }
    }

    #[test]
    fn a_consumer_without_membership_shows_by_its_commits() {
        let mut group = Group::default();
        for (offset, is_committing) in [(1, false), (2, true), (2, false)] {
            take(&mut group, None, offset);
            assert_eq!(group.is_committing, is_committing);
        }
    }
}
