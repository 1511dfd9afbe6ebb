//! A core's shard: the replicas that the core owns, by the ids of their groups, and the ways to them.
//!
//! It lives on its core inside `Shared`; tasks reach it one step at a time. A step is not async:
//! it takes an event, changes state, and leaves what must be done outside in [`Effects`]. The
//! log is the exception: appending fills the pending journal frame and never waits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{GroupId, IdMap, Member, Monotonic, Offset};
use corelog_cluster::Image;
use corelog_consensus::{Consensus, In, Out};
use corelog_coordinator::{At, Event, Kind};
use corelog_rt::Runtime;

use crate::admin::AdminRequest;
use crate::api::{Counters, Leadership, PartitionKey, Produced, Quorum};
use crate::condition::{self, Conditions};
use crate::coordinators::{self, Coordinators, Hosted, ImageTopics, label};
use crate::effects::Effects;
use crate::findings::Findings;
use crate::job::{FlushJob, Flushed, Job, LoadJob};
use crate::message::{METADATA_CORE, Reply, ReplyTo};
use crate::metadata::{Boot, Controller, Deleted, ProducerIds, not_controller};
use crate::reads::Reads;
use crate::replica::{Append, Appender, Cx, News, Reader, Replica, Rounds};
use crate::site::Site;
use crate::visits::Visits;
use crate::waits::{Replicas, Waits};
use crate::{Error, Result};

/// Shorter than a follower waits for its leader before it stands for election.
const CONFIRMED_MAX: Duration = Duration::from_millis(400);

pub(crate) struct Shard<R: Runtime> {
    pub(crate) site: Site<R>,
    pub(crate) replicas: Replicas,
    /// The committed metadata, which all cores of this node share.
    pub(crate) image: Arc<Image>,
    /// On the metadata's core: what decides on changes.
    pub(crate) controller: Option<Controller>,
    pub(crate) boot: Boot,
    pub(crate) deleted: Deleted,
    pub(crate) producer_ids: ProducerIds,
    /// Who leads each group of this node, on any core.
    pub(crate) leaders: IdMap<GroupId, Leadership>,
    pub(crate) coordinators: Coordinators,
    pub(crate) produces: Visits<Produced>,
    pub(crate) trims: Visits<Offset>,
    pub(crate) waits: Waits,
    pub(crate) counters: Counters,
    pub(crate) rounds: Rounds,
    /// What this core tells the cluster's health.
    pub(crate) findings: Findings,
    /// Replicas with batches that wait for room in the log, in the order in which they get it.
    pub(crate) blocked: VecDeque<GroupId>,
    /// Replicas with committed batches that wait until more members hold them.
    pub(crate) spreading: BTreeSet<GroupId>,
    pub(crate) consensus: Consensus,
    pub(crate) conditions: Conditions,
    pub(crate) reads: Reads,
    /// Damaged offsets that are being fetched from other copies.
    pub(crate) damaged: BTreeMap<GroupId, Vec<Range<Offset>>>,
    /// When consensus wants to be asked again, if nothing happens before.
    pub(crate) flush_due: Option<Monotonic>,
    /// For consensus, from consensus, and from replicas: kept between steps for their memory.
    pub(crate) inputs: Vec<In>,
    pub(crate) outs: Vec<Out>,
    news: Vec<News>,
}

impl<R: Runtime> Shard<R> {
    pub(crate) fn new(site: Site<R>, seed: u64, image: Image, boot: Boot) -> Self {
        Self {
            consensus: Consensus::new(seed, site.node),
            rounds: Rounds::new(&site),
            site,
            replicas: IdMap::default(),
            image: Arc::new(image),
            controller: None,
            boot,
            deleted: Deleted::default(),
            producer_ids: ProducerIds::default(),
            leaders: IdMap::default(),
            coordinators: Coordinators::default(),
            produces: Visits::default(),
            trims: Visits::default(),
            waits: Waits::default(),
            counters: Counters::default(),
            findings: Findings::default(),
            blocked: VecDeque::new(),
            spreading: BTreeSet::new(),
            conditions: Conditions::default(),
            reads: Reads::default(),
            damaged: BTreeMap::new(),
            flush_due: None,
            inputs: Vec::new(),
            outs: Vec::new(),
            news: Vec::new(),
        }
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
            consensus: &self.consensus,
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
        room.unwrap_or(Err(Error::UnknownPartition))
    }

