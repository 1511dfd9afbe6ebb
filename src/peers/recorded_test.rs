//! Compares every message of a connection with `tests/released/frames/peers.txt`.
//!
//! Fields of a sample differ from each other, so that a swap of two fields changes the bytes. A
//! released sample keeps its name and its value.

use bytes::BytesMut;
use corelog_base::{CoreId, NodeId};
use corelog_fuzz::{Sample, assert_each_variant, check_recorded};

use crate::age::{Claim, Stamp};
use crate::frame::{COUNTER_BYTES, beat, counter_beat, header};
use crate::head::{HEAD_BYTES, Kind};
use crate::hello::{Greeting, Hello, Side};
use crate::inbox::{Inbox, Next};
use crate::question::name_bytes;
use crate::{
    ClusterView, History, Introduction, Lane, MemberInfo, Question, Refusal, Secret, answer,
    caller, request,
};

const CLUSTER: [u8; 16] = *b"id of a cluster.";
const NONCE: [u8; 16] = *b"a random number.";

const REFUSALS: &[(&str, Refusal)] = &[
    ("refusal/newer", Refusal::Newer),
    ("refusal/stranger", Refusal::Stranger),
    ("refusal/secret", Refusal::Secret),
    ("refusal/cluster", Refusal::Cluster),
    ("refusal/address", Refusal::Address),
    ("refusal/incarnation", Refusal::Incarnation),
    ("refusal/versions", Refusal::Versions),
    ("refusal/starting", Refusal::Starting),
    ("refusal/full", Refusal::Full),
    ("refusal/tls-required", Refusal::TlsRequired),
    ("refusal/no-certificate", Refusal::NoCertificate),
    ("refusal/certificate", Refusal::Certificate),
    ("refusal/removed", Refusal::Removed),
];

fn samples() -> Vec<Sample> {
    let mut samples = vec![
        hello_sample("hello/urgent", Lane::Urgent),
        hello_sample("hello/bulk", Lane::Bulk),
        proof("proof/connects", Side::Connects, None),
        proof("proof/listens", Side::Listens, None),
        proof("proof/age", Side::Connects, Some(claim())),
        question_sample(),
        call(),
        introduction("introduction/blank", blank()).extended(adds_no_history),
        introduction("introduction/member", member()).extended(adds_no_history),
        introduction("introduction/history", member_with_history()),
        request_sample(),
        frame("frame", Received::Frame(b"payload".to_vec())),
        frame("frame/beat", Received::Beat),
        frame("frame/counter", Received::Counter(0x0807_0605_0403_0201)),
    ];
    for (name, refusal) in REFUSALS {
        let decode = |bytes: &[u8]| Some(Refusal::decode(head(bytes, Kind::Refusal)?));
        samples.push(Sample::new(
            name,
            *refusal,
            |refusal| refusal.encode().to_vec(),
            decode,
        ));
    }
    samples
}

#[test]
fn frames_are_as_recorded() {
    check_recorded("peers.txt", &samples());
}

#[test]
fn each_variant_has_a_sample() {
    let samples = samples();
    let encodings = || samples.iter().map(Sample::bytes);
    let heads = || encodings().filter_map(<[u8]>::first_chunk);
    assert_each_variant!(
        heads().filter_map(Kind::of),
        [
            Kind::Question,
            Kind::Call,
            Kind::Answer,
            Kind::Refusal,
            Kind::Hello,
            Kind::Proof,
            Kind::Request,
        ]
    );
    let classes = heads().filter_map(Hello::decode).map(|hello| hello.lane);
    assert_each_variant!(classes, [Lane::Urgent, Lane::Bulk]);
    let frames = encodings().filter_map(|bytes| inbox(bytes).next().ok()?);
    assert_each_variant!(frames, [Next::Beat, Next::Counter, Next::Frame(_)]);
    assert_each_variant!(
        REFUSALS.iter().map(|(_, refusal)| refusal),
        [
            Refusal::Newer,
            Refusal::Stranger,
            Refusal::Secret,
            Refusal::Cluster,
            Refusal::Address,
            Refusal::Incarnation,
            Refusal::Versions,
            Refusal::Starting,
            Refusal::Full,
            Refusal::TlsRequired,
            Refusal::NoCertificate,
            Refusal::Certificate,
            Refusal::Removed,
        ]
    );
}

fn secret() -> Secret {
    Secret::new("the secret")
}

/// Returns the first bytes, if they are a head of this kind.
fn head(bytes: &[u8], kind: Kind) -> Option<&[u8; HEAD_BYTES]> {
    bytes
        .first_chunk()
        .filter(|head| Kind::of(head) == Some(kind))
}

fn hello(class: Lane) -> Hello {
    Hello {
        cluster: CLUSTER,
        node: NodeId(2),
        incarnation: 0x77,
        core: CoreId(3),
        cores: 4,
        versions: 5..=6,
        lane: class,
        process: [7, 8, 9],
    }
}

fn hello_sample(name: &str, class: Lane) -> Sample {
    let encode = |hello: &Hello| hello.encode(NONCE).to_vec();
    Sample::new(name, hello(class), encode, |bytes| {
        Hello::decode(bytes.first_chunk()?)
    })
}

