//! Both sides of a connection, on the simulator and on the real runtimes.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{CoreId, Random, TimestampMs};
use corelog_rt::{CorePlan, Runtime, RuntimeKind, Stream, TcpStream};
use corelog_sim::Sim;
use corelog_tls::testing::TestAuthority;
use corelog_tls::{
    Acceptor, Certificate, ClientAuth, ClientOptions, Connector, HostNameCheck, ServerOptions,
    Versions, explain, is_alert, server_name,
};
use futures_lite::future::zip;

use crate::{MaybeTls, accept, connect, sniff};

const WAIT: Duration = Duration::from_secs(60);

type Opened<S> = io::Result<MaybeTls<S>>;

fn simulate<F: Future<Output = ()> + 'static>(seed: u64, main: impl FnOnce(Runtime) -> F) -> u64 {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let host = sim.add_host();
    sim.block_on(&host, main(host.runtime(CoreId(0))));
    sim.trace_hash()
}

/// Both show a certificate of the authority.
fn options(authority: &TestAuthority) -> (ClientOptions, ServerOptions) {
    let client = ClientOptions {
        trust: Some(authority.trust()),
        identity: Some(authority.issue("billing", &[]).identity()),
        ..ClientOptions::default()
    };
    let server = ServerOptions {
        client_auth: ClientAuth::Required,
        trust: Some(authority.trust()),
        ..ServerOptions::new(authority.issue("broker", &["broker"]).identity())
    };
    (client, server)
}

fn sides((client, server): &(ClientOptions, ServerOptions)) -> (Connector, Acceptor) {
    (
        Connector::new(client).unwrap(),
        Acceptor::new(server).unwrap(),
    )
}

async fn sockets(rt: &Runtime) -> (TcpStream, TcpStream) {
    let listener = rt.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    let (near, far) = zip(
        rt.connect(listener.local_addr().unwrap()),
        listener.accept(),
    )
    .await;
    (near.unwrap(), far.unwrap())
}

async fn shake<S: Stream>(
    rt: &Runtime,
    (connector, acceptor): &(Connector, Acceptor),
    (near, far): (S, S),
) -> (Opened<S>, Opened<S>) {
    let client = connect(rt, connector, server_name("broker").unwrap(), near, WAIT);
    zip(client, accept(rt, acceptor, far, WAIT)).await
}

/// A size from 1 to 256 KiB, small as often as large.
fn size(random: &mut Random) -> usize {
    let bits = random.below(19);
    1 + random.below(1 << bits) as usize
}

async fn transfer(from: &impl Stream, to: &impl Stream, seed: u64, bytes: usize) {
    let mut random = Random::new(seed);
    let mut all = vec![0; bytes];
    random.fill(&mut all);
    let mut rest = Bytes::from(all.clone());
    let mut parts = vec![Bytes::new()];
    while !rest.is_empty() {
        parts.push(rest.split_to(size(&mut random).min(rest.len())));
    }
    let receiving = async {
        let mut received = Vec::new();
        while received.len() < bytes {
            let capacity = size(&mut random);
            let (count, buf) = to.recv(BytesMut::with_capacity(capacity)).await;
            assert!((1..=capacity).contains(&count.unwrap()), "seed {seed}");
            received.extend_from_slice(&buf);
        }
        received
    };
    let (sent, received) = zip(from.send(parts), receiving).await;
    assert!(sent.is_ok() && received == all, "seed {seed}");
}

async fn converse<S: Stream>((client, server): (Opened<S>, Opened<S>), seed: u64, bytes: usize) {
    let client = client.unwrap();
    let server = server.unwrap();
    let leaf = Certificate::parse(&server.peer_certificates()[0]).unwrap();
    assert_eq!(leaf.subject, "CN=billing");
    let there = transfer(&client, &server, seed, bytes);
    zip(there, transfer(&server, &client, !seed, bytes)).await;
    let MaybeTls::Tls(client) = client else {
        panic!("no TLS");
    };
    client.notify_close().await;
    assert_eq!(server.recv(BytesMut::with_capacity(1)).await.0.unwrap(), 0);
}

/// Delivers what is sent in pieces of any size, with pauses.
#[derive(Clone)]
struct Torn(TcpStream, Runtime);

impl Stream for Torn {
    fn peer_addr(&self) -> std::net::SocketAddr {
        self.0.peer_addr()
    }

