//! The table of Kafka's APIs, and its rows for those that producers and consumers call.
//!
//! The crate `corelog-admin` adds the rows of the administrative APIs.

use std::ops::RangeInclusive;

use corelog_base::ColdSort;
use corelog_cluster::AclOperation::{ClusterAction, Describe, IdempotentWrite, Read, Write};
use corelog_wire::kafka::{ApiKey, ApiVersion};

use super::call::{KafkaCall, MalformedRequest};
use super::handlers;
use crate::access::RequiredAcls;
use crate::connection::{Reply, RequestEffect, Task};

/// One row of the [`ApiTable`]: a Kafka API, and how it is served.
#[derive(Debug)]
pub struct ApiSpec {
    pub key: ApiKey,
    /// The request versions that the handler supports.
    pub versions: RangeInclusive<i16>,
    /// The memory that the handler needs in addition to the request's frame.
    pub estimate: MemoryEstimate,
    /// The operations that the ACLs must allow.
    pub needs: RequiredAcls,
    pub handler: ApiHandler,
    /// Builds the error response for a client that lacks the required ACL on the cluster.
    ///
    /// Only APIs whose whole request needs that ACL have it. The ACL is then checked before the
    /// handler starts, and the handler doesn't check it again.
    pub refusal: Option<RefuseRequest>,
}

/// The code that serves the requests of an API.
#[derive(Clone, Copy, Debug)]
pub enum ApiHandler {
    /// The most frequent requests run within their connection's future, and allocate none.
    Produce,
    Fetch,
    /// Like a Produce, it is submitted before the next request starts, and finishes later.
    MirrorAppend,
    /// Returns the future of one request's reply. See [`handler!`](crate::handler).
    Boxed(fn(KafkaCall) -> Task<Reply>),
}

/// Builds the response to a request that the ACLs deny as a whole. The string is the reason.
pub type RefuseRequest = fn(&KafkaCall, &str) -> Result<Reply, MalformedRequest>;

/// How much memory a handler reserves before it decodes its request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemoryEstimate {
    /// This multiple of the length of the request's frame.
    Frames(u64),
    /// The frame's length, plus the estimated size of a response that lists all partitions.
    Image,
    /// Nothing in advance. The handler reserves memory itself once it has decoded the request.
    Handler,
}

/// All APIs that a listener serves, sorted by key.
#[derive(Debug)]
pub struct ApiTable(Vec<&'static ApiSpec>);

impl ApiTable {
    /// Creates a table of the APIs of producers and consumers, and of `other_apis`.
    ///
    /// # Panics
    /// If an API has two rows.
    pub fn with_client_apis(other_apis: &'static [ApiSpec]) -> Self {
        let mut rows: Vec<&ApiSpec> = CLIENT_APIS.iter().chain(other_apis).collect();
        rows.cold_sort_by_key(|api| api.key.number());
        assert!(rows.is_sorted_by(|previous, next| previous.key != next.key));
        Self(rows)
    }

    pub fn rows(&self) -> &[&'static ApiSpec] {
        &self.0
    }

    /// Returns the version ranges that an ApiVersions response lists.
    ///
    /// These are exactly the served versions, except that Produce is listed from version 0. Older
    /// librdkafka infers the supported codecs from that. Produce requests of versions 0 to 2 are
    /// still refused.
    pub fn advertised_versions(&self) -> Vec<ApiVersion> {
        self.0
            .iter()
            .map(|api| ApiVersion {
                api_key: api.key.number(),
                min_version: match api.key {
                    ApiKey::Produce => 0,
                    _ => *api.versions.start(),
                },
                max_version: *api.versions.end(),
            })
            .collect()
    }

    /// Returns the API with this key, if it is served at this version.
    pub(super) fn find(&self, key: i16, version: i16) -> Option<&'static ApiSpec> {
        // A linear search is enough: most requests are Produce or Fetch, which have the first two
        // rows.
        self.0.iter().copied().find(|api| api.serves(key, version))
    }
}

impl ApiSpec {
    /// Whether this row handles requests with this API key and version.
    pub(super) fn serves(&self, key: i16, version: i16) -> bool {
        self.key.number() == key && self.versions.contains(&version)
    }
}

