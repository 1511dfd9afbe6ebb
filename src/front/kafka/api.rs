//! The table of what this door serves, and the way from a frame to its handler.

use std::future::ready;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use corelog_cluster::AclOperation::{
    Alter, AlterConfigs, ClusterAction, Delete, Describe, DescribeConfigs, IdempotentWrite, Read,
    Write,
};
use corelog_rt::Shared;
use corelog_wire::kafka::{ApiKey, ApiVersion, ApiVersionsResponse, Encoder, ErrorCode};

use super::call::{Call, Head};
use super::checkpoint::{self, Refusal};
use super::context::Context;
use super::{handlers, quotas};
use crate::access::Needs;
use crate::connection::{Frame, Order, Reply, Response, Service, Session, Started, Task};
use crate::operation::{Lookups, Throttle};

/// What begins to answer a call.
pub(super) type Start = fn(Call) -> Task<Started>;

/// One API. It says nothing of the runtime: who only looks it up builds none of the handlers.
#[derive(Debug)]
pub struct Api {
    pub key: ApiKey,
    /// Versions served.
    pub versions: RangeInclusive<i16>,
    /// Memory that the handler takes beyond the frame.
    pub(super) estimate: Estimate,
    pub needs: Needs,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Estimate {
    /// So many times the frame's length.
    Frames(u64),
    /// The frame's length, and what the whole metadata takes.
    Image,
    /// The handler takes what it needs once it knows what is asked, and nothing before.
    Handler,
}

/// A handler that answers when it is done, after a first step if it has one.
macro_rules! whole {
    ($handler:path $(, after $first:path)?) => {
        |call| {
            Box::pin(async move {
                $($first(&call).await;)?
                let credit = call.admit().await;
                Started::Done(match $handler(&call).await {
                    Ok(reply) => reply.holding(credit),
                    Err(malformed) => call.refuse(&malformed),
                })
            })
        }
    };
}

/// An administrative call that reads this node's image of the metadata.
macro_rules! current {
    ($handler:path) => {
        whole!($handler, after catch_up)
    };
}

/// A change that any node has acknowledged holds here too. Without a controller, the node goes by what it has.
async fn catch_up(call: &Call) {
    call.context.broker.catch_up_metadata().await;
}

macro_rules! refusal {
    () => {
        None
    };
    ($name:ident) => {
        Some(checkpoint::$name)
    };
}

/// Makes the table, and the handlers in the same order.
///
/// The last column has the operations that the ACLs must allow. With `=> refusal`, the whole request needs the one on the
/// cluster, and `checkpoint.rs` refuses it. Otherwise the handler gives each resource to `Call::rights`; the cluster is
/// then the resource of some requests only, such as a Fetch with a replica id. A test of `listeners` asks every row.
macro_rules! table {
    ($($key:ident $versions:expr, $estimate:expr, $start:expr, $needs:expr $(=> $refusal:ident)?;)*) => {
        impl Api {
            /// Sorted by key.
            pub const TABLE: &'static [Api] = &[$(Api {
                key: ApiKey::$key,
                versions: $versions,
                estimate: $estimate,
                needs: $needs,
            },)*];
        }

        impl Requests {
            const STARTS: &'static [Start] = &[$($start,)*];
            const REFUSALS: &'static [Option<Refusal>] = &[$(refusal!($($refusal)?),)*];
        }
    };
}

