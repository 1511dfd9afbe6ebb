//! Implements the interfaces through which the tasks of replication and repair use a core.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, HardState, NodeId, TopicId};
use corelog_consensus::StateLoss;
use corelog_log::Log;
use corelog_rt::{Gate, Runtime};

use super::core::Core;
use super::{inspect, peers};
use crate::api::{Inspected, Inspection};
use crate::remote::{PeerRequest, PeerResponse, SegmentPart};
use crate::replica::{self, Replica};
use crate::step::job::InstallSnapshotJob;
use crate::util::turns::Turns;
use crate::{repair, replication, shard};

impl replication::Driver for Rc<Core> {
    fn rt(&self) -> &Runtime {
        &self.rt
    }

    fn log(&self) -> &Log {
        &self.log
    }

    fn is_stopping(&self) -> bool {
        self.stopping()
    }

    fn replication_turns(&self) -> &Turns<NodeId> {
        &self.replication_turns
    }

    fn replicate<O>(&self, step: impl FnOnce(&mut replication::Cx<'_>) -> O) -> O {
        self.run(|shard, effects| shard.replicate(effects, step))
    }

    fn step_replicas(&self, groups: &[GroupId], step: impl Fn(&mut Replica, &mut replica::Cx<'_>)) {
        self.run(|shard, effects| {
            for group in groups {
                shard.with(*group, effects, &step);
            }
        });
    }
}

impl repair::Driver for Rc<Core> {
    fn repair<O>(&self, step: impl FnOnce(&mut repair::Cx<'_>) -> O) -> O {
        self.run(|shard, effects| shard::repair(shard, effects, step))
    }

    fn gate(&self) -> &Gate {
        &self.gate
    }

    fn is_deleted(&self, topic: TopicId) -> bool {
        self.shard
            .with(|shard| shard.deleted().topics().any(|(id, _)| *id == topic))
    }

    async fn inspect(
        &self,
        node: NodeId,
        group: GroupId,
        inspection: Inspection,
    ) -> Option<Inspected> {
        inspect::ask(self, node, group, inspection).await
    }

    fn detach(&self, job: &InstallSnapshotJob) -> Option<(HardState, StateLoss)> {
        self.shard.with(|shard| shard::detach(shard, job))
    }

    async fn fetch_part(
        &self,
        node: NodeId,
        group: GroupId,
        part: SegmentPart,
        wait_max: Duration,
    ) -> Option<PeerResponse> {
        let remote_core = peers::core_there(self, node, group);
        let request = PeerRequest::Segment(group, part);
        peers::call_node(self, node, remote_core, request, wait_max)
            .await
            .ok()
    }
}