/// Returns the kind of change that the requests of this API make, which decides whether they
/// outlive their connection.
pub(super) fn effect_of(api: ApiKey) -> RequestEffect {
    match api {
        // Metadata checks for a close itself, if it is about to create a topic.
        ApiKey::Fetch
        | ApiKey::Metadata
        | ApiKey::ApiVersions
        | ApiKey::FindCoordinator
        | ApiKey::ListOffsets
        | ApiKey::OffsetFetch
        | ApiKey::OffsetForLeaderEpoch
        | ApiKey::ConsumerGroupDescribe
        | ApiKey::DescribeAcls
        | ApiKey::DescribeClientQuotas
        | ApiKey::DescribeCluster
        | ApiKey::DescribeConfigs
        | ApiKey::DescribeGroups
        | ApiKey::DescribeLogDirs
        | ApiKey::DescribeProducers
        | ApiKey::DescribeQuorum
        | ApiKey::DescribeShareGroupOffsets
        | ApiKey::DescribeTier
        | ApiKey::DescribeTopicPartitions
        | ApiKey::DescribeTransactions
        | ApiKey::DescribeUserScramCredentials
        | ApiKey::ListConfigResources
        | ApiKey::ListGroups
        | ApiKey::ListPartitionReassignments
        | ApiKey::ListTransactions
        | ApiKey::ShareGroupDescribe
        | ApiKey::StreamsGroupDescribe => RequestEffect::None,
        // These are always refused.
        ApiKey::CreateDelegationToken
        | ApiKey::RenewDelegationToken
        | ApiKey::ExpireDelegationToken
        | ApiKey::DescribeDelegationToken => RequestEffect::None,
        // A repeated login concerns only its own connection, and later requests may need it. The
        // handlers of the newer heartbeats drop those that don't leave their group.
        ApiKey::OffsetCommit
        | ApiKey::Heartbeat
        | ApiKey::LeaveGroup
        | ApiKey::SyncGroup
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ShareGroupHeartbeat
        | ApiKey::StreamsGroupHeartbeat
        | ApiKey::ShareAcknowledge
        | ApiKey::ShareFetch
        | ApiKey::SaslHandshake
        | ApiKey::SaslAuthenticate => RequestEffect::Fenced,
        // That includes all requests of a transaction. Under the classic protocol, its successor
        // has the same epoch. And an EndTxn must not outlive the offsets before it.
        _ => RequestEffect::Unfenced,
    }
}

/// Builds an [`ApiHandler`] from an async function that returns the complete reply.
///
/// The optional `after` step runs first, before the handler's memory is reserved. The handler of a
/// read-only API runs twice if its response has to wait for memory.
#[macro_export]
macro_rules! handler {
    ($handler:path $(, after $first:path)?) => {
        $crate::kafka::ApiHandler::Boxed(|mut call| {
            Box::pin(async move {
                $($first(&call).await;)?
                let mut memory = call.response_memory().await;
                loop {
                    let credit = call.admit().await;
                    // A handler that waits for long changes the call, to release its memory.
                    let call = &mut call;
                    let reply = $handler(call).await;
                    let reply = reply.unwrap_or_else(|malformed| call.refuse(&malformed));
                    drop(credit);

                    if let Some(reply) = memory.attach(&call.session, reply).await {
                        return reply;
                    }
                }
            })
        })
    };
}

/// Builds a slice of [`ApiSpec`] rows, each written as `Key versions, estimate, handler, needs;`.
///
/// A row that ends with `=> refusal` has an [`ApiSpec::refusal`]. Otherwise the handler checks each
/// resource with [`KafkaCall::authorizer`]. The cluster is then a resource of some requests only,
/// such as a Fetch with a replica id. The `listeners` tests exercise every row.
#[macro_export]
macro_rules! api_rows {
    (@refusal) => { None };
    (@refusal $refusal:path) => { Some($refusal) };
    ($($key:ident $versions:expr, $estimate:expr, $handler:expr, $needs:expr $(=> $refusal:path)?;)*) => {
        &[$($crate::kafka::ApiSpec {
            key: corelog_wire::kafka::ApiKey::$key,
            versions: $versions,
            estimate: $estimate,
            needs: $needs,
            handler: $handler,
            refusal: $crate::api_rows!(@refusal $($refusal)?),
        },)*]
    };
}

