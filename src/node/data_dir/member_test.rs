use super::*;
use corelog_base::successor;

fn introduced/*>member_info*/(node: i32, name: &str, incarnation: u64, is_learner: bool) -> MemberInfo {
    MemberInfo {
        node,
        name: name.into(),
        incarnation,
        replica: u64::from(node.unsigned_abs()) + 10,
        is_learner,
        is_new: false,
    }
}

fn member_list(members: Vec<MemberInfo>) -> MemberList {
    MemberList {
        epoch: 1,
        members,
        next_replica: 20,
        level: LEVEL,
    }
}

#[tokio::test(flavor = "local")]
async fn what_older_programs_wrote_is_read_and_what_they_do_not_know_has_a_version() {
    let rt = &Runtime::housekeeping();
    let dir = tempfile::tempdir().unwrap();
    let peer = r#"{"id":1,"node":1,"name":"a:1","incarnation":"000000000000000b","address":null}"#;
    for extra_field in ["", r#","replaces":true"#] {
        let version = 1 + u32::from(!extra_field.is_empty());
        let text = format!(
            r#"{{"version":{version},"incarnation":"000000000000000b","level":2,"name":"a:1","voters":[{peer}]{extra_field}}}"#
        );
        fs::write(dir.path().join(NAME), text).unwrap();
        let member = Member::load(rt, dir.path()).await.unwrap().unwrap();
        assert_eq!((member.level, member.replaces), (2, version == 2));
        assert_eq!(member.me().unwrap().replica.id, 1);
        assert_eq!(Stored::from(&member).version, version);
        let b = introduced(2, "b:1", 22, true);
        let grown = member.update_from(&member_list(vec![introduced(1, "", 11, false), b]), None);
        assert_eq!(Stored::from(&grown).version, 3);
        grown.save(rt, dir.path()).await.unwrap();
        assert_eq!(
            Member::load(rt, dir.path()).await.unwrap(),
            Some(grown.clone())
        );
        let tls = Stage::Dial;
        let secured = Member { tls, ..grown };
        assert_eq!(Stored::from(&secured).version, 5);
        secured.save(rt, dir.path()).await.unwrap();
        assert_eq!(Member::load(rt, dir.path()).await.unwrap(), Some(secured));
    }
}

#[test]
fn a_member_that_was_away_meets_those_that_have_joined() {
    let mut alone = Member::new().alone(NodeId(1));
    alone.voters[0].name = "a:1".into();
    let d = introduced(4, "d:1", 44, false);
    let view = ClusterView {
        cluster: [7; 16],
        members: vec![
            introduced(1, "old:1", 99, false),
            introduced(5, "", 0, false),
            d,
        ],
        next_replica: 0,
    };
    let merged = alone.clone().meet(&view);
    assert_eq!(merged.voters, alone.voters);
    let learners: Vec<&str> = merged.learners.iter().map(|peer| &*peer.name).collect();
    assert_eq!(learners, ["d:1"]);
    assert_eq!(merged.clone().meet(&view), merged);
}

#[test]
fn a_member_knows_who_has_come_and_gone() {
    let mut alone = Member::new().alone(NodeId(1));
    alone.level = 2;
    let local = introduced(1, "a:1", alone.incarnation, false);
    let name = Some("a:1".to_owned());
    let same = alone
        .clone()
        .update_from(&member_list(vec![local.clone()]), name.clone());
    // No peer needs the name of a single node, so its next start may choose another one.
    assert_eq!((same.name, same.level), (None, LEVEL));
    let b = introduced(2, "b:1", 22, true);
    let c = introduced(3, "c:1", 33, false);
    let mut grown = alone.update_from(&member_list(vec![local.clone(), b.clone(), c]), name);
    assert_eq!(grown.name.as_deref(), Some("a:1"));
    assert_eq!((grown.voters.len(), grown.learners.len()), (2, 1));
    let address = Some(SocketAddr::from(([10, 0, 0, 2], 1)));
    let new_incarnation = successor(22, 1);
    for peer in grown.all_mut().filter(|peer| peer.name == "b:1") {
        peer.address = address;
        peer.incarnation = new_incarnation;
    }
    // Node 2 has replaced its data directory, and the metadata doesn't show that yet.
    let updated = grown
        .clone()
        .update_from(&member_list(vec![local.clone(), b]), None);
    let b = &updated.learners[0];
    assert_eq!((b.incarnation, b.address), (new_incarnation, address));
    assert_eq!(updated.all().count(), 2);
    // Node 2 has not registered yet.
    let b = introduced(2, "", 0, false);
    let updated = grown.update_from(&member_list(vec![local.clone(), b]), None);
    let b = &updated.voters[1];
    assert_eq!((&*b.name, b.incarnation), ("b:1", new_incarnation));
    // Node 2 was removed and its id was reused. The new node's random incarnation looks like a
    // predecessor.
    let mut other = introduced(2, "d:1", 22, true);
    other.replica = 19;
    let updated = updated.update_from(&member_list(vec![local, other]), None);
    assert_eq!(updated.learners[0].incarnation, 22);
}

#[test]
fn a_replica_id_that_two_histories_gave_stays_with_this_node() {
    let blank = Member::new();
    let local = MemberInfo {
        replica: 12,
        ..introduced(3, "c:1", blank.incarnation, true)
    };
    let members = vec![
        introduced(1, "a:1", 1, false),
        introduced(2, "b:1", 2, true),
        local,
    ];
    let view = ClusterView {
        cluster: [7; 16],
        members,
        next_replica: 13,
    };
    let joined = blank.of(&view);
    assert_eq!(
        Vec::from_iter(joined.all().map(|peer| &*peer.name)),
        ["a:1", "c:1"]
    );
    assert_eq!(joined.clone().meet(&view), joined);
}
