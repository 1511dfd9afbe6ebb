//! Compares every message of a connection with `tests/released/frames/peers.txt`.
//!
//! Fields of a sample differ from each other, so that a swap of two fields changes the bytes. A
//! released sample keeps its name and its value.

use bytes::BytesMut;
use corelog_base::{CoreId, NodeId};
use corelog_fuzz::{FrameSample, assert_each_variant, check_recorded};

use crate::age::{AgeClaim, AgeStamp};
use crate::frame::{COUNTER_BYTES, encode_counter_heartbeat, encode_heartbeat, frame_header};
use crate::frame_decoder::{FrameDecoder, FrameStart};
use crate::head::{HEAD_BYTES, HeadKind};
use crate::hello::{HandshakeRole, HandshakeTranscript, Hello};
use crate::query::announced_name_length;
use crate::{
    ClusterSecret, ClusterView, IdentityQuery, Introduction, MemberInfo, MembershipAge,
    PeerRefusal, TrafficClass, request, respond_to_query, verify_announcement,
};

const CLUSTER: [u8; 16] = *b"id of a cluster.";
const NONCE: [u8; 16] = *b"a random number.";

const REFUSALS: &[(&str, PeerRefusal)] = &[
    ("refusal/newer", PeerRefusal::UnknownReason),
    ("refusal/stranger", PeerRefusal::Malformed),
    ("refusal/secret", PeerRefusal::WrongSecret),
    ("refusal/cluster", PeerRefusal::WrongCluster),
    ("refusal/address", PeerRefusal::WrongAddress),
    ("refusal/incarnation", PeerRefusal::WrongIncarnation),
    ("refusal/versions", PeerRefusal::IncompatibleVersions),
    ("refusal/starting", PeerRefusal::Starting),
    ("refusal/full", PeerRefusal::TooManyConnections),
    ("refusal/tls-required", PeerRefusal::TlsRequired),
    ("refusal/no-certificate", PeerRefusal::NoCertificate),
    ("refusal/certificate", PeerRefusal::WrongCertificate),
    ("refusal/removed", PeerRefusal::Removed),
];

