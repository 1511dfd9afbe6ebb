//! The cluster as a whole.

use corelog_base::NodeId;
use corelog_wire::kafka::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeQuorumPartition,
    DescribeQuorumRequest, DescribeQuorumResponse, DescribeQuorumTopic, ErrorCode,
};

use crate::backoff::Backoff;
use crate::error::check;
use crate::{Broker, Client, ClusterHealth, Error, Kind, Reply, TopicFilter};

/// Kafka's name of the metadata's log.
const METADATA: &str = "__cluster_metadata";
/// The kind of a problem in the cluster's health.
const QUORUM_LOST: &str = "controller_quorum_lost";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterInfo {
    pub cluster_id: Option<String>,
    pub controller: Option<NodeId>,
    pub nodes: Vec<ClusterNode>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterNode {
    pub broker: Broker,
    /// Registered, but not taking part.
    pub fenced: bool,
}

/// The nodes that replicate the cluster's metadata and elect its leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ControllerQuorum {
    /// The active controller.
    pub leader: Option<NodeId>,
    pub voters: Vec<NodeId>,
}

impl Client {
    /// Who the cluster is. Brokers before 2.8 are asked by their metadata.
    ///
    /// # Errors
    /// If the cluster cannot be asked.
    pub async fn describe_cluster(&self) -> Result<ClusterInfo, Error> {
        match self.ask_cluster(false).await? {
            Some((info, _)) => Ok(info),
            None => self.cluster_of_metadata().await,
        }
    }

    /// Who the cluster is, and how it is, by one question. See [`Client::health`].
    ///
    /// # Errors
    /// If the cluster cannot be asked.
    pub async fn describe_health(&self) -> Result<(ClusterInfo, ClusterHealth), Error> {
        let (info, health) = match self.ask_cluster(true).await? {
            Some(found) => found,
            None => (self.cluster_of_metadata().await?, None),
        };
        match health {
            Some(health) => Ok((info, health)),
            None => Ok((info, self.health_of_metadata().await?)),
        }
    }

    /// The voters of the controller quorum. Empty where brokers don't know the question.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or has no active controller.
    pub async fn metadata_voters(&self) -> Result<Vec<NodeId>, Error> {
        let quorum = self.controller_quorum().await?;
        Ok(quorum.map(|quorum| quorum.voters).unwrap_or_default())
    }

    /// None where brokers don't know the question.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or has no active controller.
    pub async fn controller_quorum(&self) -> Result<Option<ControllerQuorum>, Error> {
        let asked = DescribeQuorumTopic {
            topic_name: METADATA,
            partitions: vec![DescribeQuorumPartition::default()].into(),
        };
        let request = DescribeQuorumRequest {
            topics: vec![asked].into(),
        };
        let mut backoff = Backoff::new(self);
        loop {
            let asked = self.call_any(&request).await;
            match asked.and_then(|reply| quorum(&reply)) {
                Err(error) if error.kind == Kind::Unsupported => return Ok(None),
                Err(error) => self.recover(&mut backoff, error).await?,
                quorum => return quorum,
            }
        }
    }

    /// Says that the controller quorum is lost and what to do, if that is why a change found no controller or timed out.
    pub(crate) async fn explained(&self, error: Error) -> Error {
        let Some(code @ (ErrorCode::NOT_CONTROLLER | ErrorCode::REQUEST_TIMED_OUT)) = error.code()
        else {
            return error;
        };
        let health = self.cluster_once(true).await.ok().and_then(|told| told.1);
        let mut problems = health.into_iter().flat_map(|health| health.problems);
        match problems.find(|problem| problem.kind == QUORUM_LOST) {
            Some(lost) if code == ErrorCode::NOT_CONTROLLER => {
                Error::broker(code, None, &lost.message)
            }
            // That it may still happen stays true.
            Some(lost) => error.of(lost.message),
            None => error,
        }
    }

    /// None from brokers that don't know the question. Those that are not corelog's don't tell how they are.
    async fn ask_cluster(
        &self,
        asks_health: bool,
    ) -> Result<Option<(ClusterInfo, Option<ClusterHealth>)>, Error> {
        let mut backoff = Backoff::new(self);
        loop {
            match self.cluster_once(asks_health).await {
                Ok(found) => return Ok(Some(found)),
                Err(error) if error.kind == Kind::Unsupported => return Ok(None),
                Err(error) => self.recover(&mut backoff, error).await?,
            }
        }
    }

    async fn cluster_once(
        &self,
        asks_health: bool,
    ) -> Result<(ClusterInfo, Option<ClusterHealth>), Error> {
        let request = DescribeClusterRequest {
            include_fenced_brokers: true,
            corelog_health: asks_health,
            corelog_findings: asks_health,
            ..Default::default()
        };
        let reply = self.call_any(&request).await?;
        let response: DescribeClusterResponse<'_> = reply.read()?;
        check(response.error_code, response.error_message, || {
            "describe the cluster".to_string()
        })?;
        let nodes = response.brokers.iter().map(|broker| ClusterNode {
            broker: Broker {
                node: NodeId(broker.broker_id),
                host: broker.host.to_string(),
                port: broker.port,
                rack: broker.rack.map(str::to_string),
            },
            fenced: broker.is_fenced,
        });
        let info = ClusterInfo {
            cluster_id: Some(response.cluster_id.to_string()),
            controller: Some(NodeId(response.controller_id)).filter(|node| node.0 >= 0),
            nodes: nodes.collect(),
        };
        let is_told = !response.corelog_health.nodes.is_empty();
        let health = is_told.then(|| ClusterHealth::of(&response));
        Ok((info, health))
    }

    async fn cluster_of_metadata(&self) -> Result<ClusterInfo, Error> {
        let metadata = self.metadata(TopicFilter::None).await?;
        let nodes = metadata.brokers.into_values().map(|broker| ClusterNode {
            broker,
            fenced: false,
        });
        Ok(ClusterInfo {
            cluster_id: metadata.cluster_id,
            controller: metadata.controller,
            nodes: nodes.collect(),
        })
    }
}

fn quorum(reply: &Reply) -> Result<Option<ControllerQuorum>, Error> {
    let response: DescribeQuorumResponse<'_> = reply.read()?;
    let what = || "describe the controller quorum".to_owned();
    check(response.error_code, response.error_message, what)?;
    let topic = response.topics.first();
    let Some(partition) = topic.and_then(|topic| topic.partitions.first()) else {
        return Ok(None);
    };
    check(partition.error_code, partition.error_message, what)?;
    let voters = partition.current_voters.iter();
    Ok(Some(ControllerQuorum {
        leader: Some(NodeId(partition.leader_id)).filter(|node| node.0 >= 0),
        voters: voters.map(|voter| NodeId(voter.replica_id)).collect(),
    }))
}
