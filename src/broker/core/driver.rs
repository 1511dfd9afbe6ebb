//! A core as the tasks of replication and repair see it.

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
        self.run(|shard, fx| shard.replicate(fx, step))
    }

    fn step_replicas(&self, groups: &[GroupId], step: impl Fn(&mut Replica, &mut replica::Cx<'_>)) {
        self.run(|shard, fx| {
            for group in groups {
                shard.with(*group, fx, &step);
            }
        });
    }
}

impl repair::Driver for Rc<Core> {
    fn repair<O>(&self, step: impl FnOnce(&mut repair::Cx<'_>) -> O) -> O {
        self.run(|shard, fx| shard::repair(shard, fx, step))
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
        limit: Duration,
    ) -> Option<PeerResponse> {
        let core = peers::core_there(self, node, group);
        let question = PeerRequest::Segment(group, part);
        peers::call_node(self, node, core, question, limit)
            .await
            .ok()
    }
}
