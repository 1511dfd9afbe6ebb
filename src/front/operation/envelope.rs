//! Passes a client's change on to the controller, which authorizes it again.

use std::time::Duration;

use corelog_broker::{AdminReply, AdminRequest, Error, Result};
use corelog_cluster::{Action, Caller, Credential, PolicyRequest};

use super::rights::Rights;
use crate::access::{Ground, Want};

impl Rights<'_> {
    /// None if ACLs are not enforced.
    pub fn caller(&self) -> Option<Caller> {
        let viewer = self.session.viewer();
        self.access.is_enforced().then(|| Caller {
            needs_no_acl: self.access.privilege(&viewer).is_some(),
            address: viewer.address.ip(),
            principal: viewer.principal,
            login: self.session.password().login(),
        })
    }

    /// The audit log hears of each part that the controller forbids.
    pub(super) async fn ask_controller(
        &self,
        request: AdminRequest,
        limit: Duration,
    ) -> Result<AdminReply> {
        let actions = self.broker.image(|image| request.actions(image));
        let own_change = self.own_change(&request);
        let reply = self
            .broker
            .admin(request.on_behalf_of(self.caller()), limit)
            .await;
        self.tell_refusals(&actions, &reply);
        if let Some((_, next)) = own_change.filter(|(part, _)| error_of(&reply, *part).is_none()) {
            self.session.password().note_own_change(next);
        }
        reply
    }

    /// The part that changes the client's own user, and a credential that the user has afterwards. A later image won't do:
    /// it may have a password that somebody else has set to lock this client out.
    fn own_change(&self, request: &AdminRequest) -> Option<(usize, Credential)> {
        let AdminRequest::Policy(PolicyRequest::AlterUsers(changes)) = request else {
            return None;
        };
        let principal = self.session.principal();
        let (part, change) = changes
            .iter()
            .enumerate()
            .find(|(_, change)| change.name == principal.name())?;
        self.broker.image(|image| {
            let mut all = change.set.iter().chain(image.users().of(&change.name));
            let next = all.find(|credential| !change.delete.contains(&credential.mechanism()))?;
            Some((part, next.clone()))
        })
    }

    fn tell_refusals(&self, parts: &[Vec<Action>], reply: &Result<AdminReply>) {
        // This node's own verdict on the same resource must not hide the line.
        self.session.grants(|grants| grants.begin_request());
        for (part, actions) in parts.iter().enumerate() {
            let is_forbidden = error_of(reply, part).is_some_and(Error::is_forbidden);
            if let Some(action) = actions.first().filter(|_| is_forbidden) {
                let want = Want {
                    operation: action.operation,
                    resource_type: action.resource_type,
                    name: &action.name,
                };
                drop(self.conclude(want, Ground::Controller));
            }
        }
    }
}

fn error_of(reply: &Result<AdminReply>, part: usize) -> Option<&Error> {
    match reply {
        Ok(AdminReply::Created(outcomes)) => outcomes.get(part)?.as_ref().err(),
        Ok(AdminReply::Done(outcomes)) => outcomes.get(part)?.as_ref().err(),
        other => other.as_ref().err(),
    }
}
