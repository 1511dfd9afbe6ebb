//! The table of all calls between brokers.
//!
//! | column | meaning |
//! |---|---|
//! | `kind` | the frame's type in its header; rows that share a kind must share its codec |
//! | `codec` | the type that encodes and decodes the frame's body |
//! | `frame`, `request` | the messages that the row applies to |
//! | `response` | a valid response; the first row that names it also gives its kind and codec |
//!
//! A new call is one row, its variants of [`PeerRequest`] and [`PeerResponse`], and their codecs.
//! The compiler rejects a variant that has no row. Released kinds and codecs never change.
//!
//! Give a new row unused kinds. `Rkyv<T>` is the codec for a wire type `T` that converts from and
//! to the variant. Handle the request in `handle_peer_request`. Send it with `call_node`, and only
//! from the feature level that introduces it, because the previous release can't decode it. Then
//! record its frames, as `tests/released/README.md` describes.

use corelog_consensus::PeerMessage;
use corelog_coordinator::transactions::{TxnReply, TxnRequest};

use super::codecs::{
    AdmittedV2, ConditionalAppendV1, DiskCodec, EarlyDropCodec, ElectPreferredCodec, EnvelopeCodec,
    FileReportV1, ForceWithJumpV1, ForwardedV1, HealthCodec, InspectV1, InspectedV1, IsrCodec,
    LeadersCodec, MirrorCodec, ObjectProbeCodec, PolicyCodec, RaftBundleCodec, RaftCodec,
    RaftFrameEncoder, RecordsV1, RegistryLookupCodec, RequestV1, RequestV2, RequestV3, ResolveV1,
    ResolvedV1, ResponseV1, ResponseV3, Rkyv, StatusCodec, StatusLookupCodec, TierCodec,
    WitnessCodec,
};
use super::define_calls::define_calls;
use super::frame::{ForwardedRequest, Frame, PeerRequest, PeerResponse};
use crate::api::LookupService;
use crate::api::admin::{AdminReply, AdminRequest};

