//! Preferred and unclean leader elections, and partitions that have lost their quorum.

use corelog_base::{Offset, OffsetNumbering, PartitionIndex, RecoveryConsent};
use corelog_wire::kafka::{
    ElectLeadersPartitionResult, ElectLeadersRequest, ElectLeadersResponse,
    ElectLeadersTopicPartitions, ErrorCode, RecoveryProspect,
};

use super::group_offsets::indexes_by_topic;
use crate::error::check_code;
use crate::protocol::to_wire_ms;
use crate::{Client, Error, ErrorKind, PartitionOutcomes, TopicPartition};

/// The most partitions in one ElectLeaders request. Each costs Kafka's controller a record.
const ELECTIONS_PER_REQUEST_MAX: usize = 1_000;

/// Kafka's election type that moves the leadership to the first replica.
const ELECTION_TYPE_PREFERRED: i8 = 0;
/// Kafka's election type for an unclean leader election.
const ELECTION_TYPE_UNCLEAN: i8 = 1;
/// corelog's election type that only describes offline partitions. Other brokers refuse it.
const ELECTION_TYPE_INSPECT: i8 = 100;
/// corelog's election type that restarts a partition without records. Other brokers refuse it.
const ELECTION_TYPE_START_EMPTY: i8 = 101;

/// An offline partition, with its remaining replicas and the way to recover it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OfflinePartitionReport {
    pub partition: TopicPartition,
    /// The broker's description of the remaining replicas, for people to read.
    pub description: String,
    /// The broker's assessment of how the partition can get a leader again.
    pub prospect: RecoveryProspect,
    /// The ids of the nodes whose records an unclean election would give up.
    pub lost_nodes: Vec<i32>,
    /// The offset to which a recovery would make the partition jump, unless it keeps its numbering.
    pub continues_at: Option<Offset>,
    /// Whether it is proven that a recovery would lose no committed record.
    pub loses_nothing: bool,
    /// Whether the partition would start empty, although the bucket may have its records.
    pub starts_empty_despite_bucket: bool,
    /// Whether the partition's records are mirrored back to its former source.
    pub is_mirrored_in_reverse: bool,
}

/// The status of an unclean election after one request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub enum UncleanElectionStatus {
    /// The partition has a leader.
    Done,
    /// The chosen replica is still reading its log, which may outlast one request. Repeat the
    /// request.
    ReadingLog,
}

impl OfflinePartitionReport {
    /// Converts one partition of an ElectLeaders response.
    fn from_wire(topic: &str, result: &ElectLeadersPartitionResult<'_>) -> Self {
        let description = result.error_message.unwrap_or_default();
        let (prospect, lost) = match RecoveryProspect::from_number(result.corelog_prospect) {
            // In these states, no node's records would be given up yet.
            Some(prospect @ (RecoveryProspect::CanElect | RecoveryProspect::AwaitsReport)) => {
                (prospect, Vec::new())
            }
            Some(prospect) => (prospect, result.corelog_lost.iter().collect()),
            // The broker could not assess the partition, and the description has the reason.
            None => (RecoveryProspect::CanElect, Vec::new()),
        };

        Self {
            partition: TopicPartition::new(topic, PartitionIndex(result.partition_id)),
            description: description.to_owned(),
            prospect,
            lost_nodes: lost,
            continues_at: (result.corelog_continues_at > 0)
                .then_some(Offset(result.corelog_continues_at)),
            loses_nothing: result.corelog_loses_nothing,
            starts_empty_despite_bucket: result.corelog_starts_empty_despite_bucket,
            is_mirrored_in_reverse: result.corelog_is_mirrored_in_reverse,
        }
    }
}

