//! StreamsGroupHeartbeat: joins, stays and leaves.

use super::group::Streams;
use super::member::Wishes;
use super::places::Entry;
use super::{Status, StreamsBeat, StreamsHeartbeat, Tasks, Topology};
use crate::groups::cx::Cx;
use crate::groups::standing::{AWAY, Claim, Held, admit};
use crate::{Error, Result};

impl StreamsHeartbeat {
    /// What an invalid request lacks; None if nothing is wrong with it.
    pub fn flaw(&self) -> Option<&'static str> {
        let owns = self.owned.as_ref().is_some_and(|owned| !owned.is_empty());
        match self.epoch {
            _ if self.member.is_empty() => Some("the member's id is missing"),
            _ if self.instance.as_deref() == Some("") => {
                Some("the instance id is empty: a member that is not static has none")
            }
            0 if self.rebalance_ms.is_none() => {
                Some("a member that joins (epoch 0) says its rebalance timeout")
            }
            0 if owns => Some("a member that joins (epoch 0) has no tasks yet"),
            0 => match &self.topology {
                Some(topology) => topology.flaw(),
                None => Some("a member that joins (epoch 0) says its topology"),
            },
            _ if self.topology.is_some() => {
                Some("only a member that joins (epoch 0) says its topology")
            }
            AWAY if self.instance.is_none() => {
                Some("only a static member, which has an instance id, leaves with epoch -2")
            }
            AWAY.. => None,
            _ => Some("the member's epoch is -2, -1, 0 or above"),
        }
    }
}

impl Streams {
    pub(in super::super) fn heartbeat(
        &mut self,
        beat: &StreamsHeartbeat,
        cx: &mut Cx<'_>,
    ) -> Result<StreamsBeat> {
        match beat.epoch {
            0.. => {
                self.judge(beat, cx)?;
                self.stay(beat, cx)
            }
            _ => self.leave(beat, cx),
        }
    }

    /// Whether a member may join or stay as it asks to. Nothing has changed yet.
    pub(in super::super) fn judge(&self, beat: &StreamsHeartbeat, cx: &Cx<'_>) -> Result<()> {
        let claim = Claim {
            member: &beat.member,
            instance: beat.instance.as_deref(),
            epoch: beat.epoch,
        };
        let members_max = cx.settings().members_max;
        admit(&claim, &self.members, &self.statics, members_max, || {
            beat.owned.clone()
        })?;
        match (&beat.topology, &self.topology) {
            // One that is older may stay, and is told so.
            (Some(own), Some(known))
                if own != known && own.epoch >= known.epoch && !self.is_alone(beat) =>
            {
                Err(Error::OtherTopology)
            }
            _ => Ok(()),
        }
    }

    /// Whether nobody else is in the group: the topology is for this member to say.
    fn is_alone(&self, beat: &StreamsHeartbeat) -> bool {
        let holder = beat.instance.as_ref().and_then(|i| self.statics.get(i));
        let mut members = self.members.keys();
        members.all(|id| *id == beat.member || Some(id) == holder)
    }

    fn stay(&mut self, beat: &StreamsHeartbeat, cx: &mut Cx<'_>) -> Result<StreamsBeat> {
        let id = beat.member.as_str();
        self.await_others(cx);
        let entry = self.enter(id, beat.instance.as_deref(), cx);
        let moved = self.want(id, self.wishes(beat), entry, cx);
        let topology = beat.topology.as_ref();
        let adopted = topology.is_some_and(|topology| self.adopt(topology, cx));
        let standbys = cx.streams().standbys;
        let copied = std::mem::replace(&mut self.standbys, standbys) != standbys;
        let looked = self.look(cx);
        let begins = self.is_under_way() != self.validated;
        if adopted || looked || begins || entry == Entry::New || moved || copied {
            self.bump(cx);
        }
        self.aim(cx);
        // A member that joins has nothing, whether it says so or not.
        let nothing = Tasks::default();
        let owned = beat.owned.as_ref();
        let owned = owned.or((beat.epoch == 0).then_some(&nothing));
        let changed = self.reconcile(id, owned, cx);
        self.touch(id, cx);
        self.wake(cx);
        if beat.shutdown {
            self.shutdown = Some(id.to_owned());
        }
        let statuses = self.statuses(id);
        let member = self.members.get_mut(id).ok_or(Error::UnknownMember)?;
        if let Some(offsets) = &beat.offsets {
            member.offsets.clone_from(offsets);
        }
        if let Some(offsets) = &beat.end_offsets {
            member.end_offsets.clone_from(offsets);
        }
        let epoch = member.standing.epoch;
        let assigned = member.standing.assigned.clone();
        // An answer may have been lost: what a member says that it has shows it.
        let behind = beat.epoch != epoch || beat.owned.as_ref().is_some_and(|o| *o != assigned);
        let plan = self.plan.as_ref();
        Ok(StreamsBeat {
            member: id.to_owned(),
            epoch,
            tasks: (changed || behind).then_some(assigned),
            statuses,
            endpoints_epoch: self.endpoints_epoch,
            endpoints: (beat.endpoints_epoch != self.endpoints_epoch)
                .then(|| self.endpoints(cx.at.topics)),
            missing: plan.map(|plan| plan.missing.clone()).unwrap_or_default(),
        })
    }

