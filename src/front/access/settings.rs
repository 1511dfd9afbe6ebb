//! A node's authorization settings, and the decisions that follow from them and from the ACLs.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use corelog_base::{CollectTree, Principal, TimestampMs};
use corelog_cluster::{AclOperation, Decision, Image, Requester, ResourceType};
use corelog_metrics::tallies::REQUESTS_DENIED;

use super::needs::Want;
use crate::audit::{Audit, Event, Fate, Line, Verdict, text};

/// Authorizes the actions of clients, and holds the audit log. A node has one, which clones share.
/// The default allows everything and has no audit log.
#[derive(Clone, Default, Debug)]
pub struct Access/*>AccessControl*/ {
    shared: Arc<Shared>,
    /// The audit log that was configured at startup.
    audit: Audit,
}

/// The authorization settings that all clones of [`Access`] share.
#[derive(Default, Debug)]
struct Shared/*>AccessSettings*/ {
    /// Whether ACLs are enforced. If not, everything is allowed.
    is_enforced: AtomicBool,
    /// The principals that need no ACL.
    super_users: BTreeSet<Principal>,
    /// The audit log that was opened after startup, by a node that learned only from the metadata
    /// that it must enforce ACLs.
    late_audit: OnceLock<Audit>,
}

/// The authenticated identity of a client, against which ACLs are checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Viewer/*>ClientIdentity*/ {
    pub principal: Principal,
    /// The address from which the client has connected.
    pub address: SocketAddr,
    /// Whether the client has authenticated with the key of a node of this cluster.
    pub is_node: bool,
}

/// Whether an action is allowed or refused, and for which reason.
#[derive(Clone, Copy)]
pub(crate) enum Ground/*>AccessDecision*/<'a> {
    /// Allowed, because this node does not enforce ACLs.
    NotEnforced,
    /// Allowed, because the client has the key of a node of this cluster.
    NodeKey,
    /// Allowed, because the principal is a super user.
    SuperUser,
    /// Allowed or refused by the ACLs.
    Acls(Decision<'a>),
    /// Refused by the controller, after this node had allowed the change.
    Controller/*>RefusedByController*/,
}

impl Access {
    /// Creates an instance that enforces ACLs. Only `super_users` and clients with a node's key
    /// need none.
    pub fn enforcing(super_users: impl IntoIterator<Item = Principal>) -> Self {
        Self {
            shared: Arc::new(Shared {
                is_enforced: AtomicBool::new(true),
                super_users: super_users.into_iter().collect_tree(),
                late_audit: OnceLock::new(),
            }),
            audit: Audit::default(),
        }
    }

    /// Sets the audit log to which decisions are written.
    #[must_use]
    pub fn with_audit(self, audit: Audit) -> Self {
        Self { audit, ..self }
    }

    /// Returns whether this node enforces ACLs.
    #[inline]
    pub fn is_enforced(&self) -> bool {
        self.shared.is_enforced.load(Ordering::Relaxed)
    }

    /// Turns the enforcement of ACLs on or off, for all clones.
    pub fn set_enforced(&self, is_enforced: bool) {
        self.shared
            .is_enforced
            .store(is_enforced, Ordering::Relaxed);
    }

    /// Opens an audit log for all clones. `open` is not called again once it has succeeded.
    ///
    /// # Errors
    /// Returns the error of `open`.
    pub fn open_audit<E>(&self, open: impl FnOnce() -> Result<Audit, E>) -> Result<(), E> {
        if self.shared.late_audit.get().is_none() {
            drop(self.shared.late_audit.set(open()?));
        }
        Ok(())
    }

    /// Returns the node's audit log.
    pub fn audit(&self) -> &Audit {
        self.shared.late_audit.get().unwrap_or(&self.audit)
    }

    /// Returns whether the client may perform `operation` on the resource. Writes no audit line,
    /// which suits the filtering of lists.
    pub fn allows(
        &self,
        image: &Image,
        client: &Viewer,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        let action = Want {
            operation,
            resource_type,
            name,
        };
        self.judge(image, client, action).allows()
    }

    /// Returns whether the client of an HTTP request may perform the action. If ACLs are enforced,
    /// each call writes an audit line with `route` as its API.
    pub fn demand/*>authorize_http*/(
        &self,
        image: &Image,
        client: &Viewer,
                action: Want<'_>,
        route: &'static str,
        now: TimestampMs,
    ) -> bool {
        let decision = self.judge(image, client, action);
        if self.is_enforced() {
            self.tell(action, decision, || Line {
                listener: Some("http".into()),
                api: Some(route.into()),
                ..client.line(now, Event::Access)
            });
        }
        decision.allows()
    }

