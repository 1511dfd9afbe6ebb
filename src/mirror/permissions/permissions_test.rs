//! Tests which differences the permission rules derive from listings of ACLs.

use corelog_base::{MirrorRole, MirrorTarget, TopicId};
use corelog_client::{Acl, AclOperation, AclPattern, AclPermission, AclResource, MirroredTopic};

use super::comparison::evaluate;
use super::snapshot::{AclListing, ClusterPermissions, PermissionSnapshot};
use super::*;
use crate::Severity::{self, Blocking, Fatal, Warning};
use crate::TopicNote;
use crate::difference::{SwitchDirection, SwitchFlags};
use crate::topic_record::TopicRecord;

const MIRROR: &str = "allow mirror read,write,alter,alter-configs topic *; allow mirror read group *; \
    allow mirror alter cluster kafka-cluster; allow mirror write transactional-id *";
const APP: &str = "allow app read,write topic ord*; allow app read group g; \
    allow app write transactional-id tx*";

/// Parses ACLs such as `allow app read,write topic ord*; deny * read group g`.
pub(crate) fn parse_acls(text: &str) -> Vec<Acl> {
    fn named<T: Copy>(values: &[T], name: fn(T) -> &'static str, word: &str) -> T {
        *values.iter().find(|value| name(**value) == word).unwrap()
    }

    let mut parsed = Vec::new();
    for line in text.split(';').filter(|line| !line.is_empty()) {
        let words = Vec::from_iter(line.split_whitespace());
        let prefix = words[4].strip_suffix('*').filter(|prefix| !prefix.is_empty());
        parsed.extend(words[2].split(',').map(|operation| Acl {
            permission: named(AclPermission::ALL, AclPermission::name, words[0]),
            principal: format!("User:{}", words[1]),
            operation: named(AclOperation::ALL, AclOperation::name, operation),
            resource: named(AclResource::ALL, AclResource::name, words[3]),
            name: prefix.unwrap_or(words[4]).to_owned(),
            pattern: prefix.map_or(AclPattern::Literal, |_| AclPattern::Prefixed),
            host: "*".to_owned(),
        }));
    }

    parsed
}

fn record(role: MirrorRole, fence: &[&str]) -> TopicRecord {
    let note = TopicNote {
        fence: fence.iter().map(|user| format!("User:{user}")).collect(),
        has_fence: !fence.is_empty(),
        ..TopicNote::default()
    };
    let target = MirrorTarget {
        revision: 1,
        role,
        generation: 1,
        source: TopicId::ZERO,
        reverse: false,
        note: note.encode(),
    };
    let topic =
        MirroredTopic { name: "orders".to_owned(), id: TopicId::ZERO, partition_count: 1, target };

    TopicRecord { topic, note }
}

/// Returns a cluster at which the login is `User:mirror`. It allows everyone where no ACL is found.
fn cluster(side: &'static str, lists: &[&str]) -> ClusterPermissions {
    let index = AclIndex::new(parse_acls(&lists.join(";")));
    let client = fence_acl("orders", "User:mirror");
    let resources =
        [(AclResource::Topic, "orders"), (AclResource::Cluster, Acl::CLUSTER_RESOURCE_NAME)];

    let operations = resources.map(|(resource, name)| {
        let acls = index.for_resource(resource, name);
        let mut allowed = AclOperation::ALL.to_vec();
        allowed.retain(|operation| acls.is_empty() || acls.allows(&client, *operation));
        ((resource, name.to_owned()), allowed)
    });

    ClusterPermissions {
        side,
        is_corelog: side == "destination",
        principal: Some(client.principal),
        login: LoginPermissions { operations: operations.into() },
        acls: AclListing::Listed(index),
    }
}