/// The APIs that producers and consumers call.
pub(super) static CLIENT_APIS: &[ApiSpec] = api_rows! {
    Produce 3..=13, MemoryEstimate::Frames(0), ApiHandler::Produce,
        RequiredAcls::on_transactional_id(Write).and_topic(Write);
    Fetch 4..=18, MemoryEstimate::Handler, ApiHandler::Fetch,
        RequiredAcls::on_topic(Read).and_cluster(ClusterAction);
    ListOffsets 1..=11, MemoryEstimate::Frames(4), handler!(handlers::list_offsets::handle),
        RequiredAcls::on_topic(Describe);
    Metadata 0..=13, MemoryEstimate::Image, handler!(handlers::metadata::handle, after handlers::metadata::await_elections),
        RequiredAcls::on_topic(Describe);
    OffsetCommit 2..=10, MemoryEstimate::Frames(6), handler!(handlers::offset_commit::handle),
        RequiredAcls::on_group(Read).and_topic(Read);
    OffsetFetch 1..=10, MemoryEstimate::Frames(8), handler!(handlers::offset_fetch::handle),
        RequiredAcls::on_group(Describe).and_topic(Describe);
    FindCoordinator 0..=6, MemoryEstimate::Frames(8), handler!(handlers::find_coordinator::handle),
        RequiredAcls::on_transactional_id(Describe).and_group(Describe).and_cluster(ClusterAction);
    JoinGroup 0..=9, MemoryEstimate::Frames(0), handler!(handlers::join_group::handle),
        RequiredAcls::on_group(Read);
    Heartbeat 0..=4, MemoryEstimate::Frames(2), handler!(handlers::heartbeat::handle),
        RequiredAcls::on_group(Read);
    LeaveGroup 0..=5, MemoryEstimate::Frames(4), handler!(handlers::leave_group::handle),
        RequiredAcls::on_group(Read);
    SyncGroup 0..=5, MemoryEstimate::Frames(0), handler!(handlers::sync_group::handle),
        RequiredAcls::on_group(Read);
    SaslHandshake 0..=1, MemoryEstimate::Frames(1), handler!(handlers::sasl::handshake),
        RequiredAcls::NOTHING;
    ApiVersions 0..=5, MemoryEstimate::Frames(1), handler!(handlers::api_versions::handle),
        RequiredAcls::NOTHING;
    InitProducerId 0..=5, MemoryEstimate::Frames(1), handler!(handlers::init_producer_id::handle),
        RequiredAcls::on_transactional_id(Write).and_cluster(IdempotentWrite);
    OffsetForLeaderEpoch 2..=4, MemoryEstimate::Frames(4),
        handler!(handlers::offset_for_leader_epoch::handle),
        RequiredAcls::on_topic(Describe).or_cluster(ClusterAction);
    AddPartitionsToTxn 0..=5, MemoryEstimate::Frames(4), handler!(handlers::add_partitions_to_txn::handle),
        RequiredAcls::on_transactional_id(Write).and_topic(Write).and_cluster(ClusterAction);
    AddOffsetsToTxn 0..=4, MemoryEstimate::Frames(2), handler!(handlers::transactions::add_offsets),
        RequiredAcls::on_transactional_id(Write).and_group(Read);
    EndTxn 0..=5, MemoryEstimate::Frames(2), handler!(handlers::transactions::end),
        RequiredAcls::on_transactional_id(Write);
    TxnOffsetCommit 0..=6, MemoryEstimate::Frames(6), handler!(handlers::txn_offset_commit::handle),
        RequiredAcls::on_transactional_id(Write).and_group(Read).and_topic(Read);
    SaslAuthenticate 0..=2, MemoryEstimate::Frames(1), handler!(handlers::sasl::authenticate),
        RequiredAcls::NOTHING;
    ConsumerGroupHeartbeat 0..=1, MemoryEstimate::Frames(4),
        handler!(handlers::consumer_group_heartbeat::handle),
        RequiredAcls::on_group(Read).and_topic(Describe);
    ShareGroupHeartbeat 1..=1, MemoryEstimate::Frames(4), handler!(handlers::share_group::heartbeat),
        RequiredAcls::on_group(Read).and_topic(Describe);
    ShareGroupDescribe 1..=1, MemoryEstimate::Frames(8), handler!(handlers::share_group::describe),
        RequiredAcls::on_group(Describe).and_topic(Describe);
    ShareFetch 1..=2, MemoryEstimate::Frames(0), handler!(handlers::share_fetch::handle),
        RequiredAcls::on_group(Read).and_topic(Read);
    ShareAcknowledge 1..=2, MemoryEstimate::Frames(4), handler!(handlers::share_acknowledge::handle),
        RequiredAcls::on_group(Read).and_topic(Read);
    StreamsGroupHeartbeat 0..=1, MemoryEstimate::Frames(16), handler!(handlers::streams_group::heartbeat),
        RequiredAcls::on_group(Read).and_topic(Describe);
    StreamsGroupDescribe 0..=1, MemoryEstimate::Frames(8), handler!(handlers::streams_group::describe),
        RequiredAcls::on_group(Describe).and_topic(Describe);
    StreamsGroupTopologyDescriptionUpdate 0..=0, MemoryEstimate::Frames(1),
        handler!(handlers::streams_group::update_description),
        RequiredAcls::on_group(Read);
    MirrorAppend 0..=0, MemoryEstimate::Frames(0), ApiHandler::MirrorAppend,
        RequiredAcls::on_cluster(ClusterAction).and_topic(Write) => handlers::mirror_append::refuse;
};