table! {
    Produce 3..=13, Estimate::Frames(0), handlers::produce::start,
        Needs::on_transactional_id(Write).and_topic(Write);
    Fetch 4..=18, Estimate::Frames(4), handlers::fetch::start,
        Needs::on_topic(Read).and_cluster(ClusterAction);
    ListOffsets 1..=11, Estimate::Frames(4), whole!(handlers::list_offsets::handle),
        Needs::on_topic(Describe);
    Metadata 0..=13, Estimate::Image, whole!(handlers::metadata::handle, after handlers::metadata::await_elections),
        Needs::on_topic(Describe);
    OffsetCommit 2..=10, Estimate::Frames(6), whole!(handlers::offset_commit::handle),
        Needs::on_group(Read).and_topic(Read);
    OffsetFetch 1..=10, Estimate::Frames(8), whole!(handlers::offset_fetch::handle),
        Needs::on_group(Describe).and_topic(Describe);
    FindCoordinator 0..=6, Estimate::Frames(8), whole!(handlers::find_coordinator::handle),
        Needs::on_transactional_id(Describe).and_group(Describe).and_cluster(ClusterAction);
    JoinGroup 0..=9, Estimate::Frames(0), whole!(handlers::join_group::handle),
        Needs::on_group(Read);
    Heartbeat 0..=4, Estimate::Frames(2), whole!(handlers::heartbeat::handle),
        Needs::on_group(Read);
    LeaveGroup 0..=5, Estimate::Frames(4), whole!(handlers::leave_group::handle),
        Needs::on_group(Read);
    SyncGroup 0..=5, Estimate::Frames(0), whole!(handlers::sync_group::handle),
        Needs::on_group(Read);
    DescribeGroups 0..=6, Estimate::Frames(8), whole!(handlers::describe_groups::handle),
        Needs::on_group(Describe);
    ListGroups 0..=5, Estimate::Image, whole!(handlers::list_groups::handle),
        Needs::on_group(Describe).or_cluster(Describe);
    SaslHandshake 0..=1, Estimate::Frames(1), whole!(handlers::sasl::handshake),
        Needs::NOTHING;
    ApiVersions 0..=5, Estimate::Frames(1), whole!(handlers::api_versions::handle),
        Needs::NOTHING;
    CreateTopics 2..=7, Estimate::Frames(8), whole!(handlers::create_topics::handle),
        Needs::CREATE;
    DeleteTopics 1..=6, Estimate::Frames(8), current!(handlers::delete_topics::handle),
        Needs::on_topic(Delete).or_cluster(Delete);
    DeleteRecords 0..=2, Estimate::Frames(4), current!(handlers::delete_records::handle),
        Needs::on_topic(Delete);
    InitProducerId 0..=5, Estimate::Frames(1), whole!(handlers::init_producer_id::handle),
        Needs::on_transactional_id(Write).and_cluster(IdempotentWrite);
    OffsetForLeaderEpoch 2..=4, Estimate::Frames(4),
        whole!(handlers::offset_for_leader_epoch::handle),
        Needs::on_topic(Describe).or_cluster(ClusterAction);
    AddPartitionsToTxn 0..=5, Estimate::Frames(4), whole!(handlers::add_partitions_to_txn::handle),
        Needs::on_transactional_id(Write).and_topic(Write).and_cluster(ClusterAction);
    AddOffsetsToTxn 0..=4, Estimate::Frames(2), whole!(handlers::transactions::add_offsets),
        Needs::on_transactional_id(Write).and_group(Read);
    EndTxn 0..=5, Estimate::Frames(2), whole!(handlers::transactions::end),
        Needs::on_transactional_id(Write);
    WriteTxnMarkers 1..=2, Estimate::Frames(8), whole!(handlers::write_txn_markers::handle),
        Needs::on_cluster(Alter).or_cluster(ClusterAction) => write_markers;
    TxnOffsetCommit 0..=6, Estimate::Frames(6), whole!(handlers::txn_offset_commit::handle),
        Needs::on_transactional_id(Write).and_group(Read).and_topic(Read);
    DescribeAcls 1..=3, Estimate::Handler, current!(handlers::acls::describe),
        Needs::on_cluster(Describe) => describe_acls;
    CreateAcls 1..=3, Estimate::Frames(16), current!(handlers::acls::create),
        Needs::on_cluster(Alter) => create_acls;
    DeleteAcls 1..=3, Estimate::Frames(16), current!(handlers::acls::delete),
        Needs::on_cluster(Alter) => delete_acls;
    DescribeConfigs 1..=4, Estimate::Handler, current!(handlers::describe_configs::handle),
        Needs::on_configs(DescribeConfigs);
    AlterConfigs 0..=2, Estimate::Frames(4), whole!(handlers::alter_configs::handle),
        Needs::on_configs(AlterConfigs);
    AlterReplicaLogDirs 1..=2, Estimate::Frames(8),
        whole!(handlers::alter_replica_log_dirs::handle),
        Needs::on_cluster(Alter) => alter_log_dirs;
    DescribeLogDirs 1..=5, Estimate::Image, current!(handlers::describe_log_dirs::handle),
        Needs::on_cluster(Describe) => describe_log_dirs;
    SaslAuthenticate 0..=2, Estimate::Frames(1), whole!(handlers::sasl::authenticate),
        Needs::NOTHING;
    CreatePartitions 0..=3, Estimate::Frames(8), whole!(handlers::create_partitions::handle),
        Needs::on_topic(Alter);
    DeleteGroups 0..=3, Estimate::Frames(8), whole!(handlers::delete_groups::handle),
        Needs::on_group(Delete);
    ElectLeaders 0..=2, Estimate::Image, current!(handlers::elect_leaders::handle),
        Needs::on_cluster(Alter) => elect_leaders;
    IncrementalAlterConfigs 0..=1, Estimate::Frames(4),
        whole!(handlers::alter_configs::handle_incremental),
        Needs::on_configs(AlterConfigs);
    AlterPartitionReassignments 0..=1, Estimate::Frames(8), whole!(handlers::reassignments::alter),
        Needs::on_cluster(Alter) => alter_reassignments;
    ListPartitionReassignments 0..=0, Estimate::Frames(1), current!(handlers::reassignments::list),
        Needs::on_cluster(Describe) => list_reassignments;
    OffsetDelete 0..=0, Estimate::Frames(8), current!(handlers::offset_delete::handle),
        Needs::on_group(Delete).and_topic(Read);
    DescribeClientQuotas 0..=1, Estimate::Handler, current!(handlers::client_quotas::describe),
        Needs::on_cluster(DescribeConfigs) => describe_quotas;
    AlterClientQuotas 0..=1, Estimate::Frames(32), whole!(handlers::client_quotas::alter),
        Needs::on_cluster(AlterConfigs) => alter_quotas;
    DescribeUserScramCredentials 0..=0, Estimate::Handler, current!(handlers::users::describe),
        Needs::on_cluster(Describe) => describe_users;
    AlterUserScramCredentials 0..=0, Estimate::Frames(32), whole!(handlers::users::alter),
        Needs::on_cluster(Alter) => alter_users;
    DescribeQuorum 0..=2, Estimate::Frames(32), whole!(handlers::describe_quorum::handle),
        Needs::on_cluster(Describe) => describe_quorum;
    UpdateFeatures 0..=2, Estimate::Frames(4), whole!(handlers::update_features::handle),
        Needs::on_cluster(Alter) => update_features;
    DescribeCluster 0..=2, Estimate::Image, whole!(handlers::describe_cluster::handle),
        Needs::on_cluster(Describe);
    DescribeProducers 0..=0, Estimate::Frames(16), current!(handlers::describe_producers::handle),
        Needs::on_topic(Read);
    UnregisterBroker 0..=0, Estimate::Frames(1), whole!(handlers::unregister_broker::handle),
        Needs::on_cluster(Alter) => unregister_broker;
    DescribeTransactions 0..=0, Estimate::Frames(8), whole!(handlers::list_transactions::describe),
        Needs::on_transactional_id(Describe).and_topic(Describe);
    ListTransactions 0..=2, Estimate::Image, whole!(handlers::list_transactions::list),
        Needs::on_transactional_id(Describe);
    ConsumerGroupHeartbeat 0..=1, Estimate::Frames(4),
        whole!(handlers::consumer_group_heartbeat::handle),
        Needs::on_group(Read).and_topic(Describe);
    ConsumerGroupDescribe 0..=1, Estimate::Frames(8),
        whole!(handlers::consumer_group_describe::handle),
        Needs::on_group(Describe).and_topic(Describe);
    ListConfigResources 0..=1, Estimate::Image, current!(handlers::list_config_resources::handle),
        Needs::on_cluster(DescribeConfigs) => list_config_resources;
    DescribeTopicPartitions 0..=0, Estimate::Image,
        current!(handlers::describe_topic_partitions::handle),
        Needs::on_topic(Describe);
    ShareGroupHeartbeat 1..=1, Estimate::Frames(4), whole!(handlers::share_group::heartbeat),
        Needs::on_group(Read).and_topic(Describe);
    ShareGroupDescribe 1..=1, Estimate::Frames(8), whole!(handlers::share_group::describe),
        Needs::on_group(Describe).and_topic(Describe);
    ShareFetch 1..=2, Estimate::Frames(0), whole!(handlers::share_fetch::handle),
        Needs::on_group(Read).and_topic(Read);
    ShareAcknowledge 1..=2, Estimate::Frames(4), whole!(handlers::share_acknowledge::handle),
        Needs::on_group(Read).and_topic(Read);
    StreamsGroupHeartbeat 0..=1, Estimate::Frames(16), whole!(handlers::streams_group::heartbeat),
        Needs::on_group(Read).and_topic(Describe);
    StreamsGroupDescribe 0..=1, Estimate::Frames(8), whole!(handlers::streams_group::describe),
        Needs::on_group(Describe).and_topic(Describe);
    DescribeShareGroupOffsets 0..=1, Estimate::Frames(8), whole!(handlers::share_offsets::describe),
        Needs::on_group(Describe).and_topic(Describe);
    AlterShareGroupOffsets 0..=0, Estimate::Frames(8), current!(handlers::share_offsets::alter),
        Needs::on_group(Read).and_topic(Read);
    DeleteShareGroupOffsets 0..=0, Estimate::Frames(8), current!(handlers::share_offsets::delete),
        Needs::on_group(Delete).and_topic(Read);
    StreamsGroupTopologyDescriptionUpdate 0..=0, Estimate::Frames(1),
        whole!(handlers::streams_group::update_description),
        Needs::on_group(Read);
    MirrorAppend 0..=0, Estimate::Frames(0), handlers::mirror_append::start,
        Needs::on_cluster(ClusterAction).and_topic(Write) => mirror_append;
    AlterMirror 0..=0, Estimate::Handler, whole!(handlers::alter_mirror::handle),
        Needs::on_cluster(Describe).and_topic(Describe) => alter_mirror;
}