    /// Whether a majority has followed this leader until a moment ago, so that no other one can know more.
    pub(crate) fn is_confirmed(&mut self, id: GroupId) -> bool {
        let Some(assigned) = self.replicas.get(&id).map(|replica| &replica.assigned) else {
            return false;
        };
        if assigned.is_lone() {
            return true;
        }
        let now = self.site.rt.now();
        let following = self.consensus.in_sync(id, now, CONFIRMED_MAX);
        let agree = |voters: &[Member]| {
            let following = voters.iter().filter(|voter| following.contains(voter));
            2 * following.count() > voters.len()
        };
        // Copies without a vote may take hours until they follow, and nobody needs them for it.
        let roster = self.consensus.roster(id);
        roster.is_some_and(|r| agree(&r.voters) && (!r.is_between() || agree(&r.before)))
    }

    /// A replica that can be read: it leads.
    pub(crate) fn reader(&self, id: GroupId) -> Result<Reader<'_>> {
        let replica = self.replicas.get(&id).ok_or(Error::UnknownPartition)?;
        Ok(Reader {
            replica,
            node: self.site.node,
            outside: &self.site,
        })
    }

    pub(crate) fn append(&mut self, id: GroupId, append: Append, fx: &mut Effects) {
        let appender = append.appender;
        let appended = self.with(id, fx, |replica, cx| replica.append(append, cx));
        if appended.is_none() {
            self.take_news(
                id,
                News::Appended(appender, Err(Error::UnknownPartition)),
                fx,
            );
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
        let hosted = self.coordinators.get_mut(id)?;
        let settings = coordinators::settings(&self.image);
        let mut cx = coordinators::Cx {
            at: At {
                now: self.site.rt.now(),
                wall: self.site.rt.wall(),
                steady: self.rounds.clock(&self.site),
                permitted: self.rounds.permitted(),
                topics: &ImageTopics(&self.image),
                settings: &settings,
            },
            group: id,
            epoch,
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
        self.consensus.keep_awake(id);
        let machine = kind.coordinator(self.site.rt.random());
        let partition = label(&self.image, replica.assigned.key);
        let gone = self.deleted.topics().map(|(topic, _)| *topic).collect();
        let instance = self.coordinators.host(id, partition, machine, gone);
        replica.host(Some(instance));
        let partition = replica.partition();
        let (from, until) = (partition.log_start(), partition.next_offset());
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
                let partition = self.label(id);
                tracing::warn!(partition, "a coordinator's append failed: {error}");
                self.coordinators.unhost(id, fx);
                self.host(id, is_loading, fx);
            }
        }
    }

    /// A partition of a coordinator that is not here, or does not know its state yet.
    pub(crate) fn lacks_coordinator(&self, id: GroupId) -> bool {
        let replica = self.replicas.get(&id);
        let topic = replica.and_then(|replica| self.image.topic(replica.assigned.key.topic));
        let is_coordinated = topic.is_some_and(|topic| Kind::of_topic(&topic.name).is_some());
        is_coordinated && !self.coordinators.serves(id)
    }

    /// A partition as people know it.
    pub(crate) fn label(&self, id: GroupId) -> String {
        let replica = self.replicas.get(&id);
        let key = replica.map(|replica| replica.assigned.key);
        key.map_or_else(|| format!("group {id}"), |key| label(&self.image, key))
    }

    /// What a replica has left for others on this core.
    pub(crate) fn take_news(&mut self, id: GroupId, news: News, fx: &mut Effects) {
        match news {
            News::Appended(appender, outcome) => match appender {
                Appender::Item(item) => {
                    if let Some((to, outcomes)) = self.produces.settle(item, outcome) {
                        fx.reply(to, Reply::Produce(outcomes));
                    }
                }
                Appender::Flushed(item) => {
                    if let Some((to, outcomes)) = self.produces.settle(item, outcome) {
                        let flushed = Flushed::Markers(outcomes);
                        fx.jobs.push(Job::Flush(FlushJob { to, flushed }));
                    }
                }
                Appender::Coordinator(instance) => {
                    self.coordinator_appended(id, instance, outcome, fx);
                }
                // It looks again whether there is something to write.
                Appender::Nobody => {}
            },
            News::Trimmed(item, outcome) => {
                if let Some((to, outcomes)) = self.trims.settle(item, outcome) {
                    let flushed = Flushed::Starts(outcomes);
                    fx.jobs.push(Job::Flush(FlushJob { to, flushed }));
                }
            }
            News::Marker(marker) => {
                let event = Event::Marker(marker);
                self.with_coordinator(id, fx, |hosted, cx| hosted.step(event, cx));
            }
            News::Unhosted => self.coordinators.unhost(id, fx),
            News::Readable(isolation, bytes) => {
                let replicas = &mut self.replicas;
                self.waits.fire(id, isolation, bytes, replicas, fx);
            }
            News::Spreading => _ = self.spreading.insert(id),
            News::Blocked => self.blocked.push_back(id),
            News::Opened => self.host(id, false, fx),
            News::Raised => self.raised(id, fx),
        }
    }

    pub(crate) fn admin(&mut self, to: ReplyTo, request: AdminRequest, fx: &mut Effects) {
        let rt = &self.site.rt;
        match &mut self.controller {
            Some(controller) => controller.admin(to, request, &|| rt.random(), fx),
            None => fx.reply(to, Reply::Admin(Err(self.not_controller()))),
        }
    }

    /// Other nodes have the metadata too: since the start of this one, or since they have joined.
    pub(crate) fn has_peers(&self) -> bool {
        let known = self.image.voters().len() + self.image.learners().len();
        self.boot.has_peers() || known > 1
    }

    pub(crate) fn quorum(&self) -> Result<Quorum> {
        let last = self.site.log.last(GroupId::METADATA);
        // The metadata may wish for others already.
        let roster = self.consensus.roster(GroupId::METADATA);
        let voters = roster.map_or(self.image.voters(), |roster| &roster.voters);
        match &self.controller {
            Some(controller) => controller.quorum(last.map(|last| last.index), voters),
            None => Err(self.not_controller()),
        }
    }

    fn not_controller(&self) -> Error {
        not_controller(self.leadership(GroupId::METADATA), self.site.node)
    }

    pub(crate) fn group_of(&self, key: PartitionKey) -> Result<GroupId> {
        let Some(topic) = self.image.topic(key.topic) else {
            return Err(Error::UnknownTopicId);
        };
        let partition = topic.partition(key.partition);
        partition.map(|p| p.group).ok_or(Error::UnknownPartition)
    }

    pub(crate) fn leadership(&self, group: GroupId) -> Leadership {
        let known = self.leaders.get(&group);
        known.copied().unwrap_or(Leadership::UNKNOWN)
    }

    /// A group of this core knows who leads it: updates that waited for it are applied.
    pub(crate) fn raised(&mut self, id: GroupId, fx: &mut Effects) {
        let done = self.boot.raised(id);
        self.updates_applied(done, fx);
    }

    /// These updates of the metadata wait for no group any more.
    pub(crate) fn updates_applied(&mut self, versions: Vec<u64>, fx: &mut Effects) {
        let versions = versions.into_iter();
        fx.applied
            .extend(versions.map(|version| (METADATA_CORE, version)));
        self.boot.check_ready();
    }

    /// Gives consensus its inputs. Its outputs come when the flush task runs, so that all inputs of
    /// a turn share one append a group.
    pub(crate) fn propose_all(&mut self, fx: &mut Effects) {
        if fx.inputs.is_empty() {
            return;
        }
        let now = self.site.rt.now();
        for input in fx.inputs.drain(..) {
            self.consensus.step(now, input, &mut self.outs);
        }
        fx.flush = true;
    }

    /// A group's log or engine failed: other copies go on. Fine if the group is not here.
    pub(crate) fn fail(&mut self, id: GroupId, why: &str, fx: &mut Effects) {
        let has_peers = self.has_peers();
        if id == GroupId::METADATA || self.replicas.contains_key(&id) {
            self.conditions.note(id, condition::Event::Failed);
        }
        match &mut self.controller {
            Some(controller) if id == GroupId::METADATA => controller.fail(why, has_peers, fx),
            _ => {
                fx.inputs.push(In::GiveUp { group: id });
                // Its leader sends no consumers here.
                let is_damaged = true;
                fx.inputs.push(In::Damaged {
                    group: id,
                    is_damaged,
                });
                self.with(id, fx, |replica, cx| replica.fail(why.to_owned(), cx));
            }
        }
    }
}
