//! SyncGroup: the leader provides the assignments, and every member fetches its own.

use super::join::park_request;
use super::{ClassicGroup, ClassicGroupState};
use crate::groups::cx::GroupContext;
use crate::groups::{GroupReply, SyncGroupParams, SyncGroupResult};
use crate::{CoordinatorToken, Error, Result};

impl ClassicGroup {
    /// Handles SyncGroup. The response is sent at once, or when the leader's assignments arrive.
    pub(in super::super) fn sync(
        &mut self,
        sync: &SyncGroupParams,
        token: CoordinatorToken,
        cx: &mut GroupContext<'_>,
    ) {
        if let Err(error) = self.try_sync(sync, token, cx) {
            cx.reply(token, Err(error));
        }
    }

    /// Validates a SyncGroup request, and responds to it or parks it. The caller sends any error.
    fn try_sync(
        &mut self,
        sync: &SyncGroupParams,
        token: CoordinatorToken,
        cx: &mut GroupContext<'_>,
    ) -> Result<()> {
        let id = self.validate_member(&sync.membership)?.to_owned();
        self.check_generation(&sync.membership)?;

        if let Some(protocol_type) = &sync.protocol_type
            && *protocol_type != self.protocol_type
        {
            return Err(Error::InconsistentProtocol);
        }
        if let Some(protocol) = &sync.protocol
            && protocol != self.protocol.as_deref().unwrap_or_default()
        {
            return Err(Error::InconsistentProtocol);
        }

        match self.state {
            ClassicGroupState::Empty => Err(Error::UnknownMember),
            ClassicGroupState::PreparingRebalance => Err(Error::RebalanceInProgress),
            ClassicGroupState::Stable => {
                self.renew_session(&id, cx);
                self.send_assignment(&id, token, cx);
                Ok(())
            }
            ClassicGroupState::CompletingRebalance => {
                if let Some(member) = self.members.get_mut(&id) {
                    park_request(&mut member.pending_sync, token, cx);
                    member.has_synced = true;
                }
                self.renew_session(&id, cx);

                if self.leader.as_ref() == Some(&id) {
                    self.apply_assignments(sync, cx);
                }
                Ok(())
            }
        }
    }

    /// Stores the leader's assignments, makes the group stable, and responds to the waiting
    /// members. A member that the leader omits gets an empty assignment.
    fn apply_assignments(&mut self, sync: &SyncGroupParams, cx: &mut GroupContext<'_>) {
        for member in self.members.values_mut() {
            member.assignment.clear();
        }
        for (id, assignment) in &sync.assignments {
            if let Some(member) = self.members.get_mut(id) {
                member.assignment = assignment.clone();
            }
        }

        let sync_deadline = self.sync_deadline;
        self.transition_to(ClassicGroupState::Stable, cx);
        // The transition clears the deadline, but it still applies to members that have not synced.
        if self.members.values().any(|member| !member.has_synced) {
            self.sync_deadline = sync_deadline;
        }
        cx.store(self.to_record());

        let waiting: Vec<(String, CoordinatorToken)> = self
            .members
            .iter_mut()
            .filter_map(|(id, member)| Some((id.clone(), member.pending_sync.take()?)))
            .collect();
        for (id, token) in waiting {
            self.renew_session(&id, cx);
            self.send_assignment(&id, token, cx);
        }
    }

    /// Responds to a member's SyncGroup request with its assignment.
    fn send_assignment(&mut self, id: &str, token: CoordinatorToken, cx: &mut GroupContext<'_>) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        member.has_synced = true;

        let synced = SyncGroupResult {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone().unwrap_or_default(),
            assignment: member.assignment.clone(),
        };
        cx.reply(token, Ok(GroupReply::Synced(synced)));
    }
}
