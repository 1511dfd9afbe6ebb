//! The question to a witness, and its answer. Frozen: a change is a new version beside it. It is only sent once the
//! cluster has feature level 5.

use corelog_base::{GroupId, LeaderEpoch, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

use crate::api::Leadership;
use crate::testimony::{LedThere, Testimony};

/// The nodes that the asker can't reach.
#[derive(Archive, Serialize, Deserialize)]
pub(super) struct WitnessV1(Vec<i32>);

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
    pub(super) fn new(lost: &[NodeId]) -> Self {
        Self(numbers(lost))
    }

    pub(super) fn lost(self) -> Vec<NodeId> {
        nodes(self.0)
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
