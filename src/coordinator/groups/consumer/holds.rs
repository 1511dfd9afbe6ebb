//! Heartbeats whose answers wait for news, so that assignments are pushed.
//!
//! A heartbeat is held only if its member has exactly its assignment, in its epoch. The first change of either is the
//! answer. Holds are not stored: the host answers those of a coordinator that it drops.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::Monotonic;

use super::group::Consumer;
use crate::groups::cx::Cx;
use crate::groups::{Beat, Reply};
use crate::{Error, Token};

/// One per member at most.
#[derive(Default)]
pub(super) struct Holds {
    by_member: BTreeMap<String, (Token, Monotonic)>,
    by_end: BTreeSet<(Monotonic, String)>,
    /// In this step the target has changed, or a partition has become free.
    has_news: bool,
}

impl Holds {
    /// The member has no other hold.
    pub(super) fn add(&mut self, id: String, token: Token, limit: Duration, cx: &Cx<'_>) {
        let settings = cx.settings();
        // A member counts its session from its last heartbeat that was answered. So the next answer must come within
        // that session.
        let interval = settings.consumer_heartbeat;
        let spare = settings.consumer_session.saturating_sub(interval);
        let end = cx.now() + limit.min(interval).min(spare / 2);
        self.by_end.insert((end, id.clone()));
        let before = self.by_member.insert(id, (token, end));
        assert!(before.is_none(), "a heartbeat ends the hold before it");
    }

    pub(super) fn note_news(&mut self) {
        self.has_news = true;
    }

    /// Answers the member's held heartbeat with an error, if there is one.
    pub(super) fn refuse(&mut self, id: &str, error: Error, cx: &mut Cx<'_>) {
        if let Some(token) = self.take(id) {
            cx.reply(token, Err(error));
        }
    }

    fn take(&mut self, id: &str) -> Option<Token> {
        let (id, (token, end)) = self.by_member.remove_entry(id)?;
        self.by_end.remove(&(end, id));
        Some(token)
    }
}

impl Consumer {
    pub(in super::super) fn has_holds(&self) -> bool {
        !self.holds.by_member.is_empty()
    }

    /// Ends each step: answers the held heartbeats that the step concerns, and sets the timer. After a step that has
    /// changed nothing, it stores nothing and looks at no member.
    pub(in super::super) fn finish_step(&mut self, cx: &mut Cx<'_>) {
        if self.has_holds() {
            if self.look(cx) {
                self.bump(cx);
            }
            self.aim(cx);
        }
        if std::mem::take(&mut self.holds.has_news) {
            let held: Vec<String> = self.holds.by_member.keys().cloned().collect();
            for id in held {
                self.push(&id, cx);
            }
        }
        // Until here, only the deadlines of members have asked for the timer.
        self.due = self.due.into_iter().chain(cx.wake).min();
        let end = self.holds.by_end.first().map(|(end, _)| *end);
        if let Some(next) = self.due.into_iter().chain(end).min() {
            cx.wake_at(next);
        }
    }

    /// The member has said nothing new. So it releases nothing here, and its session is not prolonged.
    fn push(&mut self, id: &str, cx: &mut Cx<'_>) {
        let epoch = |group: &Self| group.members.get(id).map(|member| member.standing.epoch);
        let before = epoch(self);
        if self.reconcile(id, None, cx) || epoch(self) != before {
            self.end_hold(id, cx);
        }
    }

    /// Answers the member's held heartbeat, if there is one.
    pub(super) fn end_hold(&mut self, id: &str, cx: &mut Cx<'_>) {
        if let Some(token) = self.holds.take(id) {
            let told = self.members.get(id).map(|member| Beat {
                member: id.to_owned(),
                epoch: member.standing.epoch,
                assignment: Some(member.standing.assigned.listed()),
            });
            cx.reply(token, told.map(Reply::Beat).ok_or(Error::UnknownMember));
        }
    }

    pub(super) fn end_due_holds(&mut self, cx: &mut Cx<'_>) {
        while let Some((end, id)) = self.holds.by_end.first().cloned()
            && end <= cx.now()
        {
            self.end_hold(&id, cx);
        }
    }
}