    /// Decides whether the client may perform the action, without writing an audit line. A node
    /// without metadata has no ACLs, so it refuses all clients that need one.
    pub(crate) fn judge/*>authorize*/<'i>(
        &self,
        image: &'i Image,
        client: &Viewer,
        action: Want<'_>,
    ) -> Ground<'i> {
        self.privilege(client).unwrap_or_else(|| {
            let acls = image.acls();
            let requester = client.requester();
            Ground::Acls(acls.authorize(requester, action.operation, action.resource_type, action.name))
        })
    }

    /// Returns the reason why this client needs no ACL, or `None` if the ACLs apply to it.
    pub(crate) fn privilege/*>acl_exemption*/(&self, client: &Viewer) -> Option<Ground<'static>> {
                if !self.is_enforced() {
                    Some(Ground::NotEnforced)
                } else if client.is_node {
                    Some(Ground::NodeKey)
                } else {
                    let is_super_user = self.shared.super_users.contains(&client.principal);
                    is_super_user.then_some(Ground::SuperUser)
                }
    }

    /// Writes a decision to the audit log, and counts a refusal in the metrics. `base_line`
    /// supplies the fields that identify the client and its request.
    pub(crate) fn tell/*>audit_decision*/(&self, action: Want<'_>, decision: Ground<'_>, base_line: impl FnOnce() -> Line) {
        self.try_tell(action, decision, base_line);
    }

    /// Writes a decision to the audit log like [`Access::tell`], and returns the outcome, so that
    /// the caller can retry a dropped line later.
    pub(crate) fn try_tell/*>try_audit_decision*/(
        &self,
        action: Want<'_>,
        decision: Ground<'_>,
        base_line: impl FnOnce() -> Line,
    ) -> Fate {
        if !decision.allows() {
            REQUESTS_DENIED.add(action.operation.name(), 1.0);
        }
        self.audit().offer(|| Line {
            operation: Some(action.operation.name()),
            resource_type: Some(action.resource_type.name()),
            resource: Some(text(action.name)),
            verdict: Some(if decision.allows() {
                Verdict::Allowed
            } else {
                Verdict::Refused
            }),
            rule: decision.rule(),
            ..base_line()
        })
    }
}

impl Viewer {
    /// Returns the principal and the IP address, as the ACL lookup takes them.
    pub(crate) fn requester(&self) -> Requester<'_> {
        Requester {
            principal: &self.principal,
            address: self.address.ip(),
        }
    }

    /// Creates an audit line with this client's principal and address.
    pub(crate) fn line/*>audit_line*/(&self, time: TimestampMs, event: Event) -> Line {
        Line {
            principal: Some(text(self.principal.as_str())),
            address: Some(self.address),
            ..Line::new(time, event)
        }
    }
}

impl Ground<'_> {
    pub(crate) fn allows/*>is_allowed*/(self) -> bool {
        match self {
            Ground::NotEnforced | Ground::NodeKey | Ground::SuperUser => true,
            Ground::Acls(decision) => decision.is_allowed(),
            Ground::Controller => false,
        }
    }

    /// Returns the `rule` field of the audit line: the ACL or exemption that decided. Returns
    /// `None` if no rule applies.
    fn rule(self) -> Option<String> {
        match self {
            Ground::NotEnforced => None,
            Ground::NodeKey => Some("node key".into()),
            Ground::SuperUser => Some("super user".into()),
            Ground::Controller => Some("controller".into()),
            Ground::Acls(decision) => decision.acl().map(|acl| text(&acl.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;
    use corelog_cluster::Local;

    use super::*;

    #[test]
    fn without_metadata_only_super_users_and_nodes_pass() {
        let image = Image::new(Arc::new(Local::new(NodeId(1))));
        let (audit, reader) = Audit::queue();
        let access = Access::enforcing([Principal::user("root")]).with_audit(audit);
        let check = |access: &Access, name, is_node| {
            let client = Viewer {
                principal: Principal::user(name),
                address: ([10, 0, 0, 7], 1).into(),
                is_node,
            };
            let read = AclOperation::Read;
            let topic = ResourceType::Topic;
                        let action = Want::new(read, topic, "t");
                        let is_allowed = access.demand(&image, &client, action, "/", TimestampMs(0));
            assert_eq!(is_allowed, access.allows(&image, &client, read, topic, "t"));
            is_allowed
        };
        assert!(check(&access, "root", false) && check(&access, "other", true));
        assert!(!check(&access, "other", false) && !check(&access, "Root", false));
        assert!(check(&Access::default(), "other", false));
        let lines = reader.lines();
        let rules: Vec<_> = lines.iter().map(|line| line["rule"].as_str()).collect();
        assert_eq!(rules, [Some("super user"), Some("node key"), None, None]);
    }
}
