//! Who is let in, who is not, and what is said about it.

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
struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The warnings that are logged meanwhile.
fn warnings(run: impl FnOnce()) -> Vec<String> {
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

/// Node 0 wants to talk to a node 1 that is not as it should be.
fn check(change: impl Fn(&mut Me), refusal: Refusal) {
    let world = World::new(1, 2);
    let mut theirs = me(1, 0);
    change(&mut theirs);
    let said = warnings(|| {
        let one = world.start(me(0, 0));
        let other = world.start(theirs);
        for round in 0..100 {
            let _ = send(&one, (1, 0), Lane::Urgent, round, 10);
            let _ = send(&other, (0, 0), Lane::Bulk, round, 10);
            world.sim.run_for(MS * 50);
        }
        assert!(one.frames().is_empty() && other.frames().is_empty());
        let lost = Some(Reach::Lost);
        assert_eq!((one.last_reach(1), other.last_reach(0)), (lost, lost));
    });
    let sentence = refusal.to_string();
    assert!(
        said.iter().all(|line| line.contains(&sentence)),
        "{said:#?}"
    );
    let about = |node: &str| said.iter().filter(|line| line.contains(node)).count();
    assert_eq!(
        (about("node=0"), about("node=1"), said.len()),
        (1, 1, 2),
        "{said:#?}"
    );
}

#[test]
fn both_sides_say_once_why_they_do_not_match() {
    check(|me| me.secret = Secret::new("another"), Refusal::Secret);
    check(|me| me.secret = Secret::default(), Refusal::Secret);
    check(|me| me.cluster = [2; 16], Refusal::Cluster);
    check(|me| me.incarnation = 999, Refusal::Incarnation);
    check(|me| me.versions = 2..=3, Refusal::Versions);
}

#[test]
fn versions_that_overlap_will_do() {
    let world = World::new(2, 2);
    let with = |node, versions| Me {
        versions,
        ..me(node, 0)
    };
    let one = world.start(with(0, 1..=3));
    let other = world.start(with(1, 3..=4));
    assert_eq!(send(&one, (1, 0), Lane::Urgent, 1, 10), Sent::Queued);
    world.until(SECOND, || other.frames().len() == 1);
}

#[test]
fn another_node_at_the_address_gets_nothing() {
    let world = World::new(3, 3);
    let one = world.start(me(0, 0));
    let third = world.start(me(2, 0));
    let wrong = Place {
        address: place(NodeId(2)).address,
        ..place(NodeId(1))
    };
    one.peers.know(NodeId(1), wrong);
    let said = warnings(|| {
        for round in 0..20 {
            let _ = send(&one, (1, 0), Lane::Urgent, round, 10);
            world.sim.run_for(MS * 50);
        }
    });
    assert_eq!(said.len(), 2, "{said:#?}");
    assert!(
        said.iter()
            .all(|line| line.contains("listens at the address"))
    );
    assert!(third.frames().is_empty());
}

#[test]
fn a_new_data_directory_is_let_in_once_the_cluster_knows_it() {
    let world = World::new(4, 2);
    let one = world.start(me(0, 0));
    let other = world.start(me(1, 0));
    assert_eq!(send(&one, (1, 0), Lane::Bulk, 1, 10), Sent::Queued);
    assert_eq!(send(&other, (0, 0), Lane::Bulk, 1, 10), Sent::Queued);
    let mut came = 0;
    world.until(SECOND, || {
        came += one.frames().len() + other.frames().len();
        came == 2
    });
    world.hosts[1].kill();
    let renewed = Me {
        incarnation: 999,
        ..me(1, 0)
    };
    let renewed = world.start(renewed);
    // Whether a connection was tried before the new process listened is up to the seed.
    world.until(SECOND, || one.last_reach(1) != Some(Reach::Connected));
    let _ = send(&renewed, (0, 0), Lane::Urgent, 2, 10);
    let _ = send(&one, (1, 0), Lane::Urgent, 2, 10);
    world.sim.run_for(SECOND);
    assert!(one.frames().is_empty() && renewed.frames().is_empty());
    let known = Place {
        incarnation: 999,
        ..place(NodeId(1))
    };
    one.peers.know(NodeId(1), known);
    let _ = send(&renewed, (0, 0), Lane::Urgent, 3, 10);
    assert_eq!(send(&one, (1, 0), Lane::Urgent, 3, 10), Sent::Queued);
    world.until(SECOND, || renewed.frames().len() == 1);
    // And out again, while it is connected.
    one.peers.know(NodeId(1), place(NodeId(1)));
    world.until(MS * 100, || one.last_reach(1) == Some(Reach::Lost));
}

async fn connect(rt: &Runtime) -> TcpStream {
    rt.connect(place(NodeId(0)).address).await.unwrap()
}

/// All that comes until the other side closes.
async fn hear(stream: &TcpStream) -> Vec<u8> {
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

/// What node 0 answers to a question, or to a call of this name.
fn asked(world: &World, secret: &str, call: Option<&str>) -> Result<Introduction, Refusal> {
    let rt = world.hosts[1].runtime(CoreId(0));
    let question = Question::new([7; 16], Secret::new(secret));
    let asks = match call {
        Some(name) => question.call(name),
        None => question.encode().to_vec(),
    };
    let answer = world.sim.block_on(&world.hosts[1], async move {
        let stream = connect(&rt).await;
        stream.send(vec![asks.into()]).await.unwrap();
        hear(&stream).await
    });
    let (head, json) = answer.split_first_chunk().expect("an answer has a head");
    question.read(head, json)
}

#[test]
fn a_node_that_calls_is_told_why_it_is_no_member() {
    let world = World::new(9, 2);
    let one = world.start(me(0, 0));
    let about =
        r#"{"incarnation":100,"name":"a","join":["a"],"cores":2,"versions":{"start":1,"end":1}}"#;
    let all = Directories::default();
    all.introduce(serde_json::from_str(about).unwrap());
    one.peers.share(&all);
    let calls = |secret| {
        let told = asked(&world, secret, Some("d:9292"))?;
        Ok(told.refuses)
    };
    assert_eq!(calls("between us"), Ok(Some("it is starting".into())));
    all.attend(|name| Some(format!("{name} has to wait")));
    assert_eq!(calls("between us"), Ok(Some("d:9292 has to wait".into())));
    assert_eq!(calls("another"), Err(Refusal::Secret));
    assert_eq!(asked(&world, "between us", None).unwrap().refuses, None);
}

#[test]
fn a_running_node_answers_questions() {
    let world = World::new(5, 2);
    let one = world.start(me(0, 0));
    let ask = |secret| asked(&world, secret, None);
    assert_eq!(ask("between us"), Err(Refusal::Starting));
    let about =
        r#"{"incarnation":100,"name":"a","join":["a"],"cores":2,"versions":{"start":1,"end":1}}"#;
    let about: Introduction = serde_json::from_str(about).unwrap();
    one.peers.introduce(about.clone());
    assert_eq!(ask("between us"), Ok(about));
    assert_eq!(ask("another"), Err(Refusal::Secret));
}

/// A stranger says something, and is closed within this time.
fn stranger(says: &[u8], time: Range<Duration>) -> Vec<u8> {
    let world = World::new(6, 2);
    let one = world.start(me(0, 0));
    let rt = world.hosts[1].runtime(CoreId(0));
    let says = Bytes::copy_from_slice(says);
    let began = world.sim.now();
    let heard = world.sim.block_on(&world.hosts[1], async move {
        let stream = connect(&rt).await;
        stream.send(vec![says]).await.unwrap();
        hear(&stream).await
    });
    let took = world.sim.now().since(began);
    assert!(time.contains(&took), "{took:?}");
    assert!(one.frames().is_empty());
    heard
}

#[test]
fn a_stranger_gets_64_bytes_and_two_seconds() {
    let two_seconds = SECOND * 2..SECOND * 21 / 10;
    assert_eq!(stranger(b"", two_seconds.clone()), b"");
    assert_eq!(stranger(&[b'x'; HEAD_BYTES - 1], two_seconds.clone()), b"");
    let told = stranger(&[b'x'; 100_000], Duration::ZERO..MS * 100);
    assert_eq!(told, Refusal::Stranger.encode());
    // One who knows what to say, but not the secret.
    let mut hello = [0; HEAD_BYTES];
    hello[..8].copy_from_slice(b"corelog>");
    hello[8..24].copy_from_slice(&[1; 16]);
    hello[24..28].copy_from_slice(&1u32.to_le_bytes());
    hello[38] = 1;
    let heard = stranger(&hello, two_seconds);
    assert_eq!(&heard[..8], b"corelog>");
    let told = stranger(&[hello, [0; HEAD_BYTES]].concat(), Duration::ZERO..MS * 100);
    assert_eq!(told[HEAD_BYTES..], Refusal::Stranger.encode());
    let mut proof = [0; HEAD_BYTES];
    proof[..8].copy_from_slice(b"corelog#");
    let told = stranger(&[hello, proof].concat(), Duration::ZERO..MS * 100);
    assert_eq!(told[HEAD_BYTES..], Refusal::Secret.encode());
}

#[test]
fn nobody_is_let_in_before_somebody_hears_what_they_send() {
    let world = World::new(8, 2);
    let one = world.start(me(0, 0));
    let other = world.open(me(1, 0));
    let said = warnings(|| {
        assert_eq!(send(&one, (1, 0), Lane::Urgent, 1, 10), Sent::Queued);
        // The sender learns that this frame is lost, and can send it again.
        world.until(SECOND, || one.log.with(|log| log.lost == [NodeId(1)]));
        assert_eq!(send(&other, (0, 0), Lane::Urgent, 2, 10), Sent::Queued);
        world.until(SECOND, || one.frames().len() == 1);
    });
    assert_eq!(said, [""; 0], "every start has such a moment");
    assert_eq!(other.last_reach(0), None);
    other.attach();
    assert_eq!(other.last_reach(0), Some(Reach::Connected));
    world.until(SECOND, || {
        let _ = send(&one, (1, 0), Lane::Urgent, 3, 10);
        !other.frames().is_empty()
    });
}

#[test]
fn silent_connections_of_one_address_keep_no_node_out() {
    let world = World::new(6, 3);
    let one = world.start(me(0, 0));
    let rt = world.hosts[2].runtime(CoreId(0));
    for _ in 0..600 {
        let dialing = rt.clone();
        rt.spawn(async move { drop(hear(&connect(&dialing).await).await) });
    }
    world.sim.run_for(MS * 100);
    let other = world.start(me(1, 0));
    assert_eq!(send(&other, (0, 0), Lane::Urgent, 1, 10), Sent::Queued);
    world.until(MS * 500, || one.frames().len() == 1);
}