    fn recv(&self, buf: BytesMut) -> impl Future<Output = (io::Result<usize>, BytesMut)> + 'static {
        self.0.recv(buf)
    }

    fn send(&self, parts: Vec<Bytes>) -> impl Future<Output = io::Result<()>> + 'static {
        let Self(socket, rt) = self.clone();
        let mut rest = Bytes::from(parts.concat());
        async move {
            let mut random = Random::new(rt.random());
            while !rest.is_empty() {
                let piece = rest.split_to(size(&mut random).min(rest.len()));
                socket.send(vec![piece]).await?;
                rt.sleep(Duration::from_millis(1)).await;
            }
            Ok(())
        }
    }

    fn close(&self) {
        self.0.close();
    }
}

async fn torn_conversation(rt: Runtime, seed: u64) {
    let mut options = options(&TestAuthority::new("root"));
    options.0.versions = [Versions::Tls12, Versions::Tls13][seed as usize % 2];
    let (connector, acceptor) = sides(&options);
    // Such records are smaller than the messages of a handshake.
    let (record_bytes, bytes) = if seed % 4 < 2 {
        (None, 600_000)
    } else {
        (Some(40), 5_000)
    };
    let mut client = Arc::unwrap_or_clone(connector.config());
    let mut server = Arc::unwrap_or_clone(acceptor.config().unwrap());
    (client.max_fragment_size, server.max_fragment_size) = (record_bytes, record_bytes);
    // Tickets are messages of the handshake that come while the client sends already.
    server.session_storage = rustls::server::ServerSessionMemoryCache::new(4);
    server.send_tls13_tickets = 4;
    let sides = (
        Connector::from_config(client),
        Acceptor::from_config(server),
    );
    let (near, far) = sockets(&rt).await;
    let torn = (Torn(near, rt.clone()), Torn(far, rt.clone()));
    converse(shake(&rt, &sides, torn).await, seed, bytes).await;
}

#[test]
fn bytes_arrive_in_order_however_they_are_torn_and_a_seed_replays() {
    for seed in 0..12 {
        let run = || simulate(seed, |rt| torn_conversation(rt, seed));
        assert_eq!(run(), run(), "seed {seed}");
    }
}

#[test]
fn bytes_arrive_in_order_on_the_real_runtimes() {
    for kind in [RuntimeKind::Ring, RuntimeKind::Glommio, RuntimeKind::Epoll] {
        let core = CoreId(0);
        let cpu = None;
        let main = |rt| async move {
            let sides = sides(&options(&TestAuthority::new("root")));
            converse(shake(&rt, &sides, sockets(&rt).await).await, 1, 8 << 20).await;
        };
        let plans = vec![CorePlan { core, cpu }];
        let cores = corelog_rt::start(kind, plans, corelog_rt::Options::default(), main);
        cores.unwrap().join();
    }
}

