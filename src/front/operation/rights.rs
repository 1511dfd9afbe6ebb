//! Authorization of requests. Every ACL check of both protocols goes through [`Rights`].
//!
//! A handler names a resource, and the API's row in its protocol's table defines the required
//! operation. If ACLs are not enforced, each check costs one branch. A check must not be called
//! while the image is borrowed, unless it takes the image as a parameter.

use std::fmt;
use std::time::Duration;

use corelog_base::{Principal, TopicId};
use corelog_broker::{Broker, Error};
use corelog_cluster::{AclOperation, CLUSTER_RESOURCE, Decision, Image, ResourceType};
use corelog_record::BatchHeader;
use corelog_wire::kafka::ErrorCode;

use super::batch::TopicRef;
use super::fault::Fault;
use crate::access::{Access, Ground, Needs, Want};
use crate::audit::{Event, Line, text};
use crate::connection::Session;

/// How often a waiting read checks whether the ACLs have changed. A client that has lost access
/// must get its error within a second.
pub(super) const WATCH_EVERY/*>ACL_POLL_INTERVAL*/: Duration = Duration::from_millis(900);

/// Describes where a request came from. Its methods are called on demand, mostly for audit lines.
pub(crate) trait Origin/*>RequestOrigin*/ {
    /// Returns the name of the listener that received the request.
    fn listener/*>listener_name*/(&self) -> &str;
    /// Returns the name of the request's API.
    fn api/*>api_name*/(&self) -> String;
    /// Returns the client id of the request or of its connection.
    fn client/*>client_name*/(&self, session: &Session) -> String;
}

/// Checks the ACLs for one request of one client, and writes the decisions to the audit log.
pub struct Rights/*>Authorizer*/<'a> {
    pub broker: &'a Broker,
    /// The node's authorization settings and audit log.
    pub(crate) access: &'a Access,
    /// The client's connection, with its principal and its cache of granted permissions.
    pub(crate) session: &'a Session,
    pub(crate) origin: &'a dyn Origin,
    /// The operation that the request's API requires on each type of resource.
    pub(crate) needs/*>required*/: Needs,
}

/// The error of a failed ACL check. It never contains the resource's name, because the client may
/// know only the id.
#[derive(Clone, Debug)]
pub enum Denied/*>AccessDenied*/ {
    /// The ACLs don't allow this principal this operation on a resource of this type.
    Operation(Principal, AclOperation, ResourceType),
    /// The topic id is unknown, so there is no name to check. The request must not be forwarded,
    /// because another node may know the id.
    UnknownTopicId,
}

/// The result of an ACL check.
pub type Checked/*>AuthorizationResult*/ = Result<(), Denied>;

