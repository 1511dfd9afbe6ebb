use super::*;
use corelog_base::next_incarnation;

fn member_info(node: i32, name: &str, incarnation: u64, is_learner: bool) -> MemberInfo {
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
        feature_level: FEATURE_LEVEL_MAX,
        is_forming: false,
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
        fs::write(dir.path().join(FILE_NAME), text).unwrap();

        let member = LocalMember::load(rt, dir.path()).await.unwrap().unwrap();
        assert_eq!((member.feature_level, member.is_replacement), (2, version == 2));
        assert_eq!(member.local_entry().unwrap().replica.id, 1);
        assert_eq!(StoredLocalMember::from(&member).version, version);

        let b = member_info(2, "b:1", 22, true);
        let grown = member
            .updated_from_metadata(&member_list(vec![member_info(1, "", 11, false), b]), None);
        assert_eq!(StoredLocalMember::from(&grown).version, 3);
        grown.save(rt, dir.path()).await.unwrap();
        assert_eq!(LocalMember::load(rt, dir.path()).await.unwrap(), Some(grown.clone()));

        let tls = PeerTlsStage::Dial;
        let secured = LocalMember { tls_stage: tls, ..grown };
        assert_eq!(StoredLocalMember::from(&secured).version, 5);
        secured.save(rt, dir.path()).await.unwrap();
        assert_eq!(LocalMember::load(rt, dir.path()).await.unwrap(), Some(secured));
    }
}

#[test]
fn a_member_that_was_away_meets_those_that_have_joined() {
    let mut alone = LocalMember::for_test().with_sole_voter(NodeId(1));
    alone.voters[0].name = "a:1".into();
    let d = member_info(4, "d:1", 44, false);
    let view = ClusterView {
        cluster: [7; 16],
        members: vec![member_info(1, "old:1", 99, false), member_info(5, "", 0, false), d],
        next_replica: 0,
    };

    let merged = alone.clone().with_new_members_from(&view);
    assert_eq!(merged.voters, alone.voters);
    let learners: Vec<&str> = merged.learners.iter().map(|peer| &*peer.name).collect();
    assert_eq!(learners, ["d:1"]);
    assert_eq!(merged.clone().with_new_members_from(&view), merged);
}

#[test]
fn a_member_knows_who_has_come_and_gone() {
    let mut alone = LocalMember::for_test().with_sole_voter(NodeId(1));
    alone.feature_level = 2;
    let local = member_info(1, "a:1", alone.incarnation, false);
    let name = Some("a:1".to_owned());

    let same = alone.clone().updated_from_metadata(&member_list(vec![local.clone()]), name.clone());
    // No peer needs the name of a single node, so its next start may choose another one.
    assert_eq!((same.name, same.feature_level), (None, FEATURE_LEVEL_MAX));

    let b = member_info(2, "b:1", 22, true);
    let c = member_info(3, "c:1", 33, false);
    let mut grown =
        alone.updated_from_metadata(&member_list(vec![local.clone(), b.clone(), c]), name);
    assert_eq!(grown.name.as_deref(), Some("a:1"));
    assert_eq!((grown.voters.len(), grown.learners.len()), (2, 1));

    let address = Some(SocketAddr::from(([10, 0, 0, 2], 1)));
    let new_incarnation = next_incarnation(22, 1);
    for peer in grown.members_mut().filter(|peer| peer.name == "b:1") {
        peer.address = address;
        peer.incarnation = new_incarnation;
    }

    // Node 2 has replaced its data directory, and the metadata doesn't show that yet.
    let updated = grown.clone().updated_from_metadata(&member_list(vec![local.clone(), b]), None);
    let b = &updated.learners[0];
    assert_eq!((b.incarnation, b.address), (new_incarnation, address));
    assert_eq!(updated.members().count(), 2);

    // Node 2 has not registered yet.
    let b = member_info(2, "", 0, false);
    let updated = grown.updated_from_metadata(&member_list(vec![local.clone(), b]), None);
    let b = &updated.voters[1];
    assert_eq!((&*b.name, b.incarnation), ("b:1", new_incarnation));

    // Node 2 was removed and its id was reused. The new node's random incarnation looks like a
    // predecessor.
    let mut other = member_info(2, "d:1", 22, true);
    other.replica = 19;
    let updated = updated.updated_from_metadata(&member_list(vec![local, other]), None);
    assert_eq!(updated.learners[0].incarnation, 22);
}

#[test]
fn a_replica_id_that_two_histories_gave_stays_with_this_node() {
    let blank = LocalMember::for_test();
    let local = MemberInfo { replica: 12, ..member_info(3, "c:1", blank.incarnation, true) };
    let members = vec![member_info(1, "a:1", 1, false), member_info(2, "b:1", 2, true), local];
    let view = ClusterView { cluster: [7; 16], members, next_replica: 13 };

    let joined = blank.with_members(&view);
    assert_eq!(Vec::from_iter(joined.members().map(|peer| &*peer.name)), ["a:1", "c:1"]);
    assert_eq!(joined.clone().with_new_members_from(&view), joined);
}
