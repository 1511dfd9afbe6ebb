//! The workload `mirror`: two feeders, a local producer and changes of the role race for one topic.
//!
//! Its property is that of [`mirror_history`](super::mirror_history). Besides, a promotion leaves no transaction open.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{MirrorStanding, Offset, ProducerId, Role, TopicId};
use corelog_broker::{Error, Isolation};
use corelog_record::ProducerState;
use corelog_rt::Shared;
use corelog_simkafka::Command;

use super::marks::RecordId;
use super::mirror_history::{Histories, Period};
use super::mirror_source::{Source, first_of};
use super::scene::{PATIENCE, Scene};
use super::topics::Topic;
use super::{client, mirror_feeder};
use crate::cluster::node::{Handle, Node};
use crate::cluster::operator;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feeders {
    Careful,
    /// A bug on purpose: they never compare the last batch.
    Careless,
}

/// What the mirror of a seed went through.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Mirrored {
    /// Acknowledged ones.
    pub fillers: u64,
    /// Times that a feeder has found another history.
    pub stops: u64,
    pub failbacks: u64,
    /// Acknowledged local batches with the id and the sequence of a copied one.
    pub reused_ids: u64,
    /// Records of the source that the checker has seen in replicas.
    pub checked_records: u64,
}

#[derive(Default)]
pub(super) struct State {
    pub sources: BTreeMap<Period, Source>,
    pub histories: Histories,
    /// Of idempotent batches that were copied, the latest last.
    pub copied_ids: Vec<ProducerId>,
    reused_ids: BTreeSet<ProducerId>,
    pub counts: Mirrored,
}

/// Clones share everything.
#[derive(Clone)]
pub(super) struct Mirror {
    pub topic: Topic,
    pub feeders: Feeders,
    /// If they are equal, only offsets and generations keep the feeders apart.
    holders: [u64; 2],
    pub state: Shared<State>,
}

#[derive(Clone, Copy)]
enum Actor {
    Feeder(u64),
    Producer,
    Operator,
    Reader,
}

impl Mirror {
    pub(super) const SOURCE: TopicId = TopicId([7; 16]);

    pub(super) fn draw(scene: &Scene, feeders: Feeders) -> Self {
        Self {
            topic: scene.one_of([Topic::Altered, Topic::Compacted]),
            feeders,
            holders: [1, 1 + scene.below(2)],
            state: Shared::new(State::default()),
        }
    }

    pub(super) fn counts(&self) -> Mirrored {
        self.state.with(|state| state.counts)
    }

    pub(super) fn spawn(&self, scene: &Scene, is_ending: &Shared<bool>) {
        scene.tell(format!("{:?} is a mirror", self.topic));
        let [first, second] = self.holders.map(Actor::Feeder);
        let actors = [
            (first, 400),
            (second, 400),
            (Actor::Producer, 400),
            (Actor::Operator, scene.one_of([1000, 5000, 15_000])),
            (Actor::Reader, 4000),
        ];
        for (actor, pause_ms_max) in actors {
            let mirror = self.clone();
            let scene = scene.clone();
            let is_ending = is_ending.clone();
            scene.rt.clone().spawn(async move {
                loop {
                    scene.sleep_ms(scene.below(pause_ms_max)).await;
                    if is_ending.with(|is_ending| *is_ending) {
                        return;
                    }
                    mirror.act(&scene, actor).await;
                }
            });
        }
    }

    async fn act(&self, scene: &Scene, actor: Actor) {
        match actor {
            Actor::Feeder(holder) => _ = mirror_feeder::feed(scene, self, holder).await,
            Actor::Producer => _ = self.produce(scene).await,
            Actor::Operator => {
                // Nothing waits for the partition, so its leader may miss a generation.
                let roles: [&[Role]; 4] = [
                    &[Role::Writable],
                    &[Role::Writable],
                    &[Role::Fenced, Role::Mirror],
                    &[Role::Writable, Role::Fenced, Role::Mirror],
                ];
                for role in scene.one_of(roles) {
                    operator::run(scene, Command::SetRole(*role)).await;
                    scene.rt.sleep(scene.any_time(1000)).await;
                }
            }
            Actor::Reader => {
                let node = scene.any_node();
                if let Ok(read) = client::read(scene, node, self.topic, Isolation::Committed).await
                {
                    self.check(scene, node, &read).await;
                }
            }
        }
    }

    /// In whichever role it is. The operator promotes a partition that is fenced or has stopped.
    pub(super) async fn takes_records(&self, scene: &Scene) -> bool {
        let Some((_, standing)) = self.standing(scene).await else {
            return false;
        };
        if standing.role != Role::Writable {
            for holder in self.holders {
                if mirror_feeder::feed(scene, self, holder).await {
                    return true;
                }
            }
            operator::run(scene, Command::SetRole(Role::Writable)).await;
            scene.sleep_ms(1000).await;
        }
        self.produce(scene).await
    }

    /// A partition that still knew the source's producers would acknowledge this batch as a duplicate, and drop it.
    async fn produce(&self, scene: &Scene) -> bool {
        let id = self.state.with(|state| {
            let id = scene.chance(300).then(|| state.copied_ids.pop()).flatten();
            id.filter(|id| state.reused_ids.insert(*id))
        });
        let producer = id.map_or(ProducerState::NONE, first_of);
        let is_taken = client::send_as(scene, self.topic, producer, 200).await;
        self.state
            .with(|state| state.counts.reused_ids += u64::from(is_taken && id.is_some()));
        is_taken
    }

    /// With the leader that says so.
    pub(super) async fn standing(&self, scene: &Scene) -> Option<(Node, MirrorStanding)> {
        let leader = scene.leader(self.topic)?;
        let key = scene.key(self.topic);
        let ask =
            |broker: Handle| async move { broker.mirror_standings(vec![key]).await.pop()?.ok() };
        let standing = leader.call(&scene.rt, PATIENCE, ask).await??;
        // No local producer has transactions.
        let is_open = standing.role == Role::Writable && standing.last_stable < standing.end;
        if is_open && !scene.ledger.with(|ledger| ledger.is_damaged(leader.id)) {
            scene.fail(format!(
                "hanging: a promotion has left offset {} open",
                standing.last_stable
            ));
        }
        Some((leader, standing))
    }

    /// Judges what was just read from a replica.
    pub(super) async fn check(
        &self,
        scene: &Scene,
        node: &Node,
        read: &BTreeMap<Offset, RecordId>,
    ) {
        let start =
            match client::fetch(scene, node, self.topic, Isolation::Uncommitted, Offset(0)).await {
                Some(Ok(fetched)) => fetched.log_start,
                Some(Err(Error::OffsetOutOfRange { start, .. })) => start,
                // Then nobody knows what was deleted.
                _ => Offset(i64::MAX),
            };
        let checked = self.state.with(|state| {
            let copied = read
                .values()
                .filter(|id| state.histories.origins.contains_key(*id));
            state.counts.checked_records += copied.count() as u64;
            state.histories.check(read, start)
        });
        if let Err(why) = checked {
            scene.fail(format!("{why}, on node {}", node.id));
        }
    }
}