define_calls! {
    notifications {
        /// Delivers a Raft message.
        Raft {
            kind: 1, codec: RaftCodec,
            frame: Frame::Raft(_),
        }
        /// Delivers several Raft messages without entries.
        RaftBundle {
            kind: 15, codec: RaftBundleCodec,
            frame: Frame::RaftBundle(_),
        }
        /// Announces changes of leadership.
        AnnounceLeaders {
            kind: 4, codec: LeadersCodec,
            frame: Frame::Leaders(_),
        }
        /// Announces which replicas are out of sync.
        AnnounceIsr {
            kind: 5, codec: IsrCodec,
            frame: Frame::Isr(_),
        }
        /// Reports a node's disk usage to the controller.
        ReportDisk {
            kind: 12, codec: DiskCodec,
            frame: Frame::Disk(_),
        }
        /// Requests leaders to drop uploaded records, because the sender's disk is low.
        RequestEarlyDrop {
            kind: 13, codec: EarlyDropCodec,
            frame: Frame::EarlyDrop(_),
        }
        /// Ends the backoff of leader transfers to a node.
        ElectPreferred {
            kind: 14, codec: ElectPreferredCodec,
            frame: Frame::ElectPreferred(_),
        }
    }

    requests {
        /// Changes topics or configurations, registers a node, or reserves producer ids.
        AlterMetadata {
            kind: 2, codec: Rkyv<RequestV1>,
            request: PeerRequest::Admin(
                AdminRequest::CreateTopics { .. }
                | AdminRequest::DeleteTopics(_)
                | AdminRequest::AddPartitions { .. }
                | AdminRequest::AlterConfigs { .. }
                | AdminRequest::RegisterNode { .. }
                | AdminRequest::ReserveProducerIds
            ),
            response: PeerResponse::Admin {
                reply: Ok(AdminReply::Created(_) | AdminReply::Done(_) | AdminReply::ProducerIds(_))
                    | Err(_),
                ..
            } => { kind: 3, codec: ResponseV1 },
        }
        /// Reads the state of the controller quorum, and the receiver's clocks.
        DescribeQuorum {
            kind: 2, codec: Rkyv<RequestV1>,
            request: PeerRequest::Quorum,
            response: PeerResponse::Quorum(..) => { kind: 3, codec: ResponseV1 },
        }
        /// Writes transaction markers.
        WriteMarkers {
            kind: 2, codec: Rkyv<RequestV1>,
            request: PeerRequest::Markers(_),
            response: PeerResponse::Produced(_) => { kind: 3, codec: ResponseV1 },
        }
        /// Gets the outcome of a transaction that is open in a recovered partition.
        ResolveTransaction {
            kind: 32, codec: Rkyv<ResolveV1>,
            request: PeerRequest::Transaction(_, TxnRequest::Resolve(_)),
            response: PeerResponse::Transaction(Ok(TxnReply::Resolved(_)))
                => { kind: 33, codec: Rkyv<ResolvedV1> },
            response: PeerResponse::Transaction(Err(_)),
        }
        /// Adds partitions to a transaction, or verifies that they are in it.
        Transaction {
            kind: 2, codec: Rkyv<RequestV1>,
            request: PeerRequest::Transaction(..),
            response: PeerResponse::Transaction(_) => { kind: 3, codec: ResponseV1 },
        }
        /// Reads a part of a replica's files.
        FetchSegment {
            kind: 2, codec: Rkyv<RequestV1>,
            request: PeerRequest::Segment(..),
            response: PeerResponse::Segment(_) => { kind: 3, codec: ResponseV1 },
        }
        /// Starts or completes reassignments, or changes the state of a node.
        AlterPlacement {
            kind: 6, codec: Rkyv<RequestV2>,
            request: PeerRequest::Admin(
                AdminRequest::Reassign { .. }
                | AdminRequest::SetReplicationFactor(_)
                | AdminRequest::SetNodeState { .. }
                | AdminRequest::CompleteReassignment { .. }
            ),
            response: PeerResponse::Admin { .. },
        }
        /// Admits a new node to the cluster.
        AdmitNode {
            kind: 6, codec: Rkyv<RequestV2>,
            request: PeerRequest::Admin(AdminRequest::AdmitNode(_)),
            response: PeerResponse::Admin { reply: Ok(AdminReply::Admitted { .. }), .. }
                => { kind: 7, codec: Rkyv<AdmittedV2> },
            response: PeerResponse::Admin { reply: Ok(AdminReply::Done(_)) | Err(_), .. },
        }
        /// Raises the cluster's feature level.
        FinalizeLevel {
            kind: 8, codec: Rkyv<RequestV3>,
            request: PeerRequest::Admin(AdminRequest::FinalizeFeatureLevel { .. }),
            response: PeerResponse::Admin { .. },
        }
        /// Makes a partition continue with one replica, and sets its offset floor.
        ForceWithJump {
            kind: 25, codec: Rkyv<ForceWithJumpV1>,
            request: PeerRequest::Admin(AdminRequest::ForceReconfigure(survivor))
                if survivor.log_end.is_some(),
            response: PeerResponse::Admin { .. },
        }
        /// Makes a partition continue with one replica.
        ForceReconfigure {
            kind: 8, codec: Rkyv<RequestV3>,
            request: PeerRequest::Admin(AdminRequest::ForceReconfigure(_)),
            response: PeerResponse::Admin { .. },
        }
        /// Reads or changes a share group's state in a partition.
        Share {
            kind: 8, codec: Rkyv<RequestV3>,
            request: PeerRequest::Share(..),
            response: PeerResponse::Share(_) => { kind: 9, codec: Rkyv<ResponseV3> },
            response: PeerResponse::Transaction(Err(_)),
        }
        /// Reads a partition's end offset.
        EndOffset {
            kind: 8, codec: Rkyv<RequestV3>,
            request: PeerRequest::EndOffset(_),
            response: PeerResponse::Offset(_) => { kind: 9, codec: Rkyv<ResponseV3> },
        }
        /// Describes the receiver's replica of an offline partition.
        RemainingReplica {
            kind: 8, codec: Rkyv<RequestV3>,
            request: PeerRequest::RemainingReplica(_),
            response: PeerResponse::RemainingReplica(_) => { kind: 9, codec: Rkyv<ResponseV3> },
        }
        /// Collects a node's health report.
        Health {
            kind: 10, codec: HealthCodec,
            request: PeerRequest::Health,
            response: PeerResponse::Health(_) => { kind: 11, codec: HealthCodec },
        }
        /// Reports the settings in a node's configuration file to the controller.
        ReportFile {
            kind: 20, codec: Rkyv<FileReportV1>,
            request: PeerRequest::Admin(AdminRequest::ReportConfigFile(_)),
            response: PeerResponse::Admin { .. },
        }
        /// Changes users, ACLs or quotas.
        AlterPolicy {
            kind: 21, codec: PolicyCodec,
            request: PeerRequest::Admin(AdminRequest::Policy(_)),
            response: PeerResponse::Admin { .. },
        }
        /// Passes on an admin request together with its client, for the controller to authorize.
        Envelope {
            kind: 22, codec: EnvelopeCodec,
            request: PeerRequest::Admin(AdminRequest::Envelope(..)),
            response: PeerResponse::Admin { .. },
        }
        /// Creates mirrored topics, changes their roles, or changes a pair of mirrored clusters.
        AlterMirror {
            kind: 23, codec: MirrorCodec,
            request: PeerRequest::Admin(AdminRequest::Mirror(_)),
            response: PeerResponse::Admin { .. },
        }
        /// Changes the metadata of tiered storage.
        AlterTier {
            kind: 24, codec: TierCodec,
            request: PeerRequest::Admin(AdminRequest::Tier(_)),
            response: PeerResponse::Admin { .. },
        }
        /// Checks what a replica holds.
        InspectReplica {
            kind: 30, codec: Rkyv<InspectV1>,
            request: PeerRequest::Inspect(..),
            response: PeerResponse::Inspected(_) => { kind: 31, codec: Rkyv<InspectedV1> },
        }
        /// Gets the receiver's view of the nodes that the sender can't reach.
        Witness {
            kind: 40, codec: WitnessCodec,
            request: PeerRequest::Witness(_),
            response: PeerResponse::Witness(_) => { kind: 41, codec: WitnessCodec },
        }
        /// Tests whether the receiver can read an object that the sender can't.
        ProbeObject {
            kind: 42, codec: ObjectProbeCodec,
            request: PeerRequest::ProbeObject(_),
            response: PeerResponse::ObjectProbed { .. } => { kind: 43, codec: ObjectProbeCodec },
        }
        /// Reads batches from a partition's leader.
        ForwardRead {
            kind: 50, codec: Rkyv<ForwardedV1>,
            request: PeerRequest::Forwarded(ForwardedRequest::Read(..)),
            response: PeerResponse::Records(_) => { kind: 51, codec: Rkyv<RecordsV1> },
        }
        /// Appends a batch at a partition's leader.
        ForwardAppend {
            kind: 50, codec: Rkyv<ForwardedV1>,
            request: PeerRequest::Forwarded(ForwardedRequest::Append(..)),
            response: PeerResponse::Produced(_),
        }
        /// Appends a batch at a partition's leader, if the log is unchanged.
        AppendIfUnchanged {
            kind: 52, codec: Rkyv<ConditionalAppendV1>,
            request: PeerRequest::Forwarded(ForwardedRequest::AppendIfUnchanged(_)),
            response: PeerResponse::Produced(_),
        }
        /// Looks up an offset at a partition's leader.
        ForwardListOffset {
            kind: 50, codec: Rkyv<ForwardedV1>,
            request: PeerRequest::Forwarded(ForwardedRequest::Offset(..)),
            response: PeerResponse::Offset(_),
        }
        /// Reads a node's metrics for the status page.
        Status {
            kind: 60, codec: StatusCodec,
            request: PeerRequest::Status,
            response: PeerResponse::Status(_) => { kind: 61, codec: StatusCodec },
        }
        /// Reads the details of a topic or consumer group for the status page.
        StatusLookup {
            kind: 62, codec: StatusLookupCodec,
            request: PeerRequest::Lookup(LookupService::StatusPage, _),
            response: PeerResponse::Status(_),
        }
        /// Checks schemas with the receiver's registry, for a topic that validates them.
        RegistryLookup {
            kind: 63, codec: RegistryLookupCodec,
            request: PeerRequest::Lookup(LookupService::Registry, _),
            response: PeerResponse::Status(_),
        }
    }
}

impl RaftFrameEncoder {
    /// Encodes one message as a [`Frame::Raft`], and several as a [`Frame::RaftBundle`].
    pub(crate) fn encode<'a>(
        &mut self,
        mut messages: impl ExactSizeIterator<Item = &'a PeerMessage> + Clone,
    ) -> GatheredBytes {
        if messages.len() == 1
            && let Some(message) = messages.next()
        {
            return self.encode_single(RawHeader::notification(Call::Raft.kind()), message);
        }
        self.encode_bundle(RawHeader::notification(Call::RaftBundle.kind()), messages)
    }
}