impl Rights<'_> {
    /// Returns an authorizer for the same client that requires other operations, for example for a
    /// topic that the request creates automatically.
    pub fn needing/*>requiring*/(&self, needs: Needs) -> Self {
        Self { needs, ..*self }
    }

    /// Checks that the client may perform the API's operation on this topic.
    pub fn topic/*>authorize_topic*/(&self, name: &str) -> Checked {
        self.check(ResourceType::Topic, name)
    }

    /// Checks the ACLs of each topic, and stops at the first denial.
    pub fn topics/*>authorize_topics*/<'n>(&self, names: impl IntoIterator<Item = &'n str>) -> Checked {
        if self.access.is_enforced() {
            names.into_iter().try_for_each(|name| self.topic(name))
        } else {
            Ok(())
        }
    }

    /// Checks the ACLs of the topic with this id. An unknown id is denied if ACLs are enforced.
    pub fn topic_id/*>authorize_topic_id*/(&self, id: TopicId) -> Checked {
        if !self.access.is_enforced() {
            return Ok(());
        }
        self.broker.image(|image| {
            let topic = image.topic(id).ok_or(Denied::UnknownTopicId)?;
            self.demand(image, ResourceType::Topic, &topic.name)
        })
    }

    /// Checks the ACLs of a topic that is given by name or by id.
    pub(crate) fn topic_ref/*>authorize_topic_ref*/(&self, topic: TopicRef<'_>) -> Checked {
        match topic {
            TopicRef::Name(name) => self.topic(name),
            TopicRef::Id(id) => self.topic_id(id),
        }
    }

    /// Checks that the client may perform the API's operation on this group.
    pub fn group/*>authorize_group*/(&self, name: &str) -> Checked {
        self.check(ResourceType::Group, name)
    }

    /// Checks that the client may perform the API's operation on this transactional id.
    pub fn transactional_id/*>authorize_transactional_id*/(&self, name: &str) -> Checked {
        self.check(ResourceType::TransactionalId, name)
    }

    /// Checks that the client may perform the API's operation on the cluster.
    pub fn cluster/*>authorize_cluster*/(&self) -> Checked {
        self.check(ResourceType::Cluster, CLUSTER_RESOURCE)
    }

    /// Checks the ACLs of the transactional id if the batch is transactional. Other batches pass.
    ///
    /// A transactional batch without a transactional id is denied. A partition accepts batches by
    /// producer id alone, so such a batch could enter another client's transaction.
    pub(crate) fn batch/*>authorize_transactional_batch*/(&self, transactional_id: Option<&str>, batch: &[u8]) -> Checked {
        let is_transactional = |header: BatchHeader| header.attributes.is_transactional();
        if !self.access.is_enforced() || !BatchHeader::parse(batch).is_ok_and(is_transactional) {
            return Ok(());
        }
        let nameless = Want {
            operation: AclOperation::Write,
            resource_type: ResourceType::TransactionalId,
            name: "",
        };
        match transactional_id {
            Some(transactional_id) => self.transactional_id(transactional_id),
            None => self.conclude(nameless, Ground::Acls(Decision::NoAcl)),
        }
    }

    /// Checks that the client may get an idempotent producer's id. That needs IdempotentWrite on
    /// the cluster, or Write on any topic (KIP-679).
    pub(crate) fn producer_id/*>authorize_idempotent_producer*/(&self) -> Checked {
        if !self.access.is_enforced() {
            return Ok(());
        }
        self.broker.image(|image| {
            let viewer = self.session.viewer();
            let write = AclOperation::Write;
            let acls = image.acls();
            match acls.authorize_any(viewer.requester(), write, ResourceType::Topic) {
                decision if decision.is_allowed() => {
                    let permission = Want::of_cluster(AclOperation::IdempotentWrite);
                    self.conclude(permission, Ground::Acls(decision))
                }
                _ => self.demand(image, ResourceType::Cluster, CLUSTER_RESOURCE),
            }
        })
    }

    /// Whether the ACLs allow a listing to include this resource. The client has not named the
    /// resource, so no audit line is written.
    pub fn sees/*>is_visible*/(&self, image: &Image, resource_type: ResourceType, name: &str) -> bool {
        !self.access.is_enforced()
            || self
                .want(image, resource_type, name)
                .is_none_or(|permission| self.allows(image, permission))
    }

    /// Whether the client has this permission. Writes no audit line.
    pub(crate) fn allows(&self, image: &Image, permission: Want<'_>) -> bool {
        let viewer = self.session.viewer();
        self.access.judge(image, &viewer, permission).allows()
    }

    /// Returns the current revision of the ACLs, or `None` if they are not enforced.
    pub(crate) fn revision/*>acl_revision*/(&self) -> Option<u64> {
        let revision = || self.broker.image(|image| image.acls().revision());
        self.access.is_enforced().then(revision)
    }

    /// Waits until the ACLs have another revision, polling every [`WATCH_EVERY`]. Never returns if
    /// `revision` is `None`.
    pub(crate) async fn changed/*>wait_for_acl_change*/(&self, revision: Option<u64>) {
        if revision.is_none() {
            return std::future::pending().await;
        }
        while self.revision() == revision {
            self.broker.runtime().sleep(WATCH_EVERY).await;
        }
    }

    /// Builds an audit line with the client's identity, the listener and the API.
    pub(super) fn line/*>audit_line*/(&self, event: Event) -> Line {
        let now = self.broker.runtime().wall();
        Line {
            listener: Some(text(self.origin.listener())),
            client_id: Some(text(&self.origin.client(self.session))),
            api: Some(self.origin.api()),
            ..self.session.viewer().line(now, event)
        }
    }

    /// Checks a resource against the current ACLs, if they are enforced.
    fn check/*>authorize*/(&self, resource_type: ResourceType, name: &str) -> Checked {
        if !self.access.is_enforced() {
            return Ok(());
        }
        self.broker
            .image(|image| self.demand(image, resource_type, name))
    }

    /// Returns the permission that the API requires for a resource, or `None` if it requires none.
    ///
    /// Some APIs accept a permission on the cluster instead. That one is returned if the client has
    /// it and lacks the permission on the resource.
    fn want/*>required_permission*/<'n>(&self, image: &Image, kind: ResourceType, name: &'n str) -> Option<Want<'n>> {
        let on_resource = self.needs.on(kind, name)?;
        let on_cluster = self.needs.instead.map(Want::of_cluster);
        let on_cluster = on_cluster.filter(|permission| !self.allows(image, on_resource) && self.allows(image, *permission));
        Some(on_cluster.unwrap_or(on_resource))
    }

    /// Checks a resource against the ACLs in `image`, and audits the decision. The connection
    /// caches granted permissions until the ACLs change.
    fn demand/*>authorize_in_image*/(&self, image: &Image, resource_type: ResourceType, name: &str) -> Checked {
        let Some(permission) = self.want(image, resource_type, name) else {
            return Ok(());
        };
        let revision = image.acls().revision();
        if self.session.grants(|grants| grants.has(revision, permission)) {
            return Ok(());
        }
        self.conclude(permission, self.access.judge(image, &self.session.viewer(), permission))?;
        // Permissions for changes are not cached, because each use gets an audit line.
        if !permission.is_change() {
            self.session.grants(|grants| grants.add(revision, permission));
        }
        Ok(())
    }

    /// Passes an authorization decision to the audit log, and returns an error if it is a denial.
    /// An immediate repeat within one request is not logged again.
    pub(super) fn conclude/*>audit_and_enforce*/(&self, permission: Want<'_>, basis: Ground<'_>) -> Checked {
        if self.session.grants(|grants| grants.is_news(permission)) {
            let audit_outcome = self
                .access
                .try_tell(permission, basis, || self.line(Event::Access));
            self.session.grants(|grants| grants.note_line(audit_outcome));
        }
        let Want {
            operation,
            resource_type,
            ..
        } = permission;
        let denied = || Denied::Operation(self.session.principal(), operation, resource_type);
        basis.allows().then_some(()).ok_or_else(denied)
    }
}