    /// The topology of the first member is the group's. True if it is another one: its tasks may be others,
    /// also for the same topics.
    fn adopt(&mut self, topology: &Topology, cx: &mut Cx<'_>) -> bool {
        let older = self
            .topology
            .as_ref()
            .is_some_and(|known| known.epoch > topology.epoch);
        if self.topology.as_ref() == Some(topology) || older && self.members.len() > 1 {
            return false;
        }
        cx.store(super::records::topology(&self.id, topology));
        self.topology = Some(topology.clone());
        self.topics_changed = true;
        true
    }

    /// What the member says of itself now. What it does not say has not changed, but for one that
    /// starts anew.
    fn wishes(&self, beat: &StreamsHeartbeat) -> Wishes {
        let known = self.members.get(&beat.member).filter(|_| beat.epoch != 0);
        let before = known.map(|member| member.wishes.clone());
        let before = before.unwrap_or_else(|| Wishes {
            // It shares its state with nobody that is known.
            process: beat.member.clone(),
            ..Wishes::default()
        });
        let topology = beat.topology.as_ref();
        Wishes {
            instance: beat.instance.clone().or(before.instance),
            rack: beat.rack.clone().or(before.rack),
            client: beat.client.clone(),
            rebalance_ms: beat.rebalance_ms.unwrap_or(before.rebalance_ms),
            topology_epoch: topology.map_or(before.topology_epoch, |topology| topology.epoch),
            process: beat.process.clone().unwrap_or(before.process),
            endpoint: beat.endpoint.clone().or(before.endpoint),
            tags: beat.tags.clone().unwrap_or(before.tags),
        }
    }

    fn statuses(&self, id: &str) -> Vec<(Status, String)> {
        let mut all = Vec::new();
        let own = self.members.get(id).map_or(0, |m| m.wishes.topology_epoch);
        let known = self.topology.as_ref().map_or(0, |topology| topology.epoch);
        if own < known {
            let why =
                format!("the member's topology is of epoch {own}, and the group's of {known}");
            all.push((Status::StaleTopology, why));
        }
        all.extend(self.plan.as_ref().and_then(|plan| plan.flaw.clone()));
        if self.delayed.is_some() {
            let why = "the group is new, and waits for more members";
            all.push((Status::Delayed, why.to_owned()));
        }
        if let Some(id) = &self.shutdown {
            let why = format!("member {id} has asked for the application to stop");
            all.push((Status::Shutdown, why));
        }
        all
    }

    fn leave(&mut self, beat: &StreamsHeartbeat, cx: &mut Cx<'_>) -> Result<StreamsBeat> {
        if let Some(instance) = &beat.instance {
            let holder = self.statics.get(instance).ok_or(Error::UnknownMember)?;
            if *holder != beat.member {
                return Err(Error::FencedInstance);
            }
        }
        let member = self.members.get(&beat.member).ok_or(Error::UnknownMember)?;
        if beat.shutdown {
            self.shutdown = Some(beat.member.clone());
        }
        if beat.epoch == AWAY {
            // It keeps what it has, for as long as its session lasts.
            let standing = member.standing.left_at(AWAY);
            self.stand(&beat.member, standing, cx);
            self.end_shutdown();
        } else {
            self.remove(&beat.member, cx);
            self.shrunk(cx);
        }
        Ok(StreamsBeat {
            member: beat.member.clone(),
            epoch: beat.epoch,
            ..StreamsBeat::default()
        })
    }
}
