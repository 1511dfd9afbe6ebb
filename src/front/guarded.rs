//! For tests: a simulated node that enforces ACLs and keeps its audit log in memory. Its clients are `User:ANONYMOUS`.

use std::future::Future;
use std::ops::Deref;
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{ProducerEpoch, ProducerId, TimestampMs};
use corelog_broker::{Isolation, OffsetPart, OffsetQuery, PartitionKey};
use corelog_cluster::{
    Acl, AclOperation, CLUSTER_RESOURCE, Image, PatternType, Permission, PolicyRequest,
    ResourceType, is_internal,
};
use corelog_record::{BatchBuilder, Codec, ProducerState};
use serde_json::Value;

use crate::audit::{Audit, Reader};
use crate::node::{Node, check_door};
use crate::{Access, Options};

/// An operation on a resource.
pub(crate) type Right = (AclOperation, ResourceType, &'static str);

pub(crate) fn topic(operation: AclOperation, name: &'static str) -> Right {
    (operation, ResourceType::Topic, name)
}

pub(crate) fn group(operation: AclOperation, name: &'static str) -> Right {
    (operation, ResourceType::Group, name)
}

pub(crate) fn transaction(operation: AclOperation, name: &'static str) -> Right {
    (operation, ResourceType::TransactionalId, name)
}

pub(crate) fn cluster(operation: AclOperation) -> Right {
    (operation, ResourceType::Cluster, CLUSTER_RESOURCE)
}

pub(crate) struct Guarded {
    node: Node,
    audit: Reader,
}

/// The test starts with ACLs that allow everything.
pub(crate) fn check_guarded<Fut>(test: impl FnOnce(Guarded) -> Fut + 'static)
where
    Fut: Future<Output = ()> + 'static,
{
    let (log, audit) = Audit::queue();
    let options = Options {
        access: Access::enforcing([]).with_audit(log),
        ..Options::default()
    };
    check_door(options, |node| async move {
        let node = Guarded { node, audit };
        node.allow_all_but(&[]).await;
        test(node).await;
    });
}

impl Deref for Guarded {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl Guarded {
    pub(crate) async fn allow_only(&self, allowed: &[Right]) {
        self.replace_acls(allowed, &[]).await;
    }

    pub(crate) async fn allow_all_but(&self, denied: &[Right]) {
        let all = AclOperation::All;
        let (topics, groups) = (topic(all, "*"), group(all, "*"));
        let allowed = [topics, groups, transaction(all, "*"), cluster(all)];
        self.replace_acls(&allowed, denied).await;
    }

    /// What stays allowed is allowed at every moment between.
    async fn replace_acls(&self, allowed: &[Right], denied: &[Right]) {
        let acl = |permission| {
            move |&(operation, resource_type, name): &Right| Acl {
                resource_type,
                pattern_type: PatternType::Literal,
                name: name.into(),
                principal: "User:ANONYMOUS".into(),
                host: "*".into(),
                operation,
                permission,
            }
        };
        let allowed = allowed.iter().map(acl(Permission::Allow));
        let new: Vec<Acl> = allowed
            .chain(denied.iter().map(acl(Permission::Deny)))
            .collect();
        let broker = self.broker(0);
        let mut old: Vec<Acl> = broker.image(|image| image.acls().iter().cloned().collect());
        old.retain(|acl| !new.contains(acl));
        for request in [
            PolicyRequest::CreateAcls(new),
            PolicyRequest::DeleteAcls(old),
        ] {
            let outcomes = broker.change_policy(request, Duration::from_secs(10)).await;
            assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
        }
    }

    /// The lines since the last call.
    pub(crate) fn audit(&self) -> Vec<Value> {
        self.audit.lines()
    }

    /// All that a request could change: the metadata, and where each partition starts and ends. Groups and
    /// transactions are in the internal topics, which are the second text.
    pub(crate) async fn state(&self) -> (String, String) {
        let broker = self.broker(0);
        let (mut own, mut internal) = (broker.image(metadata), String::new());
        let keys: Vec<(bool, PartitionKey)> = broker.image(|image| {
            let topics = image.topics().flat_map(|topic| {
                topic.partitions().iter().map(move |partition| {
                    let (is_internal, topic) = (is_internal(&topic.name), topic.id);
                    let partition = partition.index;
                    (is_internal, PartitionKey { topic, partition })
                })
            });
            topics.collect()
        });
        for query in [OffsetQuery::Earliest, OffsetQuery::Latest] {
            let parts = keys.iter().map(|&(_, key)| OffsetPart {
                key,
                isolation: Isolation::Uncommitted,
                leader_epoch: None,
                query,
            });
            let found = broker.list_offsets(parts.collect()).await;
            for ((is_internal, _), found) in keys.iter().zip(found) {
                let text = if *is_internal {
                    &mut internal
                } else {
                    &mut own
                };
                text.push_str(&format!(" {}", found.unwrap().offset));
            }
        }
        (own, internal)
    }
}

fn metadata(image: &Image) -> String {
    let topics = image.topics().map(|topic| (&topic.name, topic.configs()));
    let (topics, groups): (Vec<_>, Vec<_>) =
        (topics.collect(), image.configured_groups().collect());
    let (acls, users, quotas) = (image.acls(), image.users(), image.quotas());
    let revisions = [acls.revision(), users.revision(), quotas.revision()];
    let brokers = image.describe_brokers();
    format!("{topics:?} {groups:?} {revisions:?} {brokers:?}")
}

/// One record in a transaction of producer 7.
pub(crate) fn transactional_batch() -> BytesMut {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.transactional().producer(ProducerState {
        id: ProducerId(7),
        epoch: ProducerEpoch(0),
        base_sequence: 0,
    });
    let now = TimestampMs(1_700_000_000_000);
    builder.push(now, None, Some(b"v"), &[]).unwrap();
    builder.finish()
}