fn claim() -> Claim {
    Claim {
        counter: 1,
        heard: Stamp {
            counter: 2,
            process: [3, 4, 5],
        },
        voters: 6,
    }
}

fn proof(name: &str, side: Side, claim: Option<Claim>) -> Sample {
    let transcript = || Greeting {
        hellos: [NONCE, [1; 16]].map(|nonce| hello(Lane::Urgent).encode(nonce)),
    };
    let encode = |claim: &Option<Claim>| {
        let mut proof = transcript().prove(&secret(), side);
        if let Some(claim) = claim {
            claim.write(&mut proof);
        }
        proof.to_vec()
    };
    Sample::new(name, claim, encode, move |bytes| {
        let proof = bytes.first_chunk()?;
        transcript().check(&secret(), side, proof).ok()?;
        Claim::read(proof).ok()
    })
}

fn question/*>query*/() -> Question {
    Question::new(NONCE, secret())
}

/// Samples a query. It counts as decoded if its sender accepts the response.
fn question_sample/*>query_sample*/() -> Sample {
    Sample::new(
        "question",
        (),
        |()| question().encode().to_vec(),
        |bytes| {
            let response = answer(bytes.first_chunk()?, &secret(), &blank()).ok()?;
            read_answer(&response).map(drop)
        },
    )
}

fn call/*>announcement_sample*/() -> Sample {
    let name = "new.example:9292".to_owned();
    Sample::new(
        "call",
        name,
        |name| question().call(name),
        |bytes| {
            let head = head(bytes, Kind::Call)?;
            let name = &bytes[HEAD_BYTES..][..name_bytes(head).ok()?];
            caller(head, name, &secret()).ok().map(str::to_owned)
        },
    )
}

fn blank() -> Introduction {
    Introduction {
        incarnation: 77,
        name: "a:9292".into(),
        join: Vec::new(),
        node_id: None,
        cores: 4,
        versions: 2..=3,
        agreed: None,
        founded: None,
        hears: None,
        refuses: None,
        history: None,
    }
}

fn member() -> Introduction {
    let learner = MemberInfo {
        node: 6,
        name: "d:9292".into(),
        incarnation: u64::MAX,
        replica: 7,
        is_learner: true,
        is_new: false,
    };
    let new = MemberInfo {
        is_learner: false,
        is_new: true,
        ..learner.clone()
    };
    Introduction {
        join: vec!["b:9292".into(), "c:9292".into()],
        node_id: Some(5),
        agreed: Some([1; 16]),
        founded: Some(ClusterView {
            cluster: CLUSTER,
            members: vec![learner, new],
            next_replica: 8,
        }),
        hears: Some(vec![9]),
        refuses: Some("the reason".into()),
        ..blank()
    }
}

fn member_with_history() -> Introduction {
    let history = Some(History {
        members_epoch: 10,
        base: 11,
        process: [12, 13, 14],
    });
    Introduction {
        history,
        ..member()
    }
}

fn introduction(name: &str, described: Introduction) -> Sample {
    let encode = |described: &Introduction| answer(&question().encode(), &secret(), described).unwrap();
    Sample::new(name, described, encode, read_answer)
}

fn read_answer/*>decode_response*/(bytes: &[u8]) -> Option<Introduction> {
    let (head, json) = bytes.split_first_chunk()?;
    question().read(head, json).ok()
}

/// Since 3d94421, the JSON has the key `history`. Earlier releases ignore unknown keys.
/// The head has the length and the proof of the JSON, which the decoder has checked.
fn adds_no_history(released: &[u8], today: &[u8]) -> bool {
    let json = |response: &[u8]| String::from_utf8_lossy(&response[HEAD_BYTES..]).into_owned();
    json(released) == json(today).replace(r#","history":null"#, "")
}

fn request_sample() -> Sample {
    let content = b"content".to_vec();
    Sample::new(
        "request",
        content,
        |content| request::encode(content),
        |bytes| {
            let length = request::content_bytes(bytes.first_chunk()?, 1024).ok()?;
            Some(bytes[HEAD_BYTES..][..length].to_vec())
        },
    )
}

/// A message that follows the handshake.
#[derive(PartialEq)]
enum Received {
    Frame(Vec<u8>),
    Beat/*>Heartbeat*/,
    Counter(u64),
}

fn inbox/*>decoder_with*/(received: &[u8]) -> Inbox {
    let mut decoder = Inbox::new(1024);
    decoder.put(BytesMut::from(received));
    decoder
}

fn frame(name: &str, frame: Received) -> Sample {
    let encode = |frame: &Received| match frame {
        Received::Frame(payload) => [&header(payload)[..], payload].concat(),
        Received::Beat => beat().to_vec(),
        Received::Counter(counter) => counter_beat(*counter).to_vec(),
    };
    Sample::new(name, frame, encode, |bytes| {
        let mut decoder = inbox(bytes);
        Some(match decoder.next().ok()?? {
            Next::Frame(length) => Received::Frame(decoder.frame(length).ok()??.to_vec()),
            Next::Beat => Received::Beat,
            Next::Counter => {
                let counter = decoder.frame(COUNTER_BYTES).ok()??;
                Received::Counter(u64::from_le_bytes(*counter.first_chunk()?))
            }
        })
    })
}
