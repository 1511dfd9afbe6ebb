//! What all who take part in a run share: the machines, the ledger, and the story of what was done.

use std::cmp::Reverse;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{Member, Monotonic, NodeId, PartitionIndex, Random};
use corelog_broker::{AdminReply, AdminRequest, PartitionKey};
use corelog_cluster::Image;
use corelog_rt::{Runtime, Shared};
use corelog_simkafka::{End, Stage};

use super::ledger::{Assignment, Ledger, Nodes, Permit};
use super::machine::{Machine, PATIENCE};
use super::topics::{DAY_MS, File, Topic};
use crate::cluster::node::Handle;

/// Between two looks at the cluster.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Health must be good for so long before the ledger believes it: nodes tell each other once a second.
const WELL_FOR: Duration = Duration::from_millis(2500);
/// Nodes may go by a wrong clock for so long after it was set right.
const CLOCK_LAG: Duration = Duration::from_secs(3);

/// Orders images of the metadata: between two changes of members, moves only end.
type Recency = (u32, Reverse<usize>);

#[derive(Default)]
pub(super) struct Notes {
    pub story: Vec<String>,
    pub kills: u32,
    pub power_losses: u32,
    /// Of the image that the ledger goes by.
    pub recency: Recency,
    /// A member was restarted with a changed file.
    pub is_file_edited: bool,
    /// The `retention.bytes` that tells each change of [`Topic::Altered`] which got no answer, and may still commit.
    pub unanswered: Vec<String>,
    /// [`Topic::Kept`] gets large records, so a replica needs many appends to catch up.
    pub is_heavy: bool,
    /// Exactly half of at least four members have clocks that are days ahead.
    pub has_clock_tie: bool,
    well_since: Option<Monotonic>,
}

/// Clones share everything. Its tasks run on a machine that no fault reaches.
#[derive(Clone)]
pub(super) struct Scene {
    pub seed: u64,
    pub rt: Runtime,
    pub machines: Rc<[Machine]>,
    pub ledger: Shared<Ledger>,
    pub notes: Shared<Notes>,
    pub random: Shared<Random>,
}

impl Scene {
    pub(super) fn tell(&self, what: impl AsRef<str>) {
        let (what, seconds) = (what.as_ref(), self.rt.now().0 as f64 / 1e9);
        tracing::info!("==== {what}");
        let line = format!("{seconds:8.3} {what}");
        self.notes.with(|notes| notes.story.push(line));
    }

    pub(super) fn below(&self, bound: u64) -> u64 {
        self.random.with(|random| random.below(bound))
    }

    pub(super) fn chance(&self, per_mille: u64) -> bool {
        self.random.with(|random| random.chance(per_mille))
    }

    pub(super) fn pick<T: Clone>(&self, of: &[T]) -> Option<T> {
        let count = of.len() as u64;
        (count > 0).then(|| of[self.below(count) as usize].clone())
    }

    /// Up to `ms_max`. Each power of ten is as likely, because some states last a millisecond and others for seconds.
    pub(super) fn any_time(&self, ms_max: u64) -> Duration {
        let most = (ms_max * 1000) >> self.below(10);
        Duration::from_micros(most / 2 + self.below(most / 2 + 1))
    }

    pub(super) async fn sleep_ms(&self, ms: u64) {
        self.rt.sleep(Duration::from_millis(ms)).await;
    }

    /// False if the time is over first.
    pub(super) async fn wait_until(&self, limit: Duration, holds: impl Fn() -> bool) -> bool {
        let (end, mut pause_ms) = (self.rt.now() + limit, 1);
        while !holds() {
            if self.rt.now() >= end {
                return false;
            }
            self.sleep_ms(1 + pause_ms / 50).await;
            pause_ms += 1;
        }
        true
    }

    pub(super) fn machine(&self, node: NodeId) -> Machine {
        self.machines[node.0 as usize].clone()
    }

    pub(super) fn machines_that(&self, matches: impl Fn(&Machine) -> bool) -> Vec<Machine> {
        let matching = self.machines.iter().filter(|machine| matches(machine));
        matching.cloned().collect()
    }

    pub(super) fn members(&self) -> Vec<Machine> {
        let members = self.ledger.with(|ledger| ledger.members.clone());
        self.machines_that(|machine| members.contains(&machine.id))
    }

    pub(super) fn any_serving(&self) -> Option<Machine> {
        self.pick(&self.machines_that(Machine::is_serving))
    }

    pub(super) fn key(&self, topic: Topic) -> PartitionKey {
        self.ledger.with(|ledger| ledger.of(topic).key)
    }

    /// Some node that takes itself for the leader.
    pub(super) fn leader(&self, topic: Topic) -> Option<Machine> {
        let key = self.key(topic);
        let leads = |machine: &Machine| {
            let leader = machine.broker().and_then(|b| b.leadership(key).leader);
            leader == Some(machine.id)
        };
        self.pick(&self.machines_that(leads))
    }

    /// Asks some node. None if there is no answer, or an error after which the change may still happen.
    pub(super) async fn ask(&self, request: AdminRequest) -> Option<AdminReply> {
        let ask = |broker: Handle| async move { broker.admin(request, PATIENCE).await };
        self.any_serving()?
            .call(&self.rt, PATIENCE, ask)
            .await?
            .ok()
    }

