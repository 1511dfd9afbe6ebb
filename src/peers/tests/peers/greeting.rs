//! Tests which connections the handshake accepts, and what is logged about the others.

use std::io::{self, Write};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{CoreId, NodeId};
use corelog_peers::{
    Directories, HEAD_BYTES, Introduction, Lane, Me, Place, Question, Reach, Refusal, Secret, Sent,
};
use corelog_rt::{Runtime, Stream, TcpStream};

use crate::world::{MS, SECOND, World, me, place, send};

#[derive(Clone, Default)]
struct Lines/*>LogCapture*/(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the warnings that are logged during `run`.
fn warnings/*>capture_warnings*/(run: impl FnOnce()) -> Vec<String> {
    let lines = Lines::default();
    let writer = lines.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_ansi(false)
        .without_time()
        .with_writer(move || writer.clone())
        .finish();
    tracing::subscriber::with_default(subscriber, run);
    let bytes = lines.0.lock().unwrap().clone();
    let text = String::from_utf8(bytes).unwrap();
    text.lines().map(str::to_owned).collect()
}

/// Checks that node 0 and a node 1 modified by `change` refuse each other, and log it once each.
fn check(change: impl Fn(&mut Me), refusal: Refusal) {
    let world = World::new(1, 2);
    let mut peer = me(1, 0);
    change(&mut peer);
    let logged = warnings(|| {
        let local = world.start(me(0, 0));
        let other = world.start(peer);
        for round in 0..100 {
            let _ = send(&local, (1, 0), Lane::Urgent, round, 10);
            let _ = send(&other, (0, 0), Lane::Bulk, round, 10);
            world.sim.run_for(MS * 50);
        }
        assert!(local.frames().is_empty() && other.frames().is_empty());
        let lost = Some(Reach::Lost);
        assert_eq!((local.last_reach(1), other.last_reach(0)), (lost, lost));
    });
    let message = refusal.to_string();
    assert!(
        logged.iter().all(|line| line.contains(&message)),
        "{logged:#?}"
    );
    let mentions = |node: &str| logged.iter().filter(|line| line.contains(node)).count();
    assert_eq!(
        (mentions("node=0"), mentions("node=1"), logged.len()),
        (1, 1, 2),
        "{logged:#?}"
    );
}

#[test]
fn both_sides_say_once_why_they_do_not_match/*>both_sides_log_a_mismatch_once*/() {
    check(|peer| peer.secret = Secret::new("another"), Refusal::Secret);
    check(|peer| peer.secret = Secret::default(), Refusal::Secret);
    check(|peer| peer.cluster = [2; 16], Refusal::Cluster);
    check(|peer| peer.incarnation = 999, Refusal::Incarnation);
    check(|peer| peer.versions = 2..=3, Refusal::Versions);
}

#[test]
fn versions_that_overlap_will_do() {
    let world = World::new(2, 2);
    let with = |node, versions| Me {
        versions,
        ..me(node, 0)
    };
    let local = world.start(with(0, 1..=3));
    let other = world.start(with(1, 3..=4));
    assert_eq!(send(&local, (1, 0), Lane::Urgent, 1, 10), Sent::Queued);
    world.until(SECOND, || other.frames().len() == 1);
}

#[test]
fn another_node_at_the_address_gets_nothing() {
    let world = World::new(3, 3);
    let local = world.start(me(0, 0));
    let third = world.start(me(2, 0));
    let wrong = Place {
        address: place(NodeId(2)).address,
        ..place(NodeId(1))
    };
    local.peers.know(NodeId(1), wrong);
    let logged = warnings(|| {
        for round in 0..20 {
            let _ = send(&local, (1, 0), Lane::Urgent, round, 10);
            world.sim.run_for(MS * 50);
        }
    });
    assert_eq!(logged.len(), 2, "{logged:#?}");
    assert!(
        logged.iter()
            .all(|line| line.contains("listens at the address"))
    );
    assert!(third.frames().is_empty());
}

#[test]
fn a_new_data_directory_is_let_in_once_the_cluster_knows_it() {
    let world = World::new(4, 2);
    let local = world.start(me(0, 0));
    let other = world.start(me(1, 0));
    assert_eq!(send(&local, (1, 0), Lane::Bulk, 1, 10), Sent::Queued);
    assert_eq!(send(&other, (0, 0), Lane::Bulk, 1, 10), Sent::Queued);
    let mut arrived = 0;
    world.until(SECOND, || {
        arrived += local.frames().len() + other.frames().len();
        arrived == 2
    });
    world.hosts[1].kill();
    let renewed = Me {
        incarnation: 999,
        ..me(1, 0)
    };
    let renewed = world.start(renewed);
    // Whether a connection was tried before the new process listened is up to the seed.
    world.until(SECOND, || local.last_reach(1) != Some(Reach::Connected));
    let _ = send(&renewed, (0, 0), Lane::Urgent, 2, 10);
    let _ = send(&local, (1, 0), Lane::Urgent, 2, 10);
    world.sim.run_for(SECOND);
    assert!(local.frames().is_empty() && renewed.frames().is_empty());
    let location = Place {
        incarnation: 999,
        ..place(NodeId(1))
    };
    local.peers.know(NodeId(1), location);
    let _ = send(&renewed, (0, 0), Lane::Urgent, 3, 10);
    assert_eq!(send(&local, (1, 0), Lane::Urgent, 3, 10), Sent::Queued);
    world.until(SECOND, || renewed.frames().len() == 1);
    // The directory is refused again, while it is connected.
    local.peers.know(NodeId(1), place(NodeId(1)));
    world.until(MS * 100, || local.last_reach(1) == Some(Reach::Lost));
}

async fn connect(rt: &Runtime) -> TcpStream {
    rt.connect(place(NodeId(0)).address).await.unwrap()
}

/// Returns all bytes that arrive until the other side closes.
async fn hear/*>read_to_end*/(stream: &TcpStream) -> Vec<u8> {
    let mut buf = BytesMut::new();
    loop {
        buf.reserve(1000);
        let (received, back) = stream.recv(buf).await;
        buf = back;
        if !matches!(received, Ok(1..)) {
            return buf.to_vec();
        }
    }
}

/// Returns node 0's response to a query, or to an announcement of the given name.
fn asked/*>query_node*/(world: &World, secret: &str, announced: Option<&str>) -> Result<Introduction, Refusal> {
    let rt = world.hosts[1].runtime(CoreId(0));
    let query = Question::new([7; 16], Secret::new(secret));
    let encoded = match announced {
        Some(name) => query.call(name),
        None => query.encode().to_vec(),
    };
    let response = world.sim.block_on(&world.hosts[1], async move {
        let stream = connect(&rt).await;
        stream.send(vec![encoded.into()]).await.unwrap();
        hear(&stream).await
    });
    let (head, json) = response.split_first_chunk().expect("an answer has a head");
    query.read(head, json)
}

#[test]
fn a_node_that_calls_is_told_why_it_is_no_member/*>a_node_that_announces_itself_learns_why_it_is_not_a_member*/() {
    let world = World::new(9, 2);
    let local = world.start(me(0, 0));
    let introduction =
        r#"{"incarnation":100,"name":"a","join":["a"],"cores":2,"versions":{"start":1,"end":1}}"#;
    let registry = Directories::default();
    registry.introduce(serde_json::from_str(introduction).unwrap());
    local.peers.share(&registry);
    let announce = |secret| {
        let response = asked(&world, secret, Some("d:9292"))?;
        Ok(response.refuses)
    };
    assert_eq!(announce("between us"), Ok(Some("it is starting".into())));
    registry.attend(|name| Some(format!("{name} has to wait")));
    assert_eq!(announce("between us"), Ok(Some("d:9292 has to wait".into())));
    assert_eq!(announce("another"), Err(Refusal::Secret));
    assert_eq!(asked(&world, "between us", None).unwrap().refuses, None);
}

#[test]
fn a_running_node_answers_questions() {
    let world = World::new(5, 2);
    let local = world.start(me(0, 0));
    let query = |secret| asked(&world, secret, None);
    assert_eq!(query("between us"), Err(Refusal::Starting));
    let introduction =
        r#"{"incarnation":100,"name":"a","join":["a"],"cores":2,"versions":{"start":1,"end":1}}"#;
    let introduction: Introduction = serde_json::from_str(introduction).unwrap();
    local.peers.introduce(introduction.clone());
    assert_eq!(query("between us"), Ok(introduction));
    assert_eq!(query("another"), Err(Refusal::Secret));
}

/// Sends raw bytes, checks that the connection is closed within `time`, and returns the response.
fn stranger/*>send_unauthenticated*/(bytes: &[u8], time: Range<Duration>) -> Vec<u8> {
    let world = World::new(6, 2);
    let local = world.start(me(0, 0));
    let rt = world.hosts[1].runtime(CoreId(0));
    let bytes = Bytes::copy_from_slice(bytes);
    let began = world.sim.now();
    let received = world.sim.block_on(&world.hosts[1], async move {
        let stream = connect(&rt).await;
        stream.send(vec![bytes]).await.unwrap();
        hear(&stream).await
    });
    let took = world.sim.now().since(began);
    assert!(time.contains(&took), "{took:?}");
    assert!(local.frames().is_empty());
    received
}

#[test]
fn a_stranger_gets_64_bytes_and_two_seconds() {
    let two_seconds = SECOND * 2..SECOND * 21 / 10;
    assert_eq!(stranger(b"", two_seconds.clone()), b"");
    assert_eq!(stranger(&[b'x'; HEAD_BYTES - 1], two_seconds.clone()), b"");
    let response = stranger(&[b'x'; 100_000], Duration::ZERO..MS * 100);
    assert_eq!(response, Refusal::Stranger.encode());
    // A client that follows the protocol, but lacks the secret.
    let mut hello = [0; HEAD_BYTES];
    hello[..8].copy_from_slice(b"corelog>");
    hello[8..24].copy_from_slice(&[1; 16]);
    hello[24..28].copy_from_slice(&1u32.to_le_bytes());
    hello[38] = 1;
    let received = stranger(&hello, two_seconds);
    assert_eq!(&received[..8], b"corelog>");
    let response = stranger(&[hello, [0; HEAD_BYTES]].concat(), Duration::ZERO..MS * 100);
    assert_eq!(response[HEAD_BYTES..], Refusal::Stranger.encode());
    let mut proof = [0; HEAD_BYTES];
    proof[..8].copy_from_slice(b"corelog#");
    let response = stranger(&[hello, proof].concat(), Duration::ZERO..MS * 100);
    assert_eq!(response[HEAD_BYTES..], Refusal::Secret.encode());
}

#[test]
fn nobody_is_let_in_before_somebody_hears_what_they_send/*>no_peer_is_accepted_before_a_receiver_is_attached*/() {
    let world = World::new(8, 2);
    let local = world.start(me(0, 0));
    let other = world.open(me(1, 0));
    let logged = warnings(|| {
        assert_eq!(send(&local, (1, 0), Lane::Urgent, 1, 10), Sent::Queued);
        // The sender learns that this frame is lost, and can send it again.
        world.until(SECOND, || local.log.with(|log| log.lost == [NodeId(1)]));
        assert_eq!(send(&other, (0, 0), Lane::Urgent, 2, 10), Sent::Queued);
        world.until(SECOND, || local.frames().len() == 1);
    });
    assert_eq!(logged, [""; 0], "every start has such a moment");
    assert_eq!(other.last_reach(0), None);
    other.attach();
    assert_eq!(other.last_reach(0), Some(Reach::Connected));
    world.until(SECOND, || {
        let _ = send(&local, (1, 0), Lane::Urgent, 3, 10);
        !other.frames().is_empty()
    });
}

#[test]
fn silent_connections_of_one_address_keep_no_node_out() {
    let world = World::new(6, 3);
    let local = world.start(me(0, 0));
    let rt = world.hosts[2].runtime(CoreId(0));
    for _ in 0..600 {
        let dialing = rt.clone();
        rt.spawn(async move { drop(hear(&connect(&dialing).await).await) });
    }
    world.sim.run_for(MS * 100);
    let other = world.start(me(1, 0));
    assert_eq!(send(&other, (0, 0), Lane::Urgent, 1, 10), Sent::Queued);
    world.until(MS * 500, || local.frames().len() == 1);
}
