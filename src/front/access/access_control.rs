//! A node's authorization settings, and the decisions that follow from them and from the ACLs.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use corelog_base::{CollectTree, Principal, TimestampMs};
use corelog_cluster::{AclDecision, AclOperation, MetadataImage, Requester, ResourceType};
use corelog_metrics::process_wide::REQUESTS_DENIED;

use super::required_acls::AclAction;
use crate::audit::{AuditEvent, AuditLine, AuditLog, AuditVerdict, EnqueueOutcome, audit_text};

/// Authorizes the actions of clients, and holds the audit log. A node has one, which clones share.
/// The default allows everything and has no audit log.
#[derive(Clone, Default, Debug)]
pub struct AccessControl {
    shared: Arc<AccessSettings>,
    /// The audit log that was configured at startup.
    audit: AuditLog,
}

/// The authorization settings that all clones of [`AccessControl`] share.
#[derive(Default, Debug)]
struct AccessSettings {
    /// Whether ACLs are enforced. If not, everything is allowed.
    is_enforced: AtomicBool,
    /// The principals that need no ACL.
    super_users: BTreeSet<Principal>,
    /// The audit log that was opened after startup, by a node that learned only from the metadata
    /// that it must enforce ACLs.
    late_audit: OnceLock<AuditLog>,
}

/// The authenticated identity of a client, against which ACLs are checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientIdentity {
    pub principal: Principal,
    /// The address from which the client has connected.
    pub address: SocketAddr,
    /// Whether the client has authenticated with the key of a node of this cluster.
    pub is_node: bool,
}

/// Whether an action is allowed or refused, and for which reason.
#[derive(Clone, Copy)]
pub(crate) enum AccessDecision<'a> {
    /// Allowed, because this node does not enforce ACLs.
    NotEnforced,
    /// Allowed, because the client has the key of a node of this cluster.
    NodeKey,
    /// Allowed, because the principal is a super user.
    SuperUser,
    /// Allowed or refused by the ACLs.
    Acls(AclDecision<'a>),
    /// Refused by the controller, after this node had allowed the change.
    RefusedByController,
}

impl AccessControl {
    /// Creates an instance that enforces ACLs. Only `super_users` and clients with a node's key
    /// need none.
    pub fn enforcing(super_users: impl IntoIterator<Item = Principal>) -> Self {
        Self {
            shared: Arc::new(AccessSettings {
                is_enforced: AtomicBool::new(true),
                super_users: super_users.into_iter().collect_tree(),
                late_audit: OnceLock::new(),
            }),
            audit: AuditLog::default(),
        }
    }

    /// Sets the audit log to which decisions are written.
    #[must_use]
    pub fn with_audit(self, audit: AuditLog) -> Self {
        Self { audit, ..self }
    }

    /// Returns whether this node enforces ACLs.
    #[inline]
    pub fn is_enforced(&self) -> bool {
        self.shared.is_enforced.load(Ordering::Relaxed)
    }

    /// Turns the enforcement of ACLs on or off, for all clones.
    pub fn set_enforced(&self, is_enforced: bool) {
        self.shared.is_enforced.store(is_enforced, Ordering::Relaxed);
    }

    /// Opens an audit log for all clones. `open` is not called again once it has succeeded.
    ///
    /// # Errors
    /// Returns the error of `open`.
    pub fn open_audit<E>(&self, open: impl FnOnce() -> Result<AuditLog, E>) -> Result<(), E> {
        if self.shared.late_audit.get().is_none() {
            drop(self.shared.late_audit.set(open()?));
        }
        Ok(())
    }

    /// Returns the node's audit log.
    pub fn audit(&self) -> &AuditLog {
        self.shared.late_audit.get().unwrap_or(&self.audit)
    }

    /// Returns whether the client may perform `operation` on the resource. Writes no audit line,
    /// which suits the filtering of lists.
    pub fn allows(
        &self,
        image: &MetadataImage,
        client: &ClientIdentity,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        let action = AclAction { operation, resource_type, name };
        self.authorize(image, client, action).is_allowed()
    }

    /// Returns whether the client of an HTTP request may perform the action. If ACLs are enforced,
    /// each call writes an audit line with `route` as its API.
    pub fn authorize_http(
        &self,
        image: &MetadataImage,
        client: &ClientIdentity,
        action: AclAction<'_>,
        route: &'static str,
        now: TimestampMs,
    ) -> bool {
        let decision = self.authorize(image, client, action);
        if self.is_enforced() {
            self.audit_decision(action, decision, || {
                client.http_audit_line(now, AuditEvent::Access, route)
            });
        }

        decision.is_allowed()
    }

