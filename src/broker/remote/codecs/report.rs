//! The encodings of a node's reports about its health and its disk.

use bytes::Bytes;
use corelog_base::{CoreId, Gathered, GroupId, LeaderEpoch, NodeId, PartitionIndex, TimestampMs};
use corelog_cluster::ReplicaSize;
use rkyv::{Archive, Deserialize, Serialize};

use super::archive::WireType;
use super::traits::{NotificationCodec, RequestCodec, ResponseCodec, wrong_codec};
use crate::remote::frame::{Frame, FrameError, PeerRequest, PeerResponse};
use crate::remote::header::{RawHeader, RequestHeader, ResponseHeader};
use crate::status::cluster::Behind;
use crate::status::findings::{Severity, Summary};
use crate::status::report::{DiskReport, Led, Link, Report};

/// The codec of the empty request for a node's health report, and of that report.
pub(in crate::remote) struct HealthCodec;

impl RequestCodec for HealthCodec {
    fn encode_request(header: RequestHeader, _request: &PeerRequest) -> Gathered {
        header.encode_with([])
    }

    fn decode_request(header: RequestHeader, _body: &[u8]) -> Result<Frame, FrameError> {
        Ok(header.into_frame(PeerRequest::Health))
    }
}

impl ResponseCodec for HealthCodec {
    fn encode_response(header: ResponseHeader, response: &PeerResponse) -> Gathered {
        let PeerResponse::Health(report) = response else {
            wrong_codec()
        };
        header.encode_with([ReportV1::new(report).to_archive()])
    }

    fn decode_response(header: ResponseHeader, body: &[u8]) -> Result<Frame, FrameError> {
        let report = Box::new(ReportV1::from_archive(body)?.into());
        Ok(header.into_frame(PeerResponse::Health(report)))
    }
}

/// The codec of a node's report of its disk usage.
pub(in crate::remote) struct DiskCodec;

impl NotificationCodec for DiskCodec {
    fn encode_notification(header: RawHeader, frame: &Frame) -> Gathered {
        let Frame::Disk(report) = frame else {
            wrong_codec()
        };
        header.encode_with([DiskV1::new(report).to_archive()])
    }

    fn decode_notification(body: Bytes) -> Result<Frame, FrameError> {
        Ok(Frame::Disk(DiskV1::from_archive(&body)?.into()))
    }
}

/// The wire form of a node's health [`Report`].
#[derive(Archive, Serialize, Deserialize)]
struct ReportV1/*>HealthReportV1*/ {
    findings: Vec<SummaryV1>,
    /// The id and epoch of each healthy group that the node leads. Nearly all groups use this
    /// compact form.
    led_well/*>healthy_led_groups*/: Vec<(u64, i32)>,
    /// The groups that the node leads and that have lagging replicas or changing voters.
    led_lacking/*>degraded_led_groups*/: Vec<LedV1>,
    /// The groups whose replica on the node can't vote or accept records.
    unfit/*>unusable_replicas*/: Vec<u64>,
    is_unfit/*>is_node_unusable*/: bool,
    /// Each broken link as local core, remote node and remote core.
    broken/*>broken_links*/: Vec<(u16, i32, u16)>,
}

/// The wire form of [`Led`], a leader's report about its group.
#[derive(Archive, Serialize, Deserialize)]
struct LedV1/*>LeaderReportV1*/ {
    group: u64,
    epoch: i32,
    /// For each out-of-sync replica: its node, since when in ms, and whether it has lost its state.
    out_of_sync: Vec<(i32, i64, bool)>,
    lagging: Vec<i32>,
    is_changing/*>is_reconfiguring*/: bool,
}

/// The wire form of a [`DiskReport`].
#[derive(Archive, Serialize, Deserialize)]
struct DiskV1/*>DiskReportV1*/ {
    free_bytes: u64,
    /// For each replica: its group, its size in bytes, and whether it is complete.
    replicas: Vec<(u64, u64, bool)>,
}

/// The wire form of a [`Summary`] of health findings.
#[derive(Archive, Serialize, Deserialize)]
struct SummaryV1/*>FindingSummaryV1*/ {
    node: Option<i32>,
    kind: String,
    is_problem: bool,
    partitions: Vec<(String, i32)>,
    partition_count: u32,
    why/*>message*/: String,
    command: Option<String>,
}

