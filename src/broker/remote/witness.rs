//! The question to a witness, and its answer. Frozen: a change is a new version beside it. It is only sent once the
//! cluster has feature level 5.

use bytes::Bytes;
use corelog_base::{CoreId, GroupId, LeaderEpoch, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

use super::frame::{Frame, archive};
use crate::api::Leadership;
use crate::status::witness::{LedThere, Testimony};

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct WitnessV1 {
    /// The asker's, to which the answer goes.
    core: u16,
    /// The nodes that the asker can't reach.
    lost: Vec<i32>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct TestimonyV1 {
    reached: Vec<i32>,
    led: Vec<LedThereV1>,
    metadata_end: i64,
}

#[derive(Archive, Serialize, Deserialize)]
struct LedThereV1 {
    group: u64,
    leader: Option<i32>,
    epoch: i32,
    out_of_sync: Vec<i32>,
}

fn numbers(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

fn nodes(numbers: Vec<i32>) -> Vec<NodeId> {
    numbers.into_iter().map(NodeId).collect()
}

impl WitnessV1 {
    pub(super) fn body(CoreId(core): CoreId, lost: &[NodeId]) -> Vec<Bytes> {
        let lost = numbers(lost);
        vec![archive(&Self { core, lost })]
    }

    pub(super) fn frame(self, slot: u64) -> Frame {
        Frame::AskWitness(slot, CoreId(self.core), nodes(self.lost))
    }
}

impl TestimonyV1 {
    pub(super) fn body(testimony: &Testimony) -> Vec<Bytes> {
        vec![archive(&Self::from(testimony))]
    }
}

impl From<&Testimony> for TestimonyV1 {
    fn from(testimony: &Testimony) -> Self {
        let led = testimony.led.iter().map(|led| LedThereV1 {
            group: led.group.0,
            leader: led.leadership.leader.map(|node| node.0),
            epoch: led.leadership.epoch.0,
            out_of_sync: numbers(&led.out_of_sync),
        });
        Self {
            reached: numbers(&testimony.reached),
            led: led.collect(),
            metadata_end: testimony.metadata_end,
        }
    }
}

impl From<TestimonyV1> for Testimony {
    fn from(testimony: TestimonyV1) -> Self {
        let led = testimony.led.into_iter().map(|led| LedThere {
            group: GroupId(led.group),
            leadership: Leadership {
                leader: led.leader.map(NodeId),
                epoch: LeaderEpoch(led.epoch),
            },
            out_of_sync: nodes(led.out_of_sync),
        });
        Self {
            reached: nodes(testimony.reached),
            led: led.collect(),
            metadata_end: testimony.metadata_end,
        }
    }
}