    /// Decides whether the client may perform the action, without writing an audit line. A node
    /// without metadata has no ACLs, so it refuses all clients that need one.
    pub(crate) fn authorize<'i>(
        &self,
        image: &'i MetadataImage,
        client: &ClientIdentity,
        action: AclAction<'_>,
    ) -> AccessDecision<'i> {
        if let Some(exemption) = self.acl_exemption(client) {
            return exemption;
        }

        AccessDecision::Acls(image.acls().authorize(
            client.requester(),
            action.operation,
            action.resource_type,
            action.name,
        ))
    }

    /// Returns the reason why this client needs no ACL, or `None` if the ACLs apply to it.
    pub(crate) fn acl_exemption(&self, client: &ClientIdentity) -> Option<AccessDecision<'static>> {
        if !self.is_enforced() {
            Some(AccessDecision::NotEnforced)
        } else if client.is_node {
            Some(AccessDecision::NodeKey)
        } else if self.shared.super_users.contains(&client.principal) {
            Some(AccessDecision::SuperUser)
        } else {
            None
        }
    }

    /// Writes a decision to the audit log, and counts a refusal in the metrics. `base_line`
    /// supplies the fields that identify the client and its request.
    pub(crate) fn audit_decision(
        &self,
        action: AclAction<'_>,
        decision: AccessDecision<'_>,
        base_line: impl FnOnce() -> AuditLine,
    ) {
        self.try_audit_decision(action, decision, base_line);
    }

    /// Writes a decision to the audit log like [`AccessControl::audit_decision`], and returns the
    /// outcome, so that the caller can retry a dropped line later.
    pub(crate) fn try_audit_decision(
        &self,
        action: AclAction<'_>,
        decision: AccessDecision<'_>,
        base_line: impl FnOnce() -> AuditLine,
    ) -> EnqueueOutcome {
        if !decision.is_allowed() {
            REQUESTS_DENIED.add(action.operation.name(), 1.0);
        }

        self.audit().try_record(|| AuditLine {
            operation: Some(action.operation.name()),
            resource_type: Some(action.resource_type.name()),
            resource: Some(audit_text(action.name)),
            verdict: Some(if decision.is_allowed() {
                AuditVerdict::Allowed
            } else {
                AuditVerdict::Refused
            }),
            rule: decision.rule(),
            ..base_line()
        })
    }
}

impl ClientIdentity {
    /// Returns the principal and the IP address, as the ACL lookup takes them.
    pub(crate) fn requester(&self) -> Requester<'_> {
        Requester { principal: &self.principal, address: self.address.ip() }
    }

    /// Creates an audit line with this client's principal and address.
    pub(crate) fn audit_line(&self, time: TimestampMs, event: AuditEvent) -> AuditLine {
        AuditLine {
            principal: Some(audit_text(self.principal.as_str())),
            address: Some(self.address),
            ..AuditLine::new(time, event)
        }
    }

    /// Creates an audit line for this client's request to an HTTP route.
    pub(crate) fn http_audit_line(
        &self,
        time: TimestampMs,
        event: AuditEvent,
        route: &str,
    ) -> AuditLine {
        AuditLine {
            listener: Some("http".into()),
            api: Some(route.into()),
            ..self.audit_line(time, event)
        }
    }
}

impl AccessDecision<'_> {
    pub(crate) fn is_allowed(self) -> bool {
        match self {
            AccessDecision::NotEnforced | AccessDecision::NodeKey | AccessDecision::SuperUser => {
                true
            }
            AccessDecision::Acls(decision) => decision.is_allowed(),
            AccessDecision::RefusedByController => false,
        }
    }

    /// Returns the `rule` field of the audit line: the ACL or exemption that decided. Returns
    /// `None` if no rule applies.
    fn rule(self) -> Option<String> {
        match self {
            AccessDecision::NotEnforced => None,
            AccessDecision::NodeKey => Some("node key".into()),
            AccessDecision::SuperUser => Some("super user".into()),
            AccessDecision::RefusedByController => Some("controller".into()),
            AccessDecision::Acls(decision) => {
                decision.acl().map(|acl| audit_text(&acl.to_string()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;
    use corelog_cluster::StaticBrokerConfig;

    use super::*;

    #[test]
    fn without_metadata_only_super_users_and_nodes_pass() {
        let image = MetadataImage::new(Arc::new(StaticBrokerConfig::new(NodeId(1))));
        let (audit, reader) = AuditLog::in_memory();
        let access = AccessControl::enforcing([Principal::user("root")]).with_audit(audit);
        let check = |access: &AccessControl, name, is_node| {
            let client = ClientIdentity {
                principal: Principal::user(name),
                address: ([10, 0, 0, 7], 1).into(),
                is_node,
            };
            let read = AclOperation::Read;
            let topic = ResourceType::Topic;
            let action = AclAction::new(read, topic, "t");
            let is_allowed = access.authorize_http(&image, &client, action, "/", TimestampMs(0));
            assert_eq!(is_allowed, access.allows(&image, &client, read, topic, "t"));
            is_allowed
        };

        assert!(check(&access, "root", false) && check(&access, "other", true));
        assert!(!check(&access, "other", false) && !check(&access, "Root", false));
        assert!(check(&AccessControl::default(), "other", false));

        let lines = reader.take_lines();
        let rules: Vec<_> = lines.iter().map(|line| line["rule"].as_str()).collect();
        assert_eq!(rules, [Some("super user"), Some("node key"), None, None]);
    }
}
