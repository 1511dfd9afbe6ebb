//! Partitions that have lost the majority of their copies.

use corelog_base::PartitionIndex;
use corelog_wire::kafka::{
    ElectLeadersRequest, ElectLeadersResponse, ElectLeadersTopicPartitions, ErrorCode,
};

use crate::error::check;
use crate::offsets::milliseconds;
use crate::{Client, Error, TopicPartition};

const UNCLEAN: i8 = 1;
/// corelog's own. Others refuse it.
const LOOKS: i8 = 100;
const EMPTY: i8 = 101;

/// A partition without a leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LostMajority {
    pub partition: TopicPartition,
    /// What is left of it, in words.
    pub left: String,
}

impl Client {
    /// The partitions that nobody leads, and what is left of each.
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
            lost.extend(topic.partition_result.iter().map(|result| LostMajority {
                partition: TopicPartition::new(topic.topic, PartitionIndex(result.partition_id)),
                left: result.error_message.unwrap_or_default().to_owned(),
            }));
        }
        Ok(lost)
    }

    /// Lets a partition go on with the best copy that is left. Records that only others have are lost. Nothing happens
    /// if it has a leader. Apache Kafka calls this an unclean election.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or refuses: enough copies are there, or none.
    pub async fn elect_unclean(&self, partition: &TopicPartition) -> Result<(), Error> {
        self.elect(partition, UNCLEAN).await
    }

    /// Lets a partition of which no replica is left start empty. Nothing happens if it has a leader.
    ///
    /// # Errors
    /// If the cluster cannot be asked, is not corelog's, or refuses because a replica is left.
    pub async fn start_empty(&self, partition: &TopicPartition) -> Result<(), Error> {
        self.elect(partition, EMPTY).await
    }

    async fn elect(&self, partition: &TopicPartition, election_type: i8) -> Result<(), Error> {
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
            Some(result) if result.error_code != ErrorCode::ELECTION_NOT_NEEDED => {
                check(result.error_code, result.error_message, what)
            }
            _ => Ok(()),
        }
    }
}
