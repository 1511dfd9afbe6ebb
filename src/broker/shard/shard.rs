//! The shard's state, and the steps of one replica or coordinator that all other steps are made of.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::{GroupId, Monotonic};
use corelog_cluster::Image;
use corelog_consensus::{Consensus, In, Spec, StateLoss, TargetConfiguration};
use corelog_coordinator::{At, Event, Kind};
use corelog_log::RestoredGroup;

use super::raft::Raft;
use super::waiting::Waiting;
use crate::api::admin::AdminRequest;
use crate::api::{Counters, Leadership, PartitionKey, Produced, Quorum};
use crate::coordinators::{self, Coordinators, Hosted, ImageTopics, label};
use crate::metadata::{Boot, Controller, Deleted, Lease, Placed, join, not_controller};
use crate::repair::Repairs;
use crate::replica::condition::{self, Conditions};
use crate::replica::site::Site;
use crate::replica::{Append, Appender, Cx, News, Outside, Reader, Replica, Replicas, Rounds};
use crate::replication::{self, Replication};
use crate::sample::Meter;
use crate::status::cluster::ClusterStatus;
use crate::status::findings::Findings;
use crate::status::leaders::Leaders;
use crate::step::effects::Effects;
use crate::step::job::{Job, LoadJob};
use crate::step::message::{METADATA_CORE, Reply, ReplyTo};
use crate::view::View;
use crate::{Error, Result};

/// How long a leader counts on a quorum, from when it sent the heartbeat that the quorum has answered.
/// Shorter than a follower waits for its leader before it campaigns.
const LEASE: Duration = Duration::from_millis(400);

/// Each part is a type that guards its own state.
pub(crate) struct Shard {
    pub(super) site: Site,
    /// The committed metadata, which all cores of this node share.
    pub(super) image: Arc<Image>,
    /// Only on the metadata's core.
    pub(super) controller: Option<Controller>,
    pub(super) boot: Boot,
    pub(super) deleted: Deleted,
    pub(super) lease: Lease,
    pub(super) replicas: Replicas,
    pub(super) conditions: Conditions,
    pub(super) coordinators: Coordinators,
    pub(super) raft: Raft,
    pub(super) waiting: Waiting,
    pub(super) leaders: Leaders,
    pub(super) status: ClusterStatus,
    pub(super) replication: Replication,
    pub(super) repairs: Repairs,
    pub(super) rounds: Rounds,
    pub(super) findings: Findings,
    pub(super) counters: Counters,
    pub(super) meter: Meter,
    /// Empty between steps, and kept for its memory.
    news: Vec<News>,
}

/// A macro, so that the fields outside of the view can be borrowed mutably beside it.
macro_rules! view {
    ($shard:expr) => {
        $crate::view::View {
            node: $shard.site.node,
            core: $shard.site.core(),
            cores: $shard.site.cores,
            outside: &$shard.site,
            image: &$shard.image,
            boot: &$shard.boot,
            consensus: &$shard.raft.consensus,
            replicas: &$shard.replicas,
            conditions: &$shard.conditions,
            leaders: &$shard.leaders,
            status: &$shard.status,
            has_controller: $shard.controller.is_some(),
        }
    };
}
pub(super) use view;

impl Shard {
    pub(crate) fn new(
        mut site: Site,
        seed: u64,
        image: Image,
        boot: Boot,
        redial: Duration,
    ) -> Self {
        site.look_at_clock();
        Self {
            raft: Raft::new(Consensus::new(seed, site.node)),
            rounds: Rounds::new(site.rt.now(), redial),
            site,
            image: Arc::new(image),
            controller: None,
            boot,
            deleted: Deleted::default(),
            lease: Lease::new(),
            replicas: Replicas::default(),
            conditions: Conditions::default(),
            coordinators: Coordinators::default(),
            waiting: Waiting::default(),
            leaders: Leaders::default(),
            status: ClusterStatus::default(),
            replication: Replication::default(),
            repairs: Repairs::default(),
            findings: Findings::default(),
            counters: Counters::default(),
            meter: Meter::default(),
            news: Vec::new(),
        }
    }

