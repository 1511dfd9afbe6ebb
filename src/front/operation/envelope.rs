//! Forwards a client's metadata change to the controller, which authorizes it again.

use std::time::Duration;

use corelog_broker::{AdminReply, AdminRequest, Error, Result};
use corelog_cluster::{Action, Caller, Credential, PolicyRequest};

use super::rights::Rights;
use crate::access::{Ground, Want};

impl Rights<'_> {
    /// Returns the client's identity for the controller's ACL check, or `None` if ACLs are not
    /// enforced.
    pub fn caller(&self) -> Option<Caller> {
        let viewer = self.session.viewer();
        self.access.is_enforced().then(|| Caller {
            needs_no_acl: self.access.privilege(&viewer).is_some(),
            address: viewer.address.ip(),
            principal: viewer.principal,
            login: self.session.password().login(),
        })
    }

    /// Sends a request to the controller on behalf of the client. Each part that the controller
    /// denies is written to the audit log.
    pub(super) async fn ask_controller/*>forward_to_controller*/(
        &self,
        request: AdminRequest,
        timeout: Duration,
    ) -> Result<AdminReply> {
        let actions = self.broker.image(|image| request.actions(image));
        let own_change = self.own_change(&request);
        let reply = self
            .broker
            .admin(request.on_behalf_of(self.caller()), timeout)
            .await;
        self.tell_refusals(&actions, &reply);
        if let Some((_, credential)) = own_change.filter(|(part_index, _)| error_of(&reply, *part_index).is_none()) {
            self.session.password().note_own_change(credential);
        }
        reply
    }

    /// Finds the part of a request that changes the client's own user. Returns its index, and a
    /// credential that the user has afterwards.
    ///
    /// The credential can't be taken from a later image, which may have a password that somebody
    /// else has set to lock this client out.
    fn own_change/*>find_own_credential_change*/(&self, request: &AdminRequest) -> Option<(usize, Credential)> {
        let AdminRequest::Policy(PolicyRequest::AlterUsers(changes)) = request else {
            return None;
        };
        let principal = self.session.principal();
        let (part_index, change) = changes
            .iter()
            .enumerate()
            .find(|(_, change)| change.name == principal.name())?;
        self.broker.image(|image| {
            let mut credentials = change.set.iter().chain(image.users().of(&change.name));
            let remaining = credentials.find(|credential| !change.delete.contains(&credential.mechanism()))?;
            Some((part_index, remaining.clone()))
        })
    }

    /// Writes an audit line for each part of a request that the controller has denied.
    fn tell_refusals/*>audit_controller_denials*/(&self, parts: &[Vec<Action>], reply: &Result<AdminReply>) {
        // Reset the suppression of repeated lines. Otherwise this node's own decision on the same
        // resource would hide the denial.
        self.session.grants(|grants| grants.begin_request());
        for (part_index, actions) in parts.iter().enumerate() {
            let is_forbidden = error_of(reply, part_index).is_some_and(Error::is_forbidden);
            if let Some(action) = actions.first().filter(|_| is_forbidden) {
                let permission = Want {
                    operation: action.operation,
                    resource_type: action.resource_type,
                    name: &action.name,
                };
                drop(self.conclude(permission, Ground::Controller));
            }
        }
    }
}

/// Returns the error of one part of an admin request, or the error of the whole request.
fn error_of/*>part_error*/(reply: &Result<AdminReply>, part_index: usize) -> Option<&Error> {
    match reply {
        Ok(AdminReply::Created(outcomes)) => outcomes.get(part_index)?.as_ref().err(),
        Ok(AdminReply::Done(outcomes)) => outcomes.get(part_index)?.as_ref().err(),
        other => other.as_ref().err(),
    }
}