impl Api {
    /// The API and its place in the table, if it is served at this version.
    fn at(key: i16, version: i16) -> Option<(usize, &'static Api)> {
        let place = Self::TABLE.binary_search_by_key(&key, |api| api.key.number());
        let place = place.ok()?;
        let api = Self::TABLE.get(place)?;
        api.versions.contains(&version).then_some((place, api))
    }

    pub(super) fn of(key: i16, version: i16) -> Option<&'static Api> {
        Self::at(key, version).map(|(_, api)| api)
    }
}

/// What ApiVersions lists: exactly what is served, but for Produce, which is told from 0. Older
/// librdkafka concludes from that which codecs there are; frames of versions 0 to 2 are refused.
pub fn advertised() -> Vec<ApiVersion> {
    let row = |api: &Api| ApiVersion {
        api_key: api.key.number(),
        min_version: match api.key {
            ApiKey::Produce => 0,
            _ => *api.versions.start(),
        },
        max_version: *api.versions.end(),
    };
    Api::TABLE.iter().map(row).collect()
}

/// What one connection's requests are given to.
pub(super) struct Requests {
    context: Rc<Context>,
    peer: SocketAddr,
    session: Session,
    lookups: Shared<Lookups>,
    throttle: Throttle,
}

impl Requests {
    pub(super) fn new(context: Rc<Context>, session: Session) -> Self {
        Self {
            throttle: Throttle::new(&context.broker, &context.ledger, &session),
            context,
            peer: session.peer(),
            session,
            lookups: Shared::new(Lookups::default()),
        }
    }