/// What the client and the server say after a change of their options. Empty if a byte came through.
fn check(
    change: impl FnOnce(&TestAuthority, &mut ClientOptions, &mut ServerOptions),
    expected: [&'static str; 2],
) {
    let authority = TestAuthority::new("root");
    let mut options = options(&authority);
    change(&authority, &mut options.0, &mut options.1);
    simulate(1, |rt| async move {
        let (client, server) = shake(&rt, &sides(&options), sockets(&rt).await).await;
        let server = async { server?.send(vec![Bytes::from_static(b"x")]).await }.await;
        let client = async { client?.recv(BytesMut::with_capacity(1)).await.0.map(drop) }.await;
        for (outcome, expected) in [client, server].into_iter().zip(expected) {
            let said = outcome.map_or_else(|error| explain(&error), |()| String::new());
            assert!(
                said.contains(expected) && said.is_empty() == expected.is_empty(),
                "{said}"
            );
        }
    });
}

#[test]
fn foreign_expired_and_missing_certificates_are_refused_with_the_reason() {
    const FOREIGN: &str = "not signed by a trusted authority";
    const REFUSES: &str = "refuses this side's certificate";
    let foreign = || {
        TestAuthority::new("root")
            .issue("broker", &["broker"])
            .identity()
    };
    let old = |authority: &TestAuthority| {
        authority
            .issue_until("x", &["broker"], TimestampMs(1000))
            .identity()
    };
    check(|_, _, _| {}, ["", ""]);
    check(
        |_, _, server| server.identity = foreign(),
        [FOREIGN, REFUSES],
    );
    check(
        |_, client, _| client.identity = Some(foreign()),
        [REFUSES, FOREIGN],
    );
    check(
        |ca, _, server| server.identity = old(ca),
        ["expired on 1970-01-01", "has expired"],
    );
    check(
        |ca, client, _| client.identity = Some(old(ca)),
        ["has expired", "expired on 1970-01-01"],
    );
    check(
        |_, client, _| client.identity = None,
        ["requires a certificate", "sent no certificate"],
    );
    for (identity, expected) in [(None, ["", ""]), (Some(foreign()), [REFUSES, FOREIGN])] {
        check(
            |_, client, server| {
                (client.identity, server.client_auth) = (identity, ClientAuth::Requested)
            },
            expected,
        );
    }
    // The simulation's clock stands in 2023, and it counts.
    let later = TimestampMs(1_700_100_000_000);
    check(
        |ca, _, server| server.identity = ca.issue_until("x", &["broker"], later).identity(),
        ["", ""],
    );
}

#[test]
fn without_the_check_of_the_name_the_chain_is_still_checked() {
    let misnamed = |authority: &TestAuthority| authority.issue("x", &["other"]).identity();
    check(
        |ca, _, server| server.identity = misnamed(ca),
        ["does not name broker", "refuses"],
    );
    let off = HostNameCheck::Off;
    check(
        |ca, client, server| (client.host_name_check, server.identity) = (off, misnamed(ca)),
        ["", ""],
    );
    let foreign = misnamed(&TestAuthority::new("other"));
    check(
        |_, client, server| (client.host_name_check, server.identity) = (off, foreign),
        ["not signed", "refuses"],
    );
}

#[test]
fn a_replaced_certificate_counts_for_new_connections_and_leaves_old_ones() {
    simulate(1, |rt| async move {
        let sides = sides(&options(&TestAuthority::new("old")));
        let before = shake(&rt, &sides, sockets(&rt).await).await;
        let (client, server) = options(&TestAuthority::new("new"));
        sides.1.replace(&server).unwrap();
        assert!(shake(&rt, &sides, sockets(&rt).await).await.0.is_err());
        sides.0.replace(&client).unwrap();
        converse(shake(&rt, &sides, sockets(&rt).await).await, 1, 100).await;
        converse(before, 1, 100).await;
    });
}

#[test]
fn a_plain_client_gets_an_alert_and_a_silent_one_a_deadline() {
    simulate(1, |rt| async move {
        let (_, acceptor) = sides(&options(&TestAuthority::new("root")));
        let (near, far) = sockets(&rt).await;
        near.send(vec![Bytes::from_static(&[0])]).await.unwrap();
        let error = accept(&rt, &acceptor, far, WAIT).await.err().unwrap();
        assert!(explain(&error).contains("does not speak TLS"));
        assert!(is_alert(&near.recv(BytesMut::with_capacity(9)).await.1));
        let (near, far) = sockets(&rt).await;
        near.send(vec![Bytes::from_static(&[0x16, 3, 1])])
            .await
            .unwrap();
        let error = accept(&rt, &acceptor, far, WAIT).await.err().unwrap();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        assert_eq!(near.recv(BytesMut::with_capacity(9)).await.0.unwrap(), 0);
    });
}

#[test]
fn a_forged_record_ends_the_stream_for_good() {
    simulate(1, |rt| async move {
        let sides = sides(&options(&TestAuthority::new("root")));
        let (near, far) = sockets(&rt).await;
        let (client, server) = shake(&rt, &sides, (near.clone(), far)).await;
        let client = client.unwrap();
        let server = server.unwrap();
        let forged = [&[0x17, 3, 3, 0, 40][..], &[7; 40]].concat();
        near.send(vec![forged.into()]).await.unwrap();
        client.send(vec![Bytes::from_static(b"x")]).await.unwrap();
        for _ in 0..2 {
            let (received, _) = server.recv(BytesMut::with_capacity(9)).await;
            assert_eq!(received.unwrap_err().kind(), ErrorKind::InvalidData);
        }
        assert!(server.send(vec![Bytes::from_static(b"x")]).await.is_err());
    });
}

#[test]
fn one_port_serves_clients_with_and_without_tls() {
    simulate(1, |rt| async move {
        let (connector, acceptor) = sides(&options(&TestAuthority::new("root")));
        let (near, far) = sockets(&rt).await;
        let server = async {
            let sniffed = sniff(far).await?;
            assert!(sniffed.is_tls());
            sniffed.accept(&rt, &acceptor, WAIT).await
        };
        let client = connect(&rt, &connector, server_name("broker").unwrap(), near, WAIT);
        converse(zip(client, server).await, 1, 100).await;
        let (near, far) = sockets(&rt).await;
        near.send(vec![Bytes::from_static(b"c")]).await.unwrap();
        let sniffed = sniff(far).await.unwrap();
        assert!(!sniffed.is_tls());
        let plain = sniffed.plain();
        assert_eq!(plain.recv(BytesMut::with_capacity(9)).await.1, "c");
        transfer(&near, &plain, 1, 100).await;
    });
}