    /// Runs a step, and gives consensus the inputs that it has left. All other effects stay in `fx`.
    pub(crate) fn run<O>(
        &mut self,
        fx: &mut Effects,
        step: impl FnOnce(&mut Self, &mut Effects) -> O,
    ) -> O {
        let out = step(self, fx);
        self.raft.step(|| self.site.rt.now(), fx);
        out
    }

    pub(crate) fn view(&self) -> View<'_> {
        view!(self)
    }

    /// A step of replication.
    pub(crate) fn replicate<O>(
        &mut self,
        fx: &mut Effects,
        step: impl FnOnce(&mut replication::Cx<'_>) -> O,
    ) -> O {
        let view = view!(self);
        let state = &mut self.replication;
        step(&mut replication::Cx { view, state, fx })
    }

    /// A step of one replica, and what follows from it on this core. None if it is not here.
    pub(crate) fn with<O>(
        &mut self,
        id: GroupId,
        fx: &mut Effects,
        step: impl FnOnce(&mut Replica, &mut Cx<'_>) -> O,
    ) -> Option<O> {
        let replica = self.replicas.get_mut(&id)?;
        let mut news = std::mem::take(&mut self.news);
        let mut cx = Cx {
            node: self.site.node,
            outside: &self.site,
            image: &self.image,
            consensus: &self.raft.consensus,
            counters: &mut self.counters,
            news: &mut news,
            fx,
        };
        let out = step(replica, &mut cx);
        for item in news.drain(..) {
            self.take_news(id, item, fx);
        }
        self.news = news;
        Some(out)
    }

    /// Whether records could be appended now.
    pub(crate) fn check_room(&mut self, id: GroupId, fx: &mut Effects) -> Result<()> {
        let room = self.with(id, fx, |replica, cx| replica.room(false, 0, cx).map(drop));
        room.unwrap_or_else(|| Err(self.no_replica(id)))
    }

    /// Until then no other node leads this partition. None if this replica doesn't lead, or nobody has followed it yet.
    fn lease_end(&mut self, id: GroupId) -> Option<Monotonic> {
        let now = self.site.rt.now();
        if self.replicas.get(&id)?.assigned.is_lone() {
            Some(now + LEASE)
        } else {
            Some(self.raft.consensus.followed_at(id, now)? + LEASE)
        }
    }

    /// Whether no other node can know more of this partition now.
    pub(super) fn is_confirmed(&mut self, id: GroupId) -> bool {
        let now = self.site.rt.now();
        self.lease_end(id).is_some_and(|end| now <= end)
    }

    /// The answer for a partition that this core doesn't have. It is on other nodes, or was deleted while the request waited.
    pub(super) fn no_replica(&self, id: GroupId) -> Error {
        if self.deleted.has_group(id) {
            Error::UnknownPartition
        } else {
            self.leadership(id).not_leader(self.site.node)
        }
    }

    /// A replica that can be read: it leads.
    pub(crate) fn reader(&self, id: GroupId) -> Result<Reader<'_>> {
        let replica = self.replicas.get(&id).ok_or_else(|| self.no_replica(id))?;
        Ok(Reader {
            replica,
            node: self.site.node,
            outside: &self.site,
        })
    }

    pub(super) fn append(&mut self, id: GroupId, append: Append, fx: &mut Effects) {
        let appender = append.appender;
        let bytes = append.batch.len() as u64;
        self.replication.yielding.note_produced(id, bytes);
        let appended = self.with(id, fx, |replica, cx| replica.append(append, cx));
        if appended.is_none() {
            self.take_news(id, News::Appended(appender, Err(self.no_replica(id))), fx);
        }
    }

    /// A step of the coordinator that lives in a partition, and what follows from it on this core. None
    /// if there is none.
    pub(crate) fn with_coordinator<O>(
        &mut self,
        id: GroupId,
        fx: &mut Effects,
        step: impl FnOnce(&mut Hosted, &mut coordinators::Cx<'_>) -> O,
    ) -> Option<O> {
        // Another node may be known to lead before this replica has heard of it.
        let replica = self.replicas.get(&id);
        let led = replica.and_then(|replica| replica.partition().leading());
        let epoch = led.unwrap_or(self.leadership(id).epoch);
        self.coordinators.get_mut(id)?;
        let now = self.site.rt.now();
        let lease_end = self.lease_end(id);
        let hosted = self.coordinators.get_mut(id)?;
        let settings = coordinators::settings(&self.image);
        let mut cx = coordinators::Cx {
            at: At {
                now,
                wall: self.site.wall(),
                steady: self.site.steady(),
                permitted: self.rounds.permitted(),
                topics: &ImageTopics(&self.image, &self.leaders),
                settings: &settings,
            },
            group: id,
            epoch,
            lease_end,
            appends: Vec::new(),
            fx,
        };
        let out = step(hosted, &mut cx);
        let appends = std::mem::take(&mut cx.appends);
        hosted.answer(&mut cx);
        for append in appends {
            self.append(id, append, fx);
        }
        Some(out)
    }

    /// A replica leads and knows what is committed: if it is of an internal topic, its coordinator
    /// begins to load.
    fn host(&mut self, id: GroupId, is_again: bool, fx: &mut Effects) {
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        let topic = self.image.topic(replica.assigned.key.topic);
        let kind = topic.and_then(|topic| Kind::of_topic(&topic.name));
        let (Some(kind), true) = (kind, replica.takes_appends()) else {
            return;
        };
        self.coordinators.unhost(id, fx);
        self.raft.consensus.keep_awake(id);
        let machine = kind.coordinator(self.site.rt.random());
        let partition = label(&self.image, replica.assigned.key);
        let gone = self.deleted.topics().map(|(topic, _)| *topic).collect();
        let instance = self.coordinators.host(id, partition, machine, gone);
        replica.host(Some(instance));
        let partition = replica.partition();
        let from = partition.log_start();
        let until = partition.next_offset();
        if from == until && !self.coordinators.rescues.may_have_file(id) {
            // A new topic: its first clients need not come again.
            self.with_coordinator(id, fx, |hosted, cx| hosted.loaded(cx));
            return;
        }
        fx.jobs.push(Job::Load(LoadJob {
            group: id,
            instance,
            from,
            until,
            is_again,
        }));
    }

    fn coordinator_appended(
        &mut self,
        id: GroupId,
        instance: u64,
        outcome: Result<Produced>,
        fx: &mut Effects,
    ) {
        let Some(hosted) = self.coordinators.current(id, instance) else {
            return;
        };
        let is_loading = hosted.is_loading();
        match outcome {
            Ok(_) => {
                self.with_coordinator(id, fx, |hosted, _| hosted.committed());
            }
            Err(error) => {
                let partition = self.view().label(id);
                tracing::warn!(partition, "a coordinator's append failed: {error}");
                self.coordinators.unhost(id, fx);
                self.host(id, is_loading, fx);
            }
        }
    }

    /// A partition of a coordinator that is not here, or does not know its state yet.
    pub(super) fn lacks_coordinator(&self, id: GroupId) -> bool {
        let replica = self.replicas.get(&id);
        let topic = replica.and_then(|replica| self.image.topic(replica.assigned.key.topic));
        let is_coordinated = topic.is_some_and(|topic| Kind::of_topic(&topic.name).is_some());
        is_coordinated && !self.coordinators.serves(id)
    }

    /// What a replica has left for others on this core.
    pub(super) fn take_news(&mut self, id: GroupId, news: News, fx: &mut Effects) {
        match news {
            News::Appended(appender, outcome) => match appender {
                Appender::Item(item) => self.waiting.produced(item, outcome, fx),
                Appender::Flushed(item) => self.waiting.marked(item, outcome, fx),
                Appender::Coordinator(instance) => {
                    self.coordinator_appended(id, instance, outcome, fx);
                }
                // It looks again whether there is something to write.
                Appender::Nobody => {}
            },
            News::Trimmed(item, outcome) => self.waiting.trimmed(item, outcome, fx),
            News::Marker(marker) => {
                let event = Event::Marker(marker);
                self.with_coordinator(id, fx, |hosted, cx| hosted.step(event, cx));
            }
            News::Unhosted => self.coordinators.unhost(id, fx),
            News::Readable(isolation, bytes) => {
                let replicas = &mut self.replicas;
                self.waiting
                    .fetches
                    .fire(id, isolation, bytes, replicas, fx);
            }
            News::Spreading => _ = self.waiting.spreading.insert(id),
            News::Blocked => self.waiting.blocked.push_back(id),
            News::Opened => self.host(id, false, fx),
            News::Started => self.started(id, fx),
        }
    }

    /// The place of a partition on this core, if it has one.
    pub(super) fn placed_at(&self, key: PartitionKey) -> Option<Placed> {
        let partition = self.image.topic(key.topic)?.partition(key.partition)?;
        Placed::new(key.topic, partition, &self.site)
    }

    /// Starts a group's Raft engine. A corrupt log takes nothing, not even a vote, until a snapshot replaces it.
    pub(super) fn start_engine(
        &mut self,
        spec: Spec,
        wish: Option<TargetConfiguration>,
        known: (Option<&RestoredGroup>, StateLoss),
        fx: &mut Effects,
    ) {
        self.conditions
            .note(spec.group, condition::Event::Started(known.1));
        self.repairs.forget_scrub(spec.group);
        join(spec, wish, known, &mut self.boot, fx);
    }

    pub(super) fn admin(&mut self, to: ReplyTo, request: AdminRequest, fx: &mut Effects) {
        if self.takes_leased_name(request.content()) {
            return self.waiting.postpone(to, request, fx);
        }
        let rt = &self.site.rt;
        match &mut self.controller {
            Some(controller) => controller.admin(to, request, &|| rt.random(), fx),
            None => fx.reply(to, Reply::Admin(Err(self.not_controller()))),
        }
    }

    /// Whether the request creates a topic under a name that some node may still have for a deleted one: see [`Lease`].
    fn takes_leased_name(&self, request: &AdminRequest) -> bool {
        let topics = request.new_topics();
        let Some(planned) = self.controller.as_ref().and_then(Controller::planned) else {
            return false;
        };
        let is_leased = |name: &str| {
            let was_taken = self.image.topic_named(name).is_some() || self.deleted.is_recent(name);
            was_taken && planned.topic_named(name).is_none()
        };
        self.view().has_peers() && topics.iter().any(|topic| is_leased(&topic.name))
    }

    pub(super) fn quorum(&self) -> Result<Quorum> {
        let last = self.site.log.last(GroupId::METADATA);
        // The metadata may wish for others already.
        let configuration = self.raft.consensus.configuration(GroupId::METADATA);
        let voters =
            configuration.map_or(self.image.voters(), |configuration| &configuration.voters);
        match &self.controller {
            Some(controller) => controller.quorum(last.map(|last| last.index), voters),
            None => Err(self.not_controller()),
        }
    }

    fn not_controller(&self) -> Error {
        not_controller(self.leadership(GroupId::METADATA), self.site.node)
    }

    pub(super) fn leadership(&self, group: GroupId) -> Leadership {
        self.leaders.of(group)
    }

    /// A group of this core knows who leads it: updates that waited for it are applied.
    pub(super) fn started(&mut self, id: GroupId, fx: &mut Effects) {
        let done = self.boot.started(id);
        self.updates_applied(done, fx);
    }

    /// These updates of the metadata wait for no group any more.
    pub(super) fn updates_applied(&mut self, versions: Vec<u64>, fx: &mut Effects) {
        let versions = versions.into_iter();
        fx.applied
            .extend(versions.map(|version| (METADATA_CORE, version)));
        self.boot.check_ready();
    }

    /// A group's log or engine failed: other replicas go on. Fine if the group is not here.
    pub(crate) fn fail(&mut self, id: GroupId, why: &str, fx: &mut Effects) {
        let has_peers = self.view().has_peers();
        if id == GroupId::METADATA || self.replicas.contains_key(&id) {
            self.conditions.note(id, condition::Event::Failed);
        }
        match &mut self.controller {
            Some(controller) if id == GroupId::METADATA => controller.fail(why, has_peers, fx),
            _ => {
                fx.inputs.push(In::GiveUp { group: id });
                // Its leader sends no consumers here.
                let is_corrupt = true;
                fx.inputs.push(In::Corrupt {
                    group: id,
                    is_corrupt,
                });
                self.with(id, fx, |replica, cx| replica.fail(why.to_owned(), cx));
            }
        }
    }
}