impl Denied {
    /// Returns Kafka's error code for this denial.
    pub fn code(&self) -> ErrorCode {
        match self {
            Denied::Operation(_, _, resource_type) => match resource_type {
                ResourceType::Topic => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                ResourceType::Group => ErrorCode::GROUP_AUTHORIZATION_FAILED,
                ResourceType::Cluster => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
                ResourceType::TransactionalId => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                ResourceType::DelegationToken | ResourceType::User => {
                    ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED
                }
            },
            Denied::UnknownTopicId => ErrorCode::UNKNOWN_TOPIC_ID,
        }
    }

    /// Converts the denial of a topic to the broker's error type.
    pub(crate) fn of_topic/*>into_topic_error*/(self) -> Error {
        match self {
            Denied::Operation(..) => Error::TopicForbidden,
            Denied::UnknownTopicId => Error::UnknownTopicId,
        }
    }
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Denied::Operation(principal, operation, resource_type) = self else {
            return Error::UnknownTopicId.fmt(f);
        };
        let resource = match resource_type {
            ResourceType::Topic => "topic",
            ResourceType::Group => "group",
            ResourceType::Cluster => "cluster",
            ResourceType::TransactionalId => "transactional id",
            ResourceType::DelegationToken => "delegation token",
            ResourceType::User => "user",
        };
        let operation = operation.name();
        write!(
            f,
            "the ACLs don't allow {principal} {operation} on the {resource}"
        )
    }
}

impl From<Denied> for ErrorCode {
    fn from(denied: Denied) -> Self {
        denied.code()
    }
}

impl From<Denied> for Fault {
    fn from(denied: Denied) -> Self {
        Self::new(denied.code(), denied.to_string())
    }
}
