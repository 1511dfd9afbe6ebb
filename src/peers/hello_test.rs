use super::*;

fn me/*>local_node*/() -> Me {
    Me {
        cluster: [1; 16],
        node: NodeId(1),
        incarnation: 100,
        core: CoreId(2),
        cores: 4,
        process: [5, 6, 7],
        versions: 2..=3,
        secret: Secret::new("one"),
    }
}

#[test]
fn a_hello_travels_in_a_frozen_layout() {
    let hello = Hello::of(&me(), Lane::Bulk);
    let head = hello.encode([9; 16]);
    assert_eq!(Hello::decode(&head), Some(hello));
    let mut expected = b"corelog>".to_vec();
    expected.extend([1; 16]);
    expected.extend([1, 0, 0, 0]);
    expected.extend([100, 0, 0, 0, 0, 0, 0, 0]);
    expected.extend([2, 0, 4, 0, 2, 0, 3, 0, 1, 5, 6, 7]);
    expected.extend([9; 16]);
    assert_eq!(head.to_vec(), expected);
}

#[test]
fn a_hello_that_contradicts_itself_is_none() {
    let refused = |position: usize, byte: u8| {
        let mut head = Hello::of(&me(), Lane::Bulk).encode([9; 16]);
        head[position] = byte;
        assert_eq!(Hello::decode(&head), None, "{position}");
    };
    refused(7, b'<');
    // A negative node id, a core beyond the last one, and an unknown traffic class.
    refused(27, 0x80);
    refused(36, 4);
    refused(44, 2);
}

/// Checks how this node validates the hello of a peer that `change` has modified.
fn check(change: impl Fn(&mut Me), valid_incarnation: Option<u64>, expected: Result<(), Refusal>) {
    let mut other = Me {
        node: NodeId(2),
        incarnation: 200,
        ..me()
    };
    change(&mut other);
    let hello = Hello::of(&other, Lane::Urgent);
    let dialed = Some((NodeId(2), CoreId(2)));
    assert_eq!(hello.judge(&me(), dialed, valid_incarnation), expected);
}

#[test]
fn each_mismatch_has_its_reason() {
    check(|_| {}, None, Ok(()));
    check(|_| {}, Some(200), Ok(()));
    check(|_| {}, Some(201), Err(Refusal::Incarnation));
    check(
        |other| other.cluster = [2; 16],
        Some(201),
        Err(Refusal::Cluster),
    );
    check(|other| other.node = NodeId(3), None, Err(Refusal::Address));
    check(|other| other.core = CoreId(1), None, Err(Refusal::Address));
    check(|other| other.versions = 3..=9, None, Ok(()));
    check(|other| other.versions = 4..=9, None, Err(Refusal::Versions));
    check(|other| other.versions = 0..=1, None, Err(Refusal::Versions));
    // A second node with this one's id, and this node itself.
    check(
        |other| other.node = NodeId(1),
        None,
        Err(Refusal::Incarnation),
    );
    check(|other| *other = me(), None, Err(Refusal::Address));
}

#[test]
fn each_side_proves_for_itself() {
    let secret = Secret::new("one");
    let transcript = |nonce| Greeting {
        hellos: [nonce, 1].map(|n| Hello::of(&me(), Lane::Urgent).encode([n; 16])),
    };
    let proof = transcript(0).prove(&secret, Side::Connects);
    let check = |nonce, secret: &Secret, side| transcript(nonce).check(secret, side, &proof);
    assert_eq!(check(0, &secret, Side::Connects), Ok(()));
    assert_eq!(check(0, &secret, Side::Listens), Err(Refusal::Secret));
    assert_eq!(check(7, &secret, Side::Connects), Err(Refusal::Secret));
    assert_eq!(
        check(0, &Secret::new("two"), Side::Connects),
        Err(Refusal::Secret)
    );
    let verify = |head| transcript(0).check(&secret, Side::Connects, &head);
    assert_eq!(verify(Refusal::Versions.encode()), Err(Refusal::Versions));
    assert_eq!(verify(Kind::Hello.head()), Err(Refusal::Stranger));
}
