//! Validates the requests of share groups, and routes them to their group.

use corelog_base::TopicId;

use super::group::Members;
use super::{Groups, Reply, ShareHeartbeat};
use crate::{At, Effect, Error, Result, Token};

impl ShareHeartbeat {
    /// Returns the reason why the request is invalid, or None if it is valid.
    pub fn flaw/*>validation_error*/(&self) -> Option<&'static str> {
        let has_topics = self.topics.as_ref().is_some_and(|topics| !topics.is_empty());
        match self.epoch {
            _ if self.member.is_empty() => Some("the member's id is missing"),
            ..=-2 => Some("the member's epoch must be -1, 0 or above"),
            0 if !has_topics => Some("a member that joins (epoch 0) must subscribe to topics"),
            _ => None,
        }
    }
}

impl Groups {
    /// Handles ShareGroupHeartbeat. A joining member creates the group if necessary.
    pub(super) fn share/*>share_heartbeat*/(
        &mut self,
        env: &At<'_>,
        request: &ShareHeartbeat,
        token: Token,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        if request.flaw().is_some() {
            return Err(Error::InvalidRequest);
        }
        if request.epoch == 0 {
            self.ensure(&request.group, env.wall)?;
        }
        let result = self.with(&request.group, env, effects, |group, cx| {
            let response = group.share(request, cx);
            cx.reply(token, response.map(Reply::Beat));
        });
        self.forget(&request.group);
        result
    }

    /// Records that an empty share group has state in these partitions, and creates the group if
    /// necessary.
    pub(super) fn begin_shared/*>initialize_share_partitions*/(
        &mut self,
        env: &At<'_>,
        group_id: &str,
        partitions: &[(TopicId, i32)],
        token: Token,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        self.ensure(group_id, env.wall)?;
        let result = self.with(group_id, env, effects, |group, cx| {
            let outcome = group.begin_shared(partitions, cx);
            cx.reply(token, outcome.map(|()| Reply::Done));
        });
        self.forget(group_id);
        result
    }

    /// Handles ShareGroupDescribe. A group of another type is reported as not found.
    pub(super) fn describe_share(&self, env: &At<'_>, group_id: &str) -> Result<Reply> {
        let group = self.groups.get(group_id).ok_or(Error::GroupNotFound)?;
        match &group.members {
            Members::Share(share) => Ok(Reply::DescribedShare(share.describe(env.topics))),
            _ => Err(Error::GroupNotFound),
        }
    }

    /// Records that a share group no longer has state in a topic. The group must be empty.
    pub(super) fn forget_shared/*>remove_share_topic*/(
        &mut self,
        env: &At<'_>,
        group_id: &str,
        topic: TopicId,
        token: Token,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        let existing = self.groups.get(group_id).ok_or(Error::GroupNotFound)?;
        match &existing.members {
            Members::Share(_) if existing.is_empty() => {}
            Members::Share(_) => return Err(Error::NonEmptyGroup),
            _ => return Err(Error::GroupNotFound),
        }
        self.with(group_id, env, effects, |group, cx| {
            if let Members::Share(share) = &mut group.members {
                share.forget_topic(topic, cx);
            }
            cx.reply(token, Ok(Reply::Done));
        })
    }
}