    /// Whether the client should ask another node: see `operation/stranded.rs`.
    fn sends_away(&self, api: ApiKey) -> bool {
        let broker = &self.context.broker;
        match api {
            ApiKey::Metadata | ApiKey::FindCoordinator => {
                self.lookups.with(|lookups| lookups.sends_away(broker))
            }
            ApiKey::Produce | ApiKey::MirrorAppend | ApiKey::Fetch | ApiKey::ShareFetch => {
                self.lookups.with(Lookups::note_records);
                false
            }
            _ => false,
        }
    }

    fn refuse(&self, head: Option<Head>) -> Reply {
        match head {
            Some(head) if head.key == ApiKey::ApiVersions.number() => unsupported(head),
            Some(head) => {
                let (key, version) = (head.key, head.version);
                tracing::warn!(peer = %self.peer, key, version, "an API that is not served: closed");
                Reply::Close
            }
            None => {
                tracing::warn!(peer = %self.peer, "a request without a header: closed");
                Reply::Close
            }
        }
    }
}

/// The answer to ApiVersions at a version that is not served: at version 0, with the range that
/// is. Clients try again with it (KIP-511).
pub(super) fn unsupported(head: Head) -> Reply {
    let versions = ApiKey::ApiVersions.versions();
    let own = [ApiVersion {
        api_key: ApiKey::ApiVersions.number(),
        min_version: *versions.start(),
        max_version: *versions.end(),
    }];
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION,
        api_keys: own[..].into(),
        ..Default::default()
    };
    let mut encoder = Encoder::response(ApiKey::ApiVersions, 0, head.correlation_id);
    response.encode(0, &mut encoder);
    match encoder.finish() {
        Ok(parts) => Reply::Send(Response {
            parts,
            credit: None,
            throttle: Duration::ZERO,
        }),
        Err(_) => Reply::Close,
    }
}

