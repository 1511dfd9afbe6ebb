//! ConsumerGroupHeartbeat: joins, stays and leaves.

use std::collections::BTreeSet;

use corelog_base::CollectTree;

use super::group::Consumer;
use super::member::Wishes;
use super::places::Entry;
use super::{Assignment, assignor};
use crate::groups::cx::Cx;
use crate::groups::standing::{AWAY, Claim, admit};
use crate::groups::{Beat, ConsumerHeartbeat, Reply, Viewer};
use crate::pattern::whole;
use crate::{Error, Result, Token};

impl ConsumerHeartbeat {
    /// What a request must say and must not say, whatever the group (KIP-848).
    ///
    /// # Errors
    /// `InvalidRequest` and `UnsupportedAssignor`.
    pub(in super::super) fn check(&self) -> Result<()> {
        let assignor = self.assignor.as_deref();
        if assignor.is_some_and(|name| !assignor::NAMES.contains(&name)) {
            return Err(Error::UnsupportedAssignor);
        }
        self.flaw().map_or(Ok(()), |_| Err(Error::InvalidRequest))
    }

    /// What an invalid request lacks; None if nothing is wrong with it.
    pub fn flaw(&self) -> Option<&'static str> {
        // It may name no topic yet: a client that matches names itself has to look first.
        let reads = self.topics.is_some() || self.pattern.is_some();
        let owns_nothing = self.owned.as_ref().is_some_and(Vec::is_empty);
        match self.epoch {
            0 if self.rebalance_ms.is_none() => {
                Some("a member that joins (epoch 0) says its rebalance timeout")
            }
            0 if !owns_nothing => {
                Some("a member that joins (epoch 0) has no partitions yet, and says so")
            }
            0 if !reads => Some("a member that joins (epoch 0) names topics, or a pattern"),
            _ if self.instance.as_deref() == Some("") => {
                Some("the instance id is empty: a member that is not static has none")
            }
            AWAY if self.instance.is_none() => {
                Some("only a static member, which has an instance id, leaves with epoch -2")
            }
            -2 | -1 | 1.. if self.member.is_empty() => Some("the member's id is missing"),
            -2.. => None,
            _ => Some("the member's epoch is -2, -1, 0 or above"),
        }
    }

    fn owned(&self) -> Option<Assignment> {
        let owned = self.owned.as_ref()?.iter();
        let each = owned.flat_map(|(topic, partitions)| partitions.iter().map(|p| (*topic, *p)));
        Some(each.collect())
    }
}

impl Consumer {
    /// Answers, or holds the answer. An error is for the caller to tell.
    pub(in super::super) fn heartbeat(
        &mut self,
        beat: &ConsumerHeartbeat,
        token: Token,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        self.end_hold(&beat.member, cx);
        let told = match beat.epoch {
            0.. => {
                self.judge(beat, cx)?;
                self.stay(beat, cx)?
            }
            _ => self.leave(beat, cx)?,
        };
        if !beat.hold_max.is_zero() && self.knows_all(beat) {
            self.holds.add(told.member, token, beat.hold_max, cx)
        } else {
            cx.reply(token, Ok(Reply::Beat(told)))
        }
        Ok(())
    }

    /// Whether the answer would tell a member that stays nothing new.
    fn knows_all(&self, beat: &ConsumerHeartbeat) -> bool {
        let member = self.members.get(&beat.member).filter(|_| beat.epoch > 0);
        member.is_some_and(|member| {
            let standing = &member.standing;
            standing.epoch == beat.epoch && beat.owned().as_ref() == Some(&standing.assigned)
        })
    }

    /// Whether a member may join or stay as it asks to. Nothing has changed yet.
    pub(in super::super) fn judge(&self, beat: &ConsumerHeartbeat, cx: &Cx<'_>) -> Result<()> {
        let claim = Claim {
            member: &beat.member,
            instance: beat.instance.as_deref(),
            epoch: beat.epoch,
        };
        let members_max = cx.settings().members_max;
        admit(&claim, &self.members, &self.statics, members_max, || {
            beat.owned()
        })?;
        match beat.pattern.as_deref().filter(|text| !text.is_empty()) {
            // A member may repeat its pattern in each heartbeat, and compiling is slow.
            Some(text) if !self.patterns.contains_key(text) => whole(text).map(drop),
            _ => Ok(()),
        }
    }

    fn stay(&mut self, beat: &ConsumerHeartbeat, cx: &mut Cx<'_>) -> Result<Beat> {
        let owned = beat.owned();
        let id = if beat.member.is_empty() {
            cx.uuid()
        } else {
            beat.member.clone()
        };
        let entry = self.enter(&id, beat.instance.as_deref(), cx);
        let wished = self.want(&id, self.wishes(beat, &id), entry, cx);
        let revision = |viewer: &Option<Viewer>| viewer.as_ref().map(|viewer| viewer.revision);
        self.topics_changed |= revision(&self.viewer) != revision(&beat.viewer);
        self.viewer.clone_from(&beat.viewer);
        let looked = self.look(cx);
        if entry == Entry::New || wished || looked {
            self.bump(cx);
        }
        self.aim(cx);
        let changed = self.reconcile(&id, owned.as_ref(), cx);
        self.touch(&id, cx);
        let whole = beat.rebalance_ms.is_some()
            && (beat.topics.is_some() || beat.pattern.is_some())
            && beat.owned.is_some();
        let standing = &self.members.get(&id).ok_or(Error::UnknownMember)?.standing;
        let told = changed || whole || beat.epoch == 0;
        Ok(Beat {
            member: id,
            epoch: standing.epoch,
            assignment: told.then(|| standing.assigned.listed()),
        })
    }

    /// What the member says of itself now. What it does not say has not changed, but for one that
    /// starts anew.
    fn wishes(&self, beat: &ConsumerHeartbeat, id: &str) -> Wishes {
        let known = self.members.get(id).filter(|_| beat.epoch != 0);
        let before = known.map(|member| member.wishes.clone());
        let before = before.unwrap_or_default();
        let topics = beat.topics.as_ref();
        let topics = topics.map(|topics| topics.iter().cloned().collect_tree::<BTreeSet<_>>());
        Wishes {
            instance: beat.instance.clone().or(before.instance),
            rack: beat.rack.clone().or(before.rack),
            client: beat.client.clone(),
            topics: topics.unwrap_or(before.topics),
            pattern: match &beat.pattern {
                Some(pattern) => Some(pattern.clone()).filter(|pattern| !pattern.is_empty()),
                None => before.pattern,
            },
            rebalance_ms: beat.rebalance_ms.unwrap_or(before.rebalance_ms),
            assignor: beat.assignor.clone().or(before.assignor),
            classic: None,
        }
    }

    fn leave(&mut self, beat: &ConsumerHeartbeat, cx: &mut Cx<'_>) -> Result<Beat> {
        if let Some(instance) = &beat.instance {
            let holder = self.statics.get(instance).ok_or(Error::UnknownMember)?;
            if *holder != beat.member {
                return Err(Error::FencedInstance);
            }
        }
        let member = self.members.get(&beat.member).ok_or(Error::UnknownMember)?;
        if beat.epoch == AWAY {
            // It keeps what it has, for as long as its session lasts.
            let standing = member.standing.left_at(AWAY);
            self.stand(&beat.member, standing, cx);
        } else {
            self.remove(&beat.member, cx);
            self.shrunk(cx);
        }
        Ok(Beat {
            member: beat.member.clone(),
            epoch: beat.epoch,
            assignment: None,
        })
    }
}
