//! What the client of one request may do. Every check of both protocols passes here.
//!
//! A handler names a resource, and the API's row in its protocol's table says which operation that needs. Without an
//! authorizer each check is one branch. No check may be called while the image is borrowed, unless it takes the image.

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

/// How often a read that waits looks whether the ACLs have changed. Its client is to have the
/// refusal within a second.
pub(super) const WATCH_EVERY: Duration = Duration::from_millis(900);

/// Where a request came in. It is asked only when a line is written.
pub(crate) trait Origin {
    fn listener(&self) -> &str;
    fn api(&self) -> String;
    /// The client id, of the request or of its connection.
    fn client(&self, session: &Session) -> String;
}

pub struct Rights<'a> {
    pub broker: &'a Broker,
    pub(crate) access: &'a Access,
    pub(crate) session: &'a Session,
    pub(crate) origin: &'a dyn Origin,
    pub(crate) needs: Needs,
}

/// Why a request may not go on with a resource. It never names the resource, which may have been asked for by id.
#[derive(Clone, Debug)]
pub enum Denied {
    Operation(Principal, AclOperation, ResourceType),
    /// Without the topic's name nothing can be allowed. Another node may know the id, so it must not be passed on.
    UnknownTopicId,
}

pub type Checked = Result<(), Denied>;

impl Rights<'_> {
    /// The same client, for something that the request causes on the way.
    pub fn needing(&self, needs: Needs) -> Self {
        Self { needs, ..*self }
    }

    pub fn topic(&self, name: &str) -> Checked {
        self.check(ResourceType::Topic, name)
    }

    pub fn topics<'n>(&self, names: impl IntoIterator<Item = &'n str>) -> Checked {
        if self.access.is_enforced() {
            names.into_iter().try_for_each(|name| self.topic(name))
        } else {
            Ok(())
        }
    }

    pub fn topic_id(&self, id: TopicId) -> Checked {
        if !self.access.is_enforced() {
            return Ok(());
        }
        self.broker.image(|image| {
            let topic = image.topic(id).ok_or(Denied::UnknownTopicId)?;
            self.demand(image, ResourceType::Topic, &topic.name)
        })
    }

    pub(crate) fn topic_ref(&self, topic: TopicRef<'_>) -> Checked {
        match topic {
            TopicRef::Name(name) => self.topic(name),
            TopicRef::Id(id) => self.topic_id(id),
        }
    }

    pub fn group(&self, name: &str) -> Checked {
        self.check(ResourceType::Group, name)
    }

    pub fn transactional_id(&self, name: &str) -> Checked {
        self.check(ResourceType::TransactionalId, name)
    }

    pub fn cluster(&self) -> Checked {
        self.check(ResourceType::Cluster, CLUSTER_RESOURCE)
    }

    /// For a batch that may be in a transaction. A partition takes such a batch by its producer id alone, so one without
    /// a transactional id could enter another client's transaction.
    pub(crate) fn batch(&self, id: Option<&str>, batch: &[u8]) -> Checked {
        let is_transactional = |header: BatchHeader| header.attributes.is_transactional();
        if !self.access.is_enforced() || !BatchHeader::parse(batch).is_ok_and(is_transactional) {
            return Ok(());
        }
        let nameless = Want {
            operation: AclOperation::Write,
            resource_type: ResourceType::TransactionalId,
            name: "",
        };
        match id {
            Some(id) => self.transactional_id(id),
            None => self.conclude(nameless, Ground::Acls(Decision::NoAcl)),
        }
    }

    /// For an idempotent producer's id. Write on any topic is enough, too (KIP-679).
    pub(crate) fn producer_id(&self) -> Checked {
        if !self.access.is_enforced() {
            return Ok(());
        }
        self.broker.image(|image| {
            let viewer = self.session.viewer();
            let write = AclOperation::Write;
            let acls = image.acls();
            match acls.authorize_any(viewer.requester(), write, ResourceType::Topic) {
                any if any.is_allowed() => {
                    let want = Want::of_cluster(AclOperation::IdempotentWrite);
                    self.conclude(want, Ground::Acls(any))
                }
                _ => self.demand(image, ResourceType::Cluster, CLUSTER_RESOURCE),
            }
        })
    }

    /// Whether a list may have this resource. The client has not named it, so the audit log hears nothing.
    pub fn sees(&self, image: &Image, resource_type: ResourceType, name: &str) -> bool {
        !self.access.is_enforced()
            || self
                .want(image, resource_type, name)
                .is_none_or(|want| self.allows(image, want))
    }

    /// Without a line in the audit log.
    pub(crate) fn allows(&self, image: &Image, want: Want<'_>) -> bool {
        let viewer = self.session.viewer();
        self.access.judge(image, &viewer, want).allows()
    }

    /// Of the ACLs; None if they are not enforced.
    pub(crate) fn revision(&self) -> Option<u64> {
        let revision = || self.broker.image(|image| image.acls().revision());
        self.access.is_enforced().then(revision)
    }

    /// Returns within [`WATCH_EVERY`] once the ACLs have another revision. Without an authorizer it never does.
    pub(crate) async fn changed(&self, revision: Option<u64>) {
        if revision.is_none() {
            return std::future::pending().await;
        }
        while self.revision() == revision {
            self.broker.runtime().sleep(WATCH_EVERY).await;
        }
    }

    /// A line of the audit log that says who asks, and where.
    pub(super) fn line(&self, event: Event) -> Line {
        let now = self.broker.runtime().wall();
        Line {
            listener: Some(text(self.origin.listener())),
            client_id: Some(text(&self.origin.client(self.session))),
            api: Some(self.origin.api()),
            ..self.session.viewer().line(now, event)
        }
    }

    fn check(&self, resource_type: ResourceType, name: &str) -> Checked {
        if !self.access.is_enforced() {
            return Ok(());
        }
        self.broker
            .image(|image| self.demand(image, resource_type, name))
    }

    /// What has to be allowed for the API to go on with a resource.
    fn want<'n>(&self, image: &Image, kind: ResourceType, name: &'n str) -> Option<Want<'n>> {
        let own = self.needs.on(kind, name)?;
        let instead = self.needs.instead.map(Want::of_cluster);
        let instead = instead.filter(|want| !self.allows(image, own) && self.allows(image, *want));
        Some(instead.unwrap_or(own))
    }

    fn demand(&self, image: &Image, resource_type: ResourceType, name: &str) -> Checked {
        let Some(want) = self.want(image, resource_type, name) else {
            return Ok(());
        };
        let revision = image.acls().revision();
        if self.session.grants(|grants| grants.has(revision, want)) {
            return Ok(());
        }
        self.conclude(want, self.access.judge(image, &self.session.viewer(), want))?;
        if !want.is_change() {
            self.session.grants(|grants| grants.add(revision, want));
        }
        Ok(())
    }

    pub(super) fn conclude(&self, want: Want<'_>, ground: Ground<'_>) -> Checked {
        if self.session.grants(|grants| grants.is_news(want)) {
            let fate = self
                .access
                .try_tell(want, ground, || self.line(Event::Access));
            self.session.grants(|grants| grants.note_line(fate));
        }
        let Want {
            operation,
            resource_type,
            ..
        } = want;
        let denied = || Denied::Operation(self.session.principal(), operation, resource_type);
        ground.allows().then_some(()).ok_or_else(denied)
    }
}

impl Denied {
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

    /// For a check of a topic, where the broker's errors are expected.
    pub(crate) fn of_topic(self) -> Error {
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