fn samples() -> Vec<FrameSample> {
    let mut samples = vec![
        hello_sample("hello/urgent", TrafficClass::Urgent),
        hello_sample("hello/bulk", TrafficClass::Bulk),
        proof("proof/connects", HandshakeRole::Connector, None),
        proof("proof/listens", HandshakeRole::Listener, None),
        proof("proof/age", HandshakeRole::Connector, Some(claim())),
        query_sample(),
        announcement_sample(),
        introduction("introduction/blank", blank()),
        introduction("introduction/member", member()),
        introduction("introduction/history", member_with_history()),
        request_sample(),
        frame("frame", Received::Frame(b"payload".to_vec())),
        frame("frame/beat", Received::Heartbeat),
        frame("frame/counter", Received::Counter(0x0807_0605_0403_0201)),
    ];

    for (name, refusal) in REFUSALS {
        let decode = |bytes: &[u8]| Some(PeerRefusal::decode(head(bytes, HeadKind::Refusal)?));
        samples.push(FrameSample::new(name, *refusal, |refusal| refusal.encode().to_vec(), decode));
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
    let encodings = || samples.iter().map(FrameSample::bytes);
    let heads = || encodings().filter_map(<[u8]>::first_chunk);

    assert_each_variant!(
        heads().filter_map(HeadKind::from_head),
        [
            HeadKind::Query,
            HeadKind::Announcement,
            HeadKind::QueryResponse,
            HeadKind::Refusal,
            HeadKind::Hello,
            HeadKind::Proof,
            HeadKind::Request,
        ]
    );

    let classes = heads().filter_map(Hello::decode).map(|hello| hello.class);
    assert_each_variant!(classes, [TrafficClass::Urgent, TrafficClass::Bulk]);

    let frames = encodings().filter_map(|bytes| decoder_with(bytes).next_header().ok()?);
    assert_each_variant!(
        frames,
        [FrameStart::Heartbeat, FrameStart::AgeCounter, FrameStart::Frame(_)]
    );

    assert_each_variant!(
        REFUSALS.iter().map(|(_, refusal)| refusal),
        [
            PeerRefusal::UnknownReason,
            PeerRefusal::Malformed,
            PeerRefusal::WrongSecret,
            PeerRefusal::WrongCluster,
            PeerRefusal::WrongAddress,
            PeerRefusal::WrongIncarnation,
            PeerRefusal::IncompatibleVersions,
            PeerRefusal::Starting,
            PeerRefusal::TooManyConnections,
            PeerRefusal::TlsRequired,
            PeerRefusal::NoCertificate,
            PeerRefusal::WrongCertificate,
            PeerRefusal::Removed,
        ]
    );
}

fn secret() -> ClusterSecret {
    ClusterSecret::new("the secret")
}

/// Returns the first bytes, if they are a head of this kind.
fn head(bytes: &[u8], kind: HeadKind) -> Option<&[u8; HEAD_BYTES]> {
    bytes.first_chunk().filter(|head| HeadKind::from_head(head) == Some(kind))
}

fn hello(class: TrafficClass) -> Hello {
    Hello {
        cluster: CLUSTER,
        node: NodeId(2),
        incarnation: 0x77,
        core: CoreId(3),
        cores: 4,
        versions: 5..=6,
        class,
        process: [7, 8, 9],
    }
}

fn hello_sample(name: &str, class: TrafficClass) -> FrameSample {
    let encode = |hello: &Hello| hello.encode(NONCE).to_vec();
    FrameSample::new(name, hello(class), encode, |bytes| Hello::decode(bytes.first_chunk()?))
}

fn claim() -> AgeClaim {
    AgeClaim {
        counter: 1,
        seen_of_receiver: AgeStamp { counter: 2, process: [3, 4, 5] },
        voter_count: 6,
    }
}

fn proof(name: &str, side: HandshakeRole, claim: Option<AgeClaim>) -> FrameSample {
    let transcript = || HandshakeTranscript {
        hellos: [NONCE, [1; 16]].map(|nonce| hello(TrafficClass::Urgent).encode(nonce)),
    };
    let encode = |claim: &Option<AgeClaim>| {
        let mut proof = transcript().build_proof(&secret(), side);
        if let Some(claim) = claim {
            claim.write_to(&mut proof);
        }
        proof.to_vec()
    };

    FrameSample::new(name, claim, encode, move |bytes| {
        let proof = bytes.first_chunk()?;
        transcript().verify_proof(&secret(), side, proof).ok()?;
        AgeClaim::read_from(proof).ok()
    })
}

fn query() -> IdentityQuery {
    IdentityQuery::new(NONCE, secret())
}

/// Samples a query. It counts as decoded if its sender accepts the response.
fn query_sample() -> FrameSample {
    FrameSample::new(
        "question",
        (),
        |()| query().encode().to_vec(),
        |bytes| {
            let response = respond_to_query(bytes.first_chunk()?, &secret(), &blank()).ok()?;
            decode_response(&response).map(drop)
        },
    )
}

fn announcement_sample() -> FrameSample {
    let name = "new.example:9292".to_owned();
    FrameSample::new(
        "call",
        name,
        |name| query().encode_announcement(name),
        |bytes| {
            let head = head(bytes, HeadKind::Announcement)?;
            let name = &bytes[HEAD_BYTES..][..announced_name_length(head).ok()?];
            verify_announcement(head, name, &secret()).ok().map(str::to_owned)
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
        agreed_cluster: None,
        membership: None,
        connected_nodes: None,
        join_refusal: None,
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
    let new = MemberInfo { is_learner: false, is_new: true, ..learner.clone() };

    Introduction {
        join: vec!["b:9292".into(), "c:9292".into()],
        node_id: Some(5),
        agreed_cluster: Some([1; 16]),
        membership: Some(ClusterView {
            cluster: CLUSTER,
            members: vec![learner, new],
            next_replica: 8,
        }),
        connected_nodes: Some(vec![9]),
        join_refusal: Some("the reason".into()),
        ..blank()
    }
}

fn member_with_history() -> Introduction {
    let history = Some(MembershipAge { members_epoch: 10, base: 11, process: [12, 13, 14] });
    Introduction { history, ..member() }
}

fn introduction(name: &str, described: Introduction) -> FrameSample {
    let encode = |described: &Introduction| {
        respond_to_query(&query().encode(), &secret(), described).unwrap()
    };
    FrameSample::new(name, described, encode, decode_response)
}

fn decode_response(bytes: &[u8]) -> Option<Introduction> {
    let (head, json) = bytes.split_first_chunk()?;
    query().decode_response(head, json).ok()
}

fn request_sample() -> FrameSample {
    let content = b"content".to_vec();
    FrameSample::new(
        "request",
        content,
        |content| request::encode(content),
        |bytes| {
            let length = request::content_length(bytes.first_chunk()?, 1024).ok()?;
            Some(bytes[HEAD_BYTES..][..length].to_vec())
        },
    )
}

/// A message that follows the handshake.
#[derive(PartialEq)]
enum Received {
    Frame(Vec<u8>),
    Heartbeat,
    Counter(u64),
}

fn decoder_with(received: &[u8]) -> FrameDecoder {
    let mut decoder = FrameDecoder::new(1024);
    decoder.return_buffer(BytesMut::from(received));
    decoder
}

fn frame(name: &str, frame: Received) -> FrameSample {
    let encode = |frame: &Received| match frame {
        Received::Frame(payload) => [&frame_header(payload)[..], payload].concat(),
        Received::Heartbeat => encode_heartbeat().to_vec(),
        Received::Counter(counter) => encode_counter_heartbeat(*counter).to_vec(),
    };

    FrameSample::new(name, frame, encode, |bytes| {
        let mut decoder = decoder_with(bytes);
        Some(match decoder.next_header().ok()?? {
            FrameStart::Frame(length) => {
                Received::Frame(decoder.next_payload(length).ok()??.to_vec())
            }
            FrameStart::Heartbeat => Received::Heartbeat,
            FrameStart::AgeCounter => {
                let counter = decoder.next_payload(COUNTER_BYTES).ok()??;
                Received::Counter(u64::from_le_bytes(*counter.first_chunk()?))
            }
        })
    })
}
