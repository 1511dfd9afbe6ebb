//! What a node's settings say about authorization, and the verdict that follows from them and the ACLs.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use corelog_base::{CollectTree, Principal, TimestampMs};
use corelog_cluster::{AclOperation, Decision, Image, Requester, ResourceType};
use corelog_metrics::tallies::REQUESTS_DENIED;

use super::needs::Want;
use crate::audit::{Audit, Event, Fate, Line, Verdict, text};

/// One per node. The default enforces nothing and has no audit log.
#[derive(Clone, Default, Debug)]
pub struct Access {
    shared: Arc<Shared>,
    audit: Audit,
}

#[derive(Default, Debug)]
struct Shared {
    is_enforced: AtomicBool,
    super_users: BTreeSet<Principal>,
    /// Of a node that has learnt only from the metadata that it enforces ACLs.
    late_audit: OnceLock<Audit>,
}

/// A client, as it has authenticated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Viewer {
    pub principal: Principal,
    pub address: SocketAddr,
    /// It has shown the key of a node of this cluster.
    pub is_node: bool,
}

/// Why something is allowed or refused.
#[derive(Clone, Copy)]
pub(crate) enum Ground<'a> {
    NotEnforced,
    NodeKey,
    SuperUser,
    Acls(Decision<'a>),
    /// This node has allowed a change, and the controller has refused it.
    Controller,
}

impl Access {
    /// Nothing is allowed without an ACL, except to these principals and to a node's own key.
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

    #[must_use]
    pub fn with_audit(self, audit: Audit) -> Self {
        Self { audit, ..self }
    }

    #[inline]
    pub fn is_enforced(&self) -> bool {
        self.shared.is_enforced.load(Ordering::Relaxed)
    }

    /// For all clones.
    pub fn set_enforced(&self, is_enforced: bool) {
        self.shared
            .is_enforced
            .store(is_enforced, Ordering::Relaxed);
    }

    /// Gives all clones an audit log. `open` is not called again once it has succeeded.
    ///
    /// # Errors
    /// Those of `open`.
    pub fn open_audit<E>(&self, open: impl FnOnce() -> Result<Audit, E>) -> Result<(), E> {
        if self.shared.late_audit.get().is_none() {
            drop(self.shared.late_audit.set(open()?));
        }
        Ok(())
    }

    pub fn audit(&self) -> &Audit {
        self.shared.late_audit.get().unwrap_or(&self.audit)
    }

    /// Writes nothing to the audit log, so it is for filtering lists.
    pub fn allows(
        &self,
        image: &Image,
        viewer: &Viewer,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        let want = Want {
            operation,
            resource_type,
            name,
        };
        self.judge(image, viewer, want).allows()
    }

    /// As [`Access::allows`], for a request over HTTP. Each call is a line of the audit log, with `route` as its API.
    pub fn demand(
        &self,
        image: &Image,
        viewer: &Viewer,
        (operation, resource_type, name): (AclOperation, ResourceType, &str),
        route: &'static str,
        now: TimestampMs,
    ) -> bool {
        let want = Want {
            operation,
            resource_type,
            name,
        };
        let ground = self.judge(image, viewer, want);
        if self.is_enforced() {
            self.tell(want, ground, || Line {
                listener: Some("http".into()),
                api: Some(route.into()),
                ..viewer.line(now, Event::Access)
            });
        }
        ground.allows()
    }

    /// A node without metadata has no ACLs, so it refuses all but super users.
    pub(crate) fn judge<'i>(
        &self,
        image: &'i Image,
        viewer: &Viewer,
        want: Want<'_>,
    ) -> Ground<'i> {
        self.privilege(viewer).unwrap_or_else(|| {
            let acls = image.acls();
            let who = viewer.requester();
            Ground::Acls(acls.authorize(who, want.operation, want.resource_type, want.name))
        })
    }

    /// Why no ACL matters for this client; None if they do.
    pub(crate) fn privilege(&self, viewer: &Viewer) -> Option<Ground<'static>> {
        match self.is_enforced() {
            false => Some(Ground::NotEnforced),
            true if viewer.is_node => Some(Ground::NodeKey),
            true => self
                .shared
                .super_users
                .contains(&viewer.principal)
                .then_some(Ground::SuperUser),
        }
    }

    /// Writes a verdict to the audit log, and counts a refusal. `asked` says who asked, and where.
    pub(crate) fn tell(&self, want: Want<'_>, ground: Ground<'_>, asked: impl FnOnce() -> Line) {
        self.try_tell(want, ground, asked);
    }

    /// As [`Access::tell`], for a caller that tries again later.
    pub(crate) fn try_tell(
        &self,
        want: Want<'_>,
        ground: Ground<'_>,
        asked: impl FnOnce() -> Line,
    ) -> Fate {
        if !ground.allows() {
            REQUESTS_DENIED.add(want.operation.name(), 1.0);
        }
        self.audit().offer(|| Line {
            operation: Some(want.operation.name()),
            resource_type: Some(want.resource_type.name()),
            resource: Some(text(want.name)),
            verdict: Some(if ground.allows() {
                Verdict::Allowed
            } else {
                Verdict::Refused
            }),
            rule: ground.rule(),
            ..asked()
        })
    }
}

impl Viewer {
    pub(crate) fn requester(&self) -> Requester<'_> {
        Requester {
            principal: &self.principal,
            address: self.address.ip(),
        }
    }

    pub(crate) fn line(&self, time: TimestampMs, event: Event) -> Line {
        Line {
            principal: Some(text(self.principal.as_str())),
            address: Some(self.address),
            ..Line::new(time, event)
        }
    }
}

impl Ground<'_> {
    pub(crate) fn allows(self) -> bool {
        match self {
            Ground::NotEnforced | Ground::NodeKey | Ground::SuperUser => true,
            Ground::Acls(decision) => decision.is_allowed(),
            Ground::Controller => false,
        }
    }

    /// None if no rule applies.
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
            let viewer = Viewer {
                principal: Principal::user(name),
                address: ([10, 0, 0, 7], 1).into(),
                is_node,
            };
            let read = AclOperation::Read;
            let topic = ResourceType::Topic;
            let told = access.demand(&image, &viewer, (read, topic, "t"), "/", TimestampMs(0));
            assert_eq!(told, access.allows(&image, &viewer, read, topic, "t"));
            told
        };
        assert!(check(&access, "root", false) && check(&access, "other", true));
        assert!(!check(&access, "other", false) && !check(&access, "Root", false));
        assert!(check(&Access::default(), "other", false));
        let lines = reader.lines();
        let rules: Vec<_> = lines.iter().map(|line| line["rule"].as_str()).collect();
        assert_eq!(rules, [Some("super user"), Some("node key"), None, None]);
    }
}