    /// Whether the change is committed.
    pub(super) async fn command(&self, what: String, request: AdminRequest) -> bool {
        self.tell(what);
        let why = match self.ask(request).await {
            Some(AdminReply::Done(parts)) => parts.into_iter().find_map(Result::err),
            _ => Some(corelog_broker::Error::TimedOut),
        };
        if let Some(why) = &why {
            self.tell(format!("  not done: {why}"));
        }
        why.is_none()
    }

    /// All members serve and say that each replica is in sync, and nothing moves.
    pub(super) fn is_well(&self) -> bool {
        let is_well = |machine: &Machine| {
            machine.broker().is_some_and(|broker| {
                let health = broker.health();
                let is_quiet = broker.image(|image| image.moves().next().is_none());
                is_quiet && health.lacking.is_empty() && !machine.lacks_state()
            })
        };
        let members = self.members();
        members.iter().all(Machine::is_serving) && members.iter().all(is_well)
    }

    /// Empties the disks of nodes that were removed, and keeps the ledger up with the cluster.
    pub(super) async fn watch(self) {
        loop {
            self.rt.sleep(LOOK_EVERY).await;
            for machine in self.machines.iter() {
                if let Stage::Exited(Err(End::Removed(_) | End::StaysRemoved(_))) = machine.stage()
                {
                    let may_leave = machine.state.with(|state| state.may_leave);
                    assert!(
                        may_leave,
                        "expelled: nobody has removed node {}",
                        machine.id
                    );
                    // Its records are owed as before: a node that is removed has none that others lack.
                    self.tell(format!("node {} hears that it was removed", machine.id));
                    machine.wipe();
                    self.ledger.with(|ledger| ledger.forget_disk(machine.id));
                }
            }
            let (now, is_well) = (self.rt.now(), self.is_well());
            let since = self.notes.with(|notes| {
                notes.well_since = notes.well_since.or(Some(now)).filter(|_| is_well);
                notes.well_since
            });
            if since.is_some_and(|since| now.since(since) >= WELL_FOR) {
                self.ledger.with(Ledger::all_is_well);
            }
            self.look();
        }
    }

    /// Something was destroyed just now, and health may not know yet.
    pub(super) fn doubt_health(&self) {
        self.notes.with(|notes| notes.well_since = None);
    }

    /// Brings the ledger up to the latest metadata, the nodes' files and their clocks.
    pub(super) fn look(&self) {
        if self.ledger.with(|ledger| ledger.partitions.is_empty()) {
            return;
        }
        // A node that is starting may lead the metadata, and what it has applied is committed.
        for machine in self.machines.iter() {
            if let Some(broker) = machine.brokers().first() {
                broker.image(|image| self.read(image));
            }
        }
        let members = self.members();
        let is_ahead = |machine: &&Machine| machine.state.with(|state| state.skew_ms > 6 * DAY_MS);
        let ahead = members.iter().filter(is_ahead).count();
        let is_median_ahead = 2 * ahead > members.len();
        let is_tie = ahead > 1 && 2 * ahead == members.len();
        self.notes.with(|notes| notes.has_clock_tie = is_tie);
        let keeps = |machine: &Machine| machine.state.with(|state| state.file == File::Keeps);
        let is_edited = self.notes.with(|notes| notes.is_file_edited);
        let is_default_changed = is_edited && !members.iter().any(keeps);
        self.ledger.with(|ledger| {
            let aged = &mut ledger.of(Topic::Aged).retention;
            match is_median_ahead {
                true => *aged = Permit::Open,
                false => aged.close(self.rt.now() + CLOCK_LAG),
            }
            if is_default_changed {
                ledger.of(Topic::Inherited).retention = Permit::Open;
            }
            ledger.judge_quorums();
        });
    }

    fn read(&self, image: &Image) {
        let altered = image.topic(self.key(Topic::Altered).topic);
        let serial = altered.and_then(|topic| topic.configs().get("retention.bytes"));
        let recency = (image.changes(), Reverse(image.moves().count()));
        let (is_late, is_latest) = self.notes.with(|notes| {
            let count = notes.unanswered.len();
            notes.unanswered.retain(|asked| Some(asked) != serial);
            let is_latest = altered.is_some() && recency >= notes.recency;
            if is_latest {
                notes.recency = recency;
            }
            (notes.unanswered.len() < count, is_latest)
        });
        if is_late {
            self.ledger.with(Ledger::reopen_permits);
        }
        if is_latest {
            self.ledger.with(|ledger| assign(ledger, image));
        }
    }
}

fn nodes<'a>(members: impl IntoIterator<Item = &'a Member>) -> Nodes {
    members.into_iter().map(|member| member.node).collect()
}

fn assign(ledger: &mut Ledger, image: &Image) {
    ledger.members = nodes(image.voters().iter().chain(image.learners()));
    ledger.metadata.configurations.insert(nodes(image.voters()));
    for topic in Topic::ALL {
        let known = image.topic(ledger.of(topic).key.topic);
        if let Some(partition) = known.and_then(|known| known.partition(PartitionIndex(0))) {
            let assignment = Assignment {
                replicas: nodes(&partition.replicas),
                target: nodes(partition.target()),
                members: nodes(partition.members()),
            };
            ledger.assign(topic, assignment);
        }
    }
}
