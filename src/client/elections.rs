//! Partitions that have lost the quorum of their replicas, and unclean elections.

use corelog_base::PartitionIndex;
use corelog_wire::kafka::{
    ElectLeadersPartitionResult, ElectLeadersRequest, ElectLeadersResponse,
    ElectLeadersTopicPartitions, ErrorCode, Prospect,
};

use crate::error::check;
use crate::offsets::milliseconds;
use crate::{Client, Error, TopicPartition};

const UNCLEAN: i8 = 1;
/// corelog's own. Others refuse it.
const LOOKS: i8 = 100;
const EMPTY: i8 = 101;

/// An offline partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LostMajority {
    pub partition: TopicPartition,
    /// What is left of it, in words.
    pub left: String,
    pub prospect: Prospect,
    /// The ids of the nodes whose records an unclean election would give up.
    pub lost: Vec<i32>,
}

/// What has come of a request for an unclean election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub enum Election {
    /// The partition has a leader.
    Done,
    /// The chosen replica still reads its log, which may take longer than one request. Ask again.
    Reading,
}

impl LostMajority {
    fn of(topic: &str, told: &ElectLeadersPartitionResult<'_>) -> Self {
        let left = told.error_message.unwrap_or_default();
        let (prospect, lost) = match Prospect::of(told.corelog_prospect) {
            // Nothing is given up yet for these.
            Some(prospect @ (Prospect::Elects | Prospect::AwaitsAnswer)) => (prospect, Vec::new()),
            Some(prospect) => (prospect, told.corelog_lost.iter().collect()),
            None => of_released_words(left),
        };
        Self {
            partition: TopicPartition::new(topic, PartitionIndex(told.partition_id)),
            left: left.to_owned(),
            prospect,
            lost,
        }
    }
}

impl Client {
    /// The offline partitions, and what is left of each.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or is not corelog's.
    pub async fn lost_majorities(&self) -> Result<Vec<LostMajority>, Error> {
        let request = ElectLeadersRequest {
            election_type: LOOKS,
            timeout_ms: milliseconds(self.options().request_timeout),
            ..Default::default()
        };
        let reply = self.answered(|| self.call_any(&request)).await?;
        let response: ElectLeadersResponse<'_> = reply.read()?;
        check(response.error_code, None, || {
            "ask what is left of partitions".to_owned()
        })?;
        let mut lost = Vec::new();
        for topic in response.replica_election_results.iter() {
            let told = topic.partition_result.iter();
            lost.extend(told.map(|told| LostMajority::of(topic.topic, &told)));
        }
        Ok(lost)
    }

    /// Lets a partition go on with the best replica that is left. Records that only others have are lost. Nothing happens
    /// if it has a leader. Apache Kafka calls this an unclean election.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or refuses: enough replicas are there, or none.
    pub async fn elect_unclean(&self, partition: &TopicPartition) -> Result<Election, Error> {
        self.elect(partition, UNCLEAN).await
    }

    /// Lets a partition of which no replica is left start empty. Nothing happens if it has a leader.
    ///
    /// # Errors
    /// If the cluster cannot be asked, is not corelog's, or refuses because a replica is left.
    pub async fn start_empty(&self, partition: &TopicPartition) -> Result<Election, Error> {
        self.elect(partition, EMPTY).await
    }

    async fn elect(
        &self,
        partition: &TopicPartition,
        election_type: i8,
    ) -> Result<Election, Error> {
        let asked = ElectLeadersTopicPartitions {
            topic: &partition.topic,
            partitions: vec![partition.partition.0].into(),
        };
        let request = ElectLeadersRequest {
            election_type,
            topic_partitions: Some(vec![asked].into()),
            timeout_ms: milliseconds(self.options().request_timeout),
        };
        let reply = self.call_any(&request).await?;
        let response: ElectLeadersResponse<'_> = reply.read()?;
        let what = || format!("go on with what is left of {partition}");
        check(response.error_code, None, what)?;
        let topic = response.replica_election_results.first();
        let result = topic.and_then(|topic| topic.partition_result.first());
        match result {
            Some(result) if Prospect::of(result.corelog_prospect) == Some(Prospect::Reading) => {
                Ok(Election::Reading)
            }
            Some(result) if result.error_code != ErrorCode::ELECTION_NOT_NEEDED => {
                check(result.error_code, result.error_message, what).map(|()| Election::Done)
            }
            _ => Ok(Election::Done),
        }
    }
}

/// Brokers before 0.2.0 tell it in words only. Those words are released, and so don't change.
fn of_released_words(left: &str) -> (Prospect, Vec<i32>) {
    match left.split_once("; lost: ") {
        _ if left.contains(" is left: nodes ") => (Prospect::NoReplica, Vec::new()),
        _ if left.contains("doesn't say what it has") => (Prospect::AwaitsAnswer, Vec::new()),
        Some((_, nodes)) => {
            let nodes = nodes.split(", ").filter_map(|node| node.parse().ok());
            (Prospect::NeedsNodes, nodes.collect())
        }
        None => (Prospect::Elects, Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_count_only_where_a_broker_tells_nothing_else() {
        let check = |number: i8, words: &str, prospect, lost: &[i32]| {
            let told = ElectLeadersPartitionResult {
                error_message: Some(words),
                corelog_prospect: number,
                corelog_lost: vec![7].into(),
                ..Default::default()
            };
            let found = LostMajority::of("t", &told);
            assert_eq!(
                (found.prospect, &found.lost[..]),
                (prospect, lost),
                "{words}"
            );
        };
        let two = "node 1 has offsets 0 to 9; lost: 2, 3";
        check(4, two, Prospect::NoReplica, &[7]);
        check(1, two, Prospect::Elects, &[]);
        check(0, two, Prospect::NeedsNodes, &[2, 3]);
        check(
            0,
            "no copy is left: nodes 2 can't be reached",
            Prospect::NoReplica,
            &[],
        );
        check(
            0,
            "node 2 is there, but doesn't say what it has",
            Prospect::AwaitsAnswer,
            &[],
        );
        check(0, "enough copies are there", Prospect::Elects, &[]);
    }
}
