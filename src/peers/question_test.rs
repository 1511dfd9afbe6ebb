use super::*;

fn about/*>introduction*/() -> Introduction {
    let member = |node, name: &str, incarnation| MemberInfo {
        node,
        name: name.into(),
        incarnation,
        replica: 0,
        is_learner: false,
        is_new: false,
    };
    Introduction {
        incarnation: 7,
        name: "b:9292".into(),
        join: vec!["a:9292".into(), "b:9292".into()],
        node_id: None,
        cores: 4,
        versions: 1..=2,
        agreed: Some([9; 16]),
        founded: Some(ClusterView {
            cluster: [9; 16],
            members: vec![member(1, "a:9292", u64::MAX), member(2, "b:9292", 7)],
            next_replica: 3,
        }),
        hears: Some(vec![1]),
        refuses: None,
        history: None,
    }
}

fn secret() -> Secret {
    Secret::new("one")
}

/// Queries a node that has `peer_secret`, and applies `change` to its response.
fn ask/*>round_trip*/(peer_secret: &Secret, change: impl Fn(&mut Vec<u8>)) -> Result<Introduction, Refusal> {
    let query = Question::new([1; 16], secret());
    let mut sent = match answer(&query.encode(), peer_secret, &about()) {
        Ok(response) => response,
        Err(refusal) => refusal.encode().to_vec(),
    };
    change(&mut sent);
    let (head, json) = sent.split_first_chunk().unwrap();
    assert_eq!(query.length(head)?, json.len());
    query.read(head, json)
}

#[test]
fn an_answer_comes_back_whole() {
    let decoded = ask(&secret(), |_| {}).unwrap();
    assert_eq!(decoded, about());
    let cluster = decoded.founded.unwrap();
    assert_eq!(cluster.node_of(u64::MAX), Some(NodeId(1)));
    assert_eq!(cluster.node_of(8), None);
}

#[test]
fn another_secret_is_refused_on_both_sides() {
    assert_eq!(ask(&Secret::new("two"), |_| {}), Err(Refusal::Secret));
    assert_eq!(ask(&Secret::default(), |_| {}), Err(Refusal::Secret));
}

#[test]
fn an_answer_is_proven_whole() {
    let last = |response: &mut Vec<u8>| {
        let end = response.len() - 1;
        response[end] = b' ';
    };
    assert_eq!(ask(&secret(), last), Err(Refusal::Secret));
    assert_eq!(
        ask(&secret(), |response| response[20] = 1),
        Err(Refusal::Secret)
    );
    assert_eq!(
        ask(&secret(), |response| response[40] ^= 1),
        Err(Refusal::Secret)
    );
    assert_eq!(
        ask(&secret(), |response| response[7] = b'x'),
        Err(Refusal::Stranger)
    );
}

#[test]
fn an_answer_serves_one_question() {
    let query = Question::new([1; 16], secret()).encode();
    let response = answer(&query, &secret(), &about()).unwrap();
    let (head, json) = response.split_first_chunk().unwrap();
    let later = Question::new([2; 16], secret());
    assert_eq!(later.read(head, json), Err(Refusal::Secret));
}

#[test]
fn a_length_is_bounded() {
    let query = Question::new([1; 16], secret());
    let mut head = Kind::Answer.head();
    head[8..12].copy_from_slice(&JSON_BYTES_MAX.to_le_bytes());
    assert_eq!(query.length(&head), Ok(256 << 10));
    head[8..12].copy_from_slice(&u32::MAX.to_le_bytes());
    assert_eq!(query.length(&head), Err(Refusal::Stranger));
}

#[test]
fn a_node_that_starts_tells_its_peers_so/*>a_node_that_starts_reports_that_to_its_peers*/() {
    let hello = answer(&Kind::Hello.head(), &secret(), &about());
    assert_eq!(hello, Err(Refusal::Starting));
    let stranger = answer(
        b"GET / HTTP/1.1\r\nHost: b:9292\r\nUser-Agent: curl/8.5.0\r\nAccept: */",
        &secret(),
        &about(),
    );
    assert_eq!(stranger, Err(Refusal::Stranger));
}

#[test]
fn a_call_is_proven_whole_and_tells_its_name/*>an_announcement_is_authenticated_together_with_its_name*/() {
    let announcement = Question::new([1; 16], secret()).call("d:9292");
    let (head, name) = announcement.split_first_chunk().unwrap();
    assert_eq!(name_bytes(head), Ok(name.len()));
    assert_eq!(caller(head, name, &secret()), Ok("d:9292"));
    assert_eq!(caller(head, b"e:9292", &secret()), Err(Refusal::Secret));
    // An announcement doesn't pass as a plain query.
    assert_eq!(answer(head, &secret(), &about()), Err(Refusal::Starting));
    let mut long = *head;
    long[24..28].copy_from_slice(&u32::MAX.to_le_bytes());
    assert_eq!(name_bytes(&long), Err(Refusal::Stranger));
}

#[test]
fn later_versions_may_say_more/*>later_versions_may_add_fields*/() {
    let json = r#"{"incarnation":7,"name":"b","join":[],"cores":1,
        "versions":{"start":1,"end":1},"rack":"r1"}"#;
    let decoded: Introduction = serde_json::from_str(json).unwrap();
    assert_eq!(
        (decoded.node_id, decoded.agreed, decoded.founded),
        (None, None, None)
    );
}