impl ReportV1 {
    fn new(report: &Report) -> Self {
        let (healthy, degraded): (Vec<&Led>, Vec<&Led>) = report.led.iter().partition(|led| {
            led.out_of_sync.is_empty() && led.lagging.is_empty() && !led.is_changing
        });
        let broken = report.broken.iter();
        Self {
            findings: report.findings.iter().cloned().map(Into::into).collect(),
            led_well: healthy.iter().map(|led| (led.group.0, led.epoch.0)).collect(),
            led_lacking: degraded.into_iter().map(LedV1::from).collect(),
            unfit: report.unfit.iter().map(|group| group.0).collect(),
            is_unfit: report.is_unfit,
            broken: broken.map(|link| (link.from.0, link.node.0, link.core.0)).collect(),
        }
    }
}

impl From<ReportV1> for Report {
    fn from(report: ReportV1) -> Self {
        let healthy = report.led_well.into_iter().map(|(group, epoch)| LedV1 {
            group,
            epoch,
            out_of_sync: Vec::new(),
            lagging: Vec::new(),
            is_changing: false,
        });
        let broken = report.broken.into_iter().map(|(from, node, core)| Link {
            from: CoreId(from),
            node: NodeId(node),
            core: CoreId(core),
        });
        Self {
            findings: report.findings.into_iter().map(Into::into).collect(),
            led: healthy.chain(report.led_lacking).map(Into::into).collect(),
            unfit: report.unfit.into_iter().map(GroupId).collect(),
            is_unfit: report.is_unfit,
            broken: broken.collect(),
        }
    }
}

impl From<&Led> for LedV1 {
    fn from(report: &Led) -> Self {
        let replica = |replica: &Behind| (replica.node.0, replica.since.0, replica.has_forgotten);
        Self {
            group: report.group.0,
            epoch: report.epoch.0,
            out_of_sync: report.out_of_sync.iter().map(replica).collect(),
            lagging: report.lagging.iter().map(|node| node.0).collect(),
            is_changing: report.is_changing,
        }
    }
}

impl From<LedV1> for Led {
    fn from(report: LedV1) -> Self {
        let replica = |(node, since, has_lost_state)| Behind {
            node: NodeId(node),
            since: TimestampMs(since),
            has_forgotten: has_lost_state,
        };
        Self {
            group: GroupId(report.group),
            epoch: LeaderEpoch(report.epoch),
            out_of_sync: report.out_of_sync.into_iter().map(replica).collect(),
            lagging: report.lagging.into_iter().map(NodeId).collect(),
            is_changing: report.is_changing,
        }
    }
}

impl DiskV1 {
    fn new(report: &DiskReport) -> Self {
        let replica = |size: &ReplicaSize| (size.group.0, size.bytes, size.is_complete);
        Self {
            free_bytes: report.free_bytes,
            replicas: report.replicas.iter().map(replica).collect(),
        }
    }
}

impl From<DiskV1> for DiskReport {
    fn from(report: DiskV1) -> Self {
        let replica = |(group, bytes, is_complete)| ReplicaSize {
            group: GroupId(group),
            bytes,
            is_complete,
        };
        Self {
            free_bytes: report.free_bytes,
            replicas: report.replicas.into_iter().map(replica).collect(),
        }
    }
}

impl From<Summary> for SummaryV1 {
    fn from(summary: Summary) -> Self {
        let partitions = summary.partitions.into_iter();
        Self {
            node: summary.node.map(|node| node.0),
            kind: summary.kind,
            is_problem: summary.severity == Severity::Problem,
            partitions: partitions.map(|(topic, index)| (topic, index.0)).collect(),
            partition_count: summary.partition_count,
            why: summary.why,
            command: summary.command,
        }
    }
}

impl From<SummaryV1> for Summary {
    fn from(summary: SummaryV1) -> Self {
        let partitions = summary.partitions.into_iter();
        let partitions = partitions.map(|(topic, index)| (topic, PartitionIndex(index)));
        Self {
            node: summary.node.map(NodeId),
            kind: summary.kind,
            severity: if summary.is_problem {
                Severity::Problem
            } else {
                Severity::Warning
            },
            partitions: partitions.collect(),
            partition_count: summary.partition_count,
            why: summary.why,
            command: summary.command,
        }
    }
}
