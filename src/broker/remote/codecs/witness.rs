//! The encodings of the request to a witness, and of its response.

use corelog_base::{CoreId, Gathered, GroupId, LeaderEpoch, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

use super::archive::WireType;
use super::traits::{RequestCodec, ResponseCodec, wrong_codec};
use crate::api::Leadership;
use crate::remote::frame::{Frame, FrameError, PeerRequest, PeerResponse};
use crate::remote::header::{RequestHeader, ResponseHeader};
use crate::status::witness::{LedThere, Testimony};

/// The codec of the call that gets a node's view of the nodes that the requester can't reach.
pub(in crate::remote) struct WitnessCodec;

impl RequestCodec for WitnessCodec {
    fn encode_request(mut header: RequestHeader, request: &PeerRequest) -> Gathered {
        let PeerRequest::Witness(unreachable_nodes) = request else {
            wrong_codec()
        };
        let body = WitnessRequestV1 {
            core: header.reply_core.0,
            lost: numbers(unreachable_nodes),
        };
        // Unlike all other requests, this one was released with the core in its body, and with
        // zero in the header.
        header.reply_core = CoreId(0);
        header.encode_with([body.to_archive()])
    }

    fn decode_request(mut header: RequestHeader, body: &[u8]) -> Result<Frame, FrameError> {
        let request = WitnessRequestV1::from_archive(body)?;
        header.reply_core = CoreId(request.core);
        Ok(header.into_frame(PeerRequest::Witness(nodes(request.lost))))
    }
}

impl ResponseCodec for WitnessCodec {
    fn encode_response(header: ResponseHeader, response: &PeerResponse) -> Gathered {
        let PeerResponse::Witness(report) = response else {
            wrong_codec()
        };
        header.encode_with([WitnessResponseV1::from(report).to_archive()])
    }

    fn decode_response(header: ResponseHeader, body: &[u8]) -> Result<Frame, FrameError> {
        let report = WitnessResponseV1::from_archive(body)?.into();
        Ok(header.into_frame(PeerResponse::Witness(report)))
    }
}

/// The wire form of a request for the receiver's view of the nodes that the sender can't reach.
#[derive(Archive, Serialize, Deserialize)]
struct WitnessRequestV1 {
    /// The requester's core that waits for the response.
    core/*>reply_core*/: u16,
    /// The nodes that the requester can't reach.
    lost/*>unreachable_nodes*/: Vec<i32>,
}

/// The wire form of a [`Testimony`].
#[derive(Archive, Serialize, Deserialize)]
struct WitnessResponseV1 {
    reached/*>reachable_nodes*/: Vec<i32>,
    led/*>led_groups*/: Vec<LedThereV1>,
    metadata_end: i64,
}

/// The wire form of a [`LedThere`].
#[derive(Archive, Serialize, Deserialize)]
struct LedThereV1/*>WitnessedGroupV1*/ {
    group: u64,
    leader: Option<i32>,
    epoch: i32,
    out_of_sync: Vec<i32>,
}

fn numbers/*>encode_node_ids*/(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

fn nodes/*>decode_node_ids*/(numbers: Vec<i32>) -> Vec<NodeId> {
    numbers.into_iter().map(NodeId).collect()
}

impl From<&Testimony> for WitnessResponseV1 {
    fn from(report: &Testimony) -> Self {
        let led = report.led.iter().map(|led| LedThereV1 {
            group: led.group.0,
            leader: led.leadership.leader.map(|node| node.0),
            epoch: led.leadership.epoch.0,
            out_of_sync: numbers(&led.out_of_sync),
        });
        Self {
            reached: numbers(&report.reached),
            led: led.collect(),
            metadata_end: report.metadata_end,
        }
    }
}

impl From<WitnessResponseV1> for Testimony {
    fn from(report: WitnessResponseV1) -> Self {
        let led = report.led.into_iter().map(|led| LedThere {
            group: GroupId(led.group),
            leadership: Leadership {
                leader: led.leader.map(NodeId),
                epoch: LeaderEpoch(led.epoch),
            },
            out_of_sync: nodes(led.out_of_sync),
        });
        Self {
            reached: nodes(report.reached),
            led: led.collect(),
            metadata_end: report.metadata_end,
        }
    }
}