impl Client {
    /// Makes the first replica of each partition its leader. A partition that has this leader
    /// already counts as a success.
    ///
    /// # Errors
    /// If the first request fails. The error of a later request becomes the outcome of all
    /// partitions that are left.
    pub async fn elect_preferred(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<PartitionOutcomes, Error> {
        let mut outcomes = Vec::new();
        let mut chunks = partitions.chunks(ELECTIONS_PER_REQUEST_MAX);
        while let Some(chunk) = chunks.next() {
            match self.with_retries(|| self.elect_preferred_once(chunk)).await {
                Ok(elected) => outcomes.extend(elected),
                Err(error) if outcomes.is_empty() => return Err(error),
                Err(error) => {
                    let left = chunk.iter().chain(chunks.by_ref().flatten());
                    outcomes.extend(left.map(|partition| (partition.clone(), Err(error.clone()))));
                }
            }
        }
        Ok(outcomes)
    }

    /// Sends one request of [`Client::elect_preferred`].
    async fn elect_preferred_once(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<PartitionOutcomes, Error> {
        let wait = self.options().request_timeout;
        let topics = indexes_by_topic(partitions).map(|(topic, indexes)| {
            ElectLeadersTopicPartitions { topic, partitions: indexes.into() }
        });
        let request = ElectLeadersRequest {
            election_type: ELECTION_TYPE_PREFERRED,
            topic_partitions: Some(topics.collect()),
            timeout_ms: to_wire_ms(wait),
            ..Default::default()
        };
        let reply = self.call_controller(&request, wait).await?;

        let response: ElectLeadersResponse<'_> = reply.decode()?;
        check_code(response.error_code, None, || "elect leaders".to_owned())?;

        let mut outcomes = Vec::new();
        for topic in response.replica_election_results.iter() {
            for result in topic.partition_result.iter() {
                let partition = TopicPartition::from_wire(topic.topic, result.partition_id);
                let outcome = match result.error_code {
                    ErrorCode::ELECTION_NOT_NEEDED => Ok(()),
                    code => check_code(code, result.error_message, || {
                        format!("elect the preferred leader of {partition}")
                    }),
                };
                outcomes.push((partition, outcome));
            }
        }
        Ok(outcomes)
    }

    /// Lists the offline partitions, with the remaining replicas of each.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or doesn't run corelog.
    pub async fn offline_partitions(&self) -> Result<Vec<OfflinePartitionReport>, Error> {
        let request = ElectLeadersRequest {
            election_type: ELECTION_TYPE_INSPECT,
            timeout_ms: to_wire_ms(self.options().request_timeout),
            ..Default::default()
        };
        let reply = self.with_retries(|| self.call_any_broker(&request)).await?;

        let response: ElectLeadersResponse<'_> = reply.decode()?;
        check_code(response.error_code, None, || "list the offline partitions".to_owned())?;

        let mut reports = Vec::new();
        for topic in response.replica_election_results.iter() {
            let results = topic.partition_result.iter();
            reports.extend(
                results.map(|result| OfflinePartitionReport::from_wire(topic.topic, &result)),
            );
        }
        Ok(reports)
    }

    /// Describes the remaining replicas of one partition. Returns `None` if it has a leader.
    ///
    /// # Errors
    /// If the cluster cannot be reached, doesn't run corelog, or lacks the partition.
    pub async fn offline_partition(
        &self,
        partition: &TopicPartition,
    ) -> Result<Option<OfflinePartitionReport>, Error> {
        let consent = RecoveryConsent::default();
        let request = self.request_for_partition(partition, ELECTION_TYPE_INSPECT, &consent);
        let reply = self.with_retries(|| self.call_any_broker(&request)).await?;

        let context = || format!("describe the replicas of {partition}");
        let result = only_result(&reply.decode()?, context)?;
        match result.error_code {
            ErrorCode::ELECTION_NOT_NEEDED => return Ok(None),
            ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE => {}
            code => check_code(code, result.error_message, context)?,
        }
        Ok(Some(OfflinePartitionReport::from_wire(&partition.topic, &result)))
    }

    /// Runs an unclean election: the partition continues with its best remaining replica. Records
    /// that only other replicas have are lost. Does nothing if the partition has a leader.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or refuses because enough replicas remain, or none with
    /// records.
    pub async fn elect_unclean(
        &self,
        partition: &TopicPartition,
        consent: &RecoveryConsent,
    ) -> Result<UncleanElectionStatus, Error> {
        self.elect_leader(partition, ELECTION_TYPE_UNCLEAN, consent).await
    }

    /// Restarts a partition that has lost all replicas with records, with an empty log. Does
    /// nothing if the partition has a leader.
    ///
    /// # Errors
    /// If the cluster cannot be reached, doesn't run corelog, or refuses because a replica with
    /// records remains.
    pub async fn restart_partition_empty(
        &self,
        partition: &TopicPartition,
        consent: &RecoveryConsent,
    ) -> Result<UncleanElectionStatus, Error> {
        self.elect_leader(partition, ELECTION_TYPE_START_EMPTY, consent).await
    }

    /// Sends one ElectLeaders request for `partition`. `ELECTION_NOT_NEEDED` counts as success.
    async fn elect_leader(
        &self,
        partition: &TopicPartition,
        election_type: i8,
        consent: &RecoveryConsent,
    ) -> Result<UncleanElectionStatus, Error> {
        let request = self.request_for_partition(partition, election_type, consent);
        let reply = self.call_any_broker(&request).await?;

        let context = || format!("force a leader election in {partition}");
        let result = only_result(&reply.decode()?, context)?;

        let prospect = RecoveryProspect::from_number(result.corelog_prospect);
        if prospect == Some(RecoveryProspect::LoadingLog) {
            return Ok(UncleanElectionStatus::ReadingLog);
        }
        if result.error_code != ErrorCode::ELECTION_NOT_NEEDED {
            check_code(result.error_code, result.error_message, context)?;
        }
        Ok(UncleanElectionStatus::Done)
    }

    /// Builds an ElectLeaders request that names only `partition`.
    fn request_for_partition<'a>(
        &self,
        partition: &'a TopicPartition,
        election_type: i8,
        consent: &RecoveryConsent,
    ) -> ElectLeadersRequest<'a> {
        let requested = ElectLeadersTopicPartitions {
            topic: &partition.topic,
            partitions: vec![partition.partition.0].into(),
        };
        ElectLeadersRequest {
            election_type,
            corelog_keep_offsets: consent.numbering == OffsetNumbering::Keep,
            corelog_lost: consent.lost_nodes.clone().map(Into::into),
            corelog_start_empty: consent.allows_empty_start,
            topic_partitions: Some(vec![requested].into()),
            timeout_ms: to_wire_ms(self.options().request_timeout),
        }
    }
}