/// Returns the snapshot for `promote --reverse` from Kafka.
fn promotion(source: &[&str], destination: &[&str]) -> PermissionSnapshot<'static> {
    PermissionSnapshot {
        source: cluster("source", source),
        destination: cluster("destination", destination),
        records: vec![record(MirrorRole::Mirror, &[])],
        groups: &["g"],
        direction: SwitchDirection::ToDestination,
        switch: Some(SwitchFlags { reverse: true, ..SwitchFlags::default() }),
    }
}

/// Returns the snapshot for a failback to Kafka, where `User:app` is recorded as fenced.
fn failback(source: &[&str]) -> PermissionSnapshot<'static> {
    PermissionSnapshot {
        records: vec![record(MirrorRole::Writable, &["app"])],
        direction: SwitchDirection::ToSource,
        switch: Some(SwitchFlags::default()),
        ..promotion(source, &[MIRROR, APP])
    }
}

/// Asserts that the snapshot yields exactly these differences, each given by severity and phrase.
#[track_caller]
fn check(snapshot: &PermissionSnapshot<'_>, expected: &[(Severity, &str)]) {
    let differences = evaluate(snapshot);
    let is_found = |(severity, phrase): &(Severity, &str)| {
        differences.iter().any(|difference| {
            difference.severity == *severity && difference.to_string().contains(phrase)
        })
    };
    assert!(
        differences.len() == expected.len() && expected.iter().all(is_found),
        "{differences:#?}"
    );
}

#[test]
fn each_permission_that_the_mirror_lacks_is_named() {
    check(&promotion(&[MIRROR, APP], &[MIRROR, APP]), &[]);
    for (denied, expected) in [
        ("alter cluster kafka-cluster", (Fatal, "the fence needs Alter")),
        ("read group g", (Blocking, "needs Read on group 'g'")),
        ("alter topic orders", (Warning, "new partitions")),
        ("all transactional-id t*", (Warning, "open transactions of User:app")),
    ] {
        let deny = format!("deny mirror {denied}");
        check(&promotion(&[MIRROR, APP, &deny], &[MIRROR, APP]), &[expected]);
    }

    let reader = MIRROR.replace("read,write", "read");
    let mut snapshot = promotion(&[&reader, APP], &[MIRROR, APP]);
    check(&snapshot, &[(Fatal, "'orders': reverse mirroring needs Write")]);

    snapshot.source.is_corelog = true;
    check(&snapshot, &[(Blocking, "needs Write"), (Blocking, "ClusterAction")]);

    snapshot.switch = Some(SwitchFlags::default());
    check(&snapshot, &[]);
}

#[test]
fn a_fence_that_would_deny_the_mirror_is_refused() {
    let mut snapshot = promotion(&[MIRROR, APP], &[MIRROR, APP]);
    for login in [Some("User:api-key".to_owned()), None] {
        snapshot.source.principal = login;
        check(&snapshot, &[(Blocking, "seems to be User:mirror, ")]);
    }
    let open = [MIRROR, APP, "allow * write topic orders"];
    check(&promotion(&open, &open), &[(Fatal, "deny Write to User:*")]);
}

#[test]
fn a_source_that_allows_everyone_is_named() {
    let admin = "allow admin all topic *; allow admin all cluster kafka-cluster";
    let no_fence = (Fatal, "--no-fence");
    let expected = [no_fence, (Warning, "use the topic"), (Warning, "use group 'g'")];

    let mut snapshot = promotion(&[], &[MIRROR, admin]);
    check(&snapshot, &expected);

    snapshot.source.acls = AclListing::NoAuthorizer;
    check(&snapshot, &expected);

    check(&promotion(&[], &[MIRROR, APP]), &[no_fence]);
}