/// A consumer sends these to follow a new leader or coordinator, also on a connection where its Fetch waits for other
/// partitions. That Fetch is then answered at once.
fn is_urgent(frame: &[u8]) -> bool {
    let urgent = [
        ApiKey::Metadata,
        ApiKey::FindCoordinator,
        ApiKey::OffsetForLeaderEpoch,
        ApiKey::ListOffsets,
    ];
    let key = frame.first_chunk().map(|key| i16::from_be_bytes(*key));
    urgent.iter().any(|api| Some(api.number()) == key)
}

impl Service for Requests {
    fn order(&self, frame: &[u8]) -> Order {
        let appends = [ApiKey::Produce.number(), ApiKey::MirrorAppend.number()];
        match frame.first_chunk() {
            Some(key) if appends.contains(&i16::from_be_bytes(*key)) => Order::Overlaps,
            _ => Order::Alone,
        }
    }

    fn note_read(&self, frame: &[u8]) {
        if is_urgent(frame) {
            self.session.hurry().note_read();
        }
    }

    fn has_quotas(&self) -> bool {
        self.throttle.is_on()
    }

    fn pause(&self, head: &[u8]) -> Duration {
        quotas::pause(&self.throttle, &self.session, head)
    }

    fn is_answered(&self, frame: &[u8]) -> bool {
        quotas::acks(frame) != Some(0)
    }

    fn charge(&self, frame: &[u8]) {
        quotas::charge(&self.throttle, &self.session, frame);
    }

    fn start(&self, frame: Frame) -> Task<Started> {
        if is_urgent(&frame.bytes) {
            self.session.hurry().note_started();
        }
        let head = Head::of(&frame.bytes).ok();
        let served = head.and_then(|head| Some((head, Api::at(head.key, head.version)?)));
        match served {
            Some((_, (_, api))) if self.sends_away(api.key) => {
                tracing::debug!(peer = %self.peer, "this node is cut off, and the client keeps asking: closed");
                Box::pin(ready(Started::Done(Reply::Close)))
            }
            Some((head, (place, api))) => {
                let context = Rc::clone(&self.context);
                let call = Call::new(context, self.session.clone(), api, head, frame);
                self.throttle
                    .timed(match self.context.access.is_enforced() {
                        true => checkpoint::pass(call, Self::STARTS[place], Self::REFUSALS[place]),
                        false => Self::STARTS[place](call),
                    })
            }
            None => Box::pin(ready(Started::Done(self.refuse(head)))),
        }
    }

    fn end(&self) -> Task<()> {
        let (context, peer) = (Rc::clone(&self.context), self.peer);
        Box::pin(async move { handlers::shares::leave(&context, peer).await })
    }
}