/// Returns the result in the response to a request for one partition. Fails if there is none, or if
/// the whole request was refused.
fn only_result<'a>(
    response: &ElectLeadersResponse<'a>,
    context: impl Fn() -> String,
) -> Result<ElectLeadersPartitionResult<'a>, Error> {
    check_code(response.error_code, None, &context)?;

    let topic = response.replica_election_results.first();
    let result = topic.and_then(|topic| topic.partition_result.first());
    result.ok_or_else(|| {
        let message = format!("{}: the broker reports no outcome", context());
        Error::new(ErrorKind::Protocol, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TOPIC, leaderless_broker, never_times_out};

    #[test]
    fn lost_nodes_count_only_where_a_recovery_would_give_them_up() {
        let check = |number: i8, prospect, lost: &[i32]| {
            let result = ElectLeadersPartitionResult {
                corelog_prospect: number,
                corelog_lost: vec![7].into(),
                ..Default::default()
            };
            let report = OfflinePartitionReport::from_wire("t", &result);
            assert_eq!((report.prospect, &report.lost_nodes[..]), (prospect, lost));
        };

        check(4, RecoveryProspect::NoReplica, &[7]);
        check(1, RecoveryProspect::CanElect, &[]);
        // A broker that reports no prospect leaves the field at 0.
        check(0, RecoveryProspect::CanElect, &[]);
    }

    #[tokio::test]
    async fn a_refused_request_keeps_the_outcomes_of_earlier_ones() {
        let addresses = [leaderless_broker().await];
        let client = Client::connect(&addresses, never_times_out()).await.unwrap();
        let partitions = (0..).map(|index| TopicPartition::new(TOPIC, PartitionIndex(index)));
        let partitions = Vec::from_iter(partitions.take(2 * ELECTIONS_PER_REQUEST_MAX + 1));

        let outcomes = client.elect_preferred(&partitions).await.unwrap();
        assert_eq!(outcomes.len(), partitions.len());
        let (elected, refused) = outcomes.split_at(ELECTIONS_PER_REQUEST_MAX);
        assert!(elected.iter().all(|(_, outcome)| outcome.is_ok()));
        assert!(refused.iter().all(|(_, outcome)| outcome.is_err()));

        assert!(client.elect_preferred(&partitions[1..]).await.is_err());
    }

    #[tokio::test]
    async fn an_election_without_an_outcome_is_an_error() {
        let addresses = [leaderless_broker().await];
        let client = Client::connect(&addresses, never_times_out()).await.unwrap();
        let partition = TopicPartition::new(TOPIC, PartitionIndex(0));

        let consent = RecoveryConsent::default();
        let election = client.elect_unclean(&partition, &consent);
        assert_eq!(election.await.unwrap_err().kind, ErrorKind::Protocol);
    }
}