#[test]
fn each_permission_that_an_application_would_lose_is_named() {
    for (before, after, phrase) in [
        ("read,write", "read", "has Write on the topic"),
        ("group g", "group h", "has Read on group 'g'"),
        ("tx*", "tx", "transactional id 'tx'"),
    ] {
        let narrower = APP.replace(before, after);
        check(&promotion(&[MIRROR, APP], &[MIRROR, &narrower]), &[(Blocking, phrase)]);
    }

    let wider = APP.replace("ord*", "o*").replace("app", "*");
    check(
        &promotion(&[MIRROR, APP], &[MIRROR, &wider]),
        &[(Blocking, "only the destination allows"); 2],
    );

    check(&promotion(&[MIRROR, APP], &[MIRROR]), &[(Warning, "has no ACL"); 3]);

    let denied = promotion(&[MIRROR, APP, "deny app read topic orders"], &[MIRROR, APP]);
    check(&denied, &[(Blocking, "only the source denies Read")]);
}

#[test]
fn a_switch_to_a_cluster_with_no_or_unknown_acls_is_refused_and_run_warns() {
    for (acls, phrase) in [
        (AclListing::NoAuthorizer, "the destination enforces no ACLs"),
        (AclListing::Refused("denied".to_owned()), "can't be compared"),
    ] {
        let mut snapshot = promotion(&[MIRROR, APP], &[MIRROR, APP]);
        snapshot.destination.acls = acls;
        check(&snapshot, &[(Blocking, phrase)]);

        snapshot.switch = None;
        check(&snapshot, &[(Warning, phrase)]);
    }
}

#[test]
fn a_failback_looks_behind_the_fence() {
    let fence = "deny app write topic orders";
    check(&failback(&[MIRROR, APP, fence]), &[]);
    check(&failback(&[MIRROR, fence]), &[(Blocking, "but not at the source"); 4]);
}

#[test]
fn a_deleted_fence_and_a_new_writer_are_named() {
    check(&failback(&[MIRROR, APP]), &[(Warning, "User:app may write")]);

    let added = "deny app write topic orders; allow new write topic *";
    check(
        &failback(&[MIRROR, APP, added]),
        &[(Warning, ": User:new may write"), (Blocking, "only the source allows Write")],
    );
}

#[test]
fn one_acl_for_many_topics_is_one_difference() {
    let mut snapshot = promotion(&[MIRROR, APP], &[MIRROR, &APP.replace("read,write", "read")]);
    snapshot.records = vec![record(MirrorRole::Mirror, &[]); 100];
    for (index, record) in snapshot.records.iter_mut().enumerate() {
        record.topic.name = format!("orders-{index}");
    }

    check(&snapshot, &[(Blocking, "and 97 more: User:app has Write")]);
}

/// Returns the users to fence, given those in the note and the source's ACLs.
fn fence(recorded: &[&str], listed: &str) -> Option<String> {
    let index = AclIndex::new(parse_acls(listed));
    let fence =
        principals_to_fence(&record(MirrorRole::Mirror, recorded), &index, Some("User:mirror"))?;
    Some(fence.join(" ").replace("User:", ""))
}

#[test]
fn the_fence_denies_each_writer_but_the_mirror() {
    let others = "allow mirror write topic orders; allow other write topic ord; \
        allow reader read topic orders";
    let writers = "allow a write topic orders; allow a write topic *; allow b all topic *; \
        allow c write topic ord*";
    assert_eq!(fence(&[], &format!("{others};{writers}")).unwrap(), "a b c");
    assert_eq!(fence(&[], others), None);
    assert_eq!(fence(&[], ""), None);
}

#[test]
fn the_fence_owns_only_the_denials_that_it_has_recorded() {
    let listed = "allow a write topic *; allow b write topic *; deny a write topic orders";
    assert_eq!(fence(&[], listed).unwrap(), "b");
    assert_eq!(fence(&["a"], listed).unwrap(), "a b");
    assert_eq!(fence(&["gone", "mirror"], "").unwrap(), "gone");
}

#[test]
fn a_permission_that_only_the_new_primary_grants_is_named() {
    let revoked = "allow former read topic orders";
    check(
        &promotion(&[MIRROR, APP], &[MIRROR, APP, revoked]),
        &[(Blocking, "only the destination allows Read to User:former")],
    );
}
