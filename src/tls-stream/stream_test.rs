//! Tests both sides of a TLS connection, on the simulator and on the real runtimes.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{CoreId, Random, TimestampMs};
use corelog_rt::{CorePlan, Runtime, RuntimeKind, Stream, TcpStream};
use corelog_sim::Sim;
use corelog_tls::testing::TestAuthority;
use corelog_tls::{
    Acceptor, CertificateInfo, ClientAuth, Connector, HostNameCheck, TlsClientOptions,
    TlsServerOptions, TlsVersions, TrustStore, explain_error, is_alert, server_name,
};
use futures_lite::future::zip;

use crate::{MaybeTls, accept, connect, sniff};

const TIMEOUT: Duration = Duration::from_secs(60);

type HandshakeResult<S> = io::Result<MaybeTls<S>>;

/// The TLS configurations of a client and of the server that it connects to.
struct TlsConfigs {
    connector: Connector,
    acceptor: Acceptor,
}

/// Runs `main` on a simulated host, and returns the hash of the trace.
fn simulate<F: Future<Output = ()> + 'static>(seed: u64, main: impl FnOnce(Runtime) -> F) -> u64 {
    let sim = Sim::new(seed, corelog_sim::SimOptions::default());
    let host = sim.add_host();
    sim.block_on(&host, main(host.runtime(CoreId(0))));
    sim.trace_hash()
}

/// Returns options with which both sides present a certificate from `authority`.
fn mutual_tls_options(authority: &TestAuthority) -> (TlsClientOptions, TlsServerOptions) {
    let client = TlsClientOptions {
        trust: Some(authority.trust()),
        identity: Some(authority.issue("billing", &[]).identity()),
        ..TlsClientOptions::default()
    };
    let server = TlsServerOptions {
        client_auth: ClientAuth::Required,
        trust: Some(authority.trust()),
        ..TlsServerOptions::new(authority.issue("broker", &["broker"]).identity())
    };

    (client, server)
}

fn trust_in_both(first: &TestAuthority, second: &TestAuthority) -> TrustStore {
    TrustStore::from_pem((first.pem() + &second.pem()).as_bytes()).unwrap()
}

fn build_configs(client: &TlsClientOptions, server: &TlsServerOptions) -> TlsConfigs {
    TlsConfigs {
        connector: Connector::new(client).unwrap(),
        acceptor: Acceptor::new(server).unwrap(),
    }
}

/// Returns configurations with which both sides present a certificate from a new authority.
fn mutual_tls_configs(authority_name: &str) -> TlsConfigs {
    let (client, server) = mutual_tls_options(&TestAuthority::new(authority_name));
    build_configs(&client, &server)
}

/// Returns the client's and the server's end of a new loopback connection.
async fn socket_pair(rt: &Runtime) -> (TcpStream, TcpStream) {
    let listener = rt.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    let (client_socket, server_socket) =
        zip(rt.connect(listener.local_addr().unwrap()), listener.accept()).await;
    (client_socket.unwrap(), server_socket.unwrap())
}

/// Runs both sides of a handshake. Returns the client's and the server's result.
async fn handshake<S: Stream>(
    rt: &Runtime,
    configs: &TlsConfigs,
    ends: (S, S),
) -> (HandshakeResult<S>, HandshakeResult<S>) {
    let TlsConfigs { connector, acceptor } = configs;
    let (client_socket, server_socket) = ends;
    let client = connect(rt, connector, server_name("broker").unwrap(), client_socket, TIMEOUT);
    zip(client, accept(rt, acceptor, server_socket, TIMEOUT)).await
}

/// Returns a size from 1 byte to 256 KiB. Small sizes are as likely as large ones.
fn random_size(random: &mut Random) -> usize {
    let bits = random.below(19);
    1 + random.below(1 << bits) as usize
}

/// Sends random bytes in parts of random sizes, and asserts that they arrive unchanged.
async fn check_transfer(sender: &impl Stream, receiver: &impl Stream, seed: u64, bytes: usize) {
    let mut random = Random::new(seed);
    let mut payload = vec![0; bytes];
    random.fill(&mut payload);

    let mut rest = Bytes::from(payload.clone());
    let mut parts = vec![Bytes::new()];
    while !rest.is_empty() {
        parts.push(rest.split_to(random_size(&mut random).min(rest.len())));
    }

    let receiving = async {
        let mut received = Vec::new();
        while received.len() < bytes {
            let capacity = random_size(&mut random);
            let (count, buf) = receiver.recv(BytesMut::with_capacity(capacity)).await;
            assert!((1..=capacity).contains(&count.unwrap()), "seed {seed}");
            received.extend_from_slice(&buf);
        }
        received
    };

    let (sent, received) = zip(sender.send(parts), receiving).await;
    assert!(sent.is_ok() && received == payload, "seed {seed}");
}

/// Checks the client's certificate, a transfer in both directions, and `close_notify`.
async fn check_connection<S: Stream>(
    handshakes: (HandshakeResult<S>, HandshakeResult<S>),
    seed: u64,
    bytes: usize,
) {
    let (client, server) = handshakes;
    let client = client.unwrap();
    let server = server.unwrap();
    let leaf = CertificateInfo::parse(&server.peer_certificates()[0]).unwrap();
    assert_eq!(leaf.subject, "CN=billing");

    let to_server = check_transfer(&client, &server, seed, bytes);
    zip(to_server, check_transfer(&server, &client, !seed, bytes)).await;

    let MaybeTls::Tls(client) = client else {
        panic!("no TLS");
    };
    client.send_close_notify().await;
    assert_eq!(server.recv(BytesMut::with_capacity(1)).await.0.unwrap(), 0);
}

/// A socket that sends its data in fragments of random sizes, with pauses between them.
#[derive(Clone)]
struct FragmentingStream(TcpStream, Runtime);

impl Stream for FragmentingStream {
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
                let piece = rest.split_to(random_size(&mut random).min(rest.len()));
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

/// Checks a connection over fragmenting sockets. `seed` selects the TLS version and the record
/// size.
async fn check_fragmented_connection(rt: Runtime, seed: u64) {
    let mut options = mutual_tls_options(&TestAuthority::new("root"));
    options.0.versions = [TlsVersions::Tls12, TlsVersions::Tls13][seed as usize % 2];
    let TlsConfigs { connector, acceptor } = build_configs(&options.0, &options.1);

    // With records of 40 bytes, handshake messages span several records.
    let (record_bytes, bytes) = if seed % 4 < 2 { (None, 600_000) } else { (Some(40), 5_000) };
    let mut client = Arc::unwrap_or_clone(connector.config());
    let mut server = Arc::unwrap_or_clone(acceptor.config().unwrap());
    client.max_fragment_size = record_bytes;
    server.max_fragment_size = record_bytes;

    // Session tickets are handshake messages that arrive while the client is already sending.
    server.session_storage = rustls::server::ServerSessionMemoryCache::new(4);
    server.send_tls13_tickets = 4;

    let configs = TlsConfigs {
        connector: Connector::from_config(client),
        acceptor: Acceptor::from_config(server),
    };
    let (client_socket, server_socket) = socket_pair(&rt).await;
    let fragmenting = (
        FragmentingStream(client_socket, rt.clone()),
        FragmentingStream(server_socket, rt.clone()),
    );
    check_connection(handshake(&rt, &configs, fragmenting).await, seed, bytes).await;
}

#[test]
fn bytes_arrive_in_order_however_they_are_torn_and_a_seed_replays() {
    for seed in 0..12 {
        let run = || simulate(seed, |rt| check_fragmented_connection(rt, seed));
        assert_eq!(run(), run(), "seed {seed}");
    }
}

#[test]
fn bytes_arrive_in_order_on_the_real_runtimes() {
    for kind in [RuntimeKind::Ring, RuntimeKind::Glommio, RuntimeKind::Epoll] {
        let core = CoreId(0);
        let cpu = None;
        let main = |rt| async move {
            let configs = mutual_tls_configs("root");
            check_connection(handshake(&rt, &configs, socket_pair(&rt).await).await, 1, 8 << 20)
                .await;
        };

        let plans = vec![CorePlan { core, cpu }];
        let cores = corelog_rt::start(kind, plans, corelog_rt::RuntimeOptions::default(), main);
        cores.unwrap().join();
    }
}

/// Connects with options that `change` has modified, and checks the client's and the server's error
/// message. An empty string expects success.
fn check(
    change: impl FnOnce(&TestAuthority, &mut TlsClientOptions, &mut TlsServerOptions),
    expected: [&'static str; 2],
) {
    let authority = TestAuthority::new("root");
    let mut options = mutual_tls_options(&authority);
    change(&authority, &mut options.0, &mut options.1);

    simulate(1, |rt| async move {
        let (client, server) =
            handshake(&rt, &build_configs(&options.0, &options.1), socket_pair(&rt).await).await;
        let server = async { server?.send(vec![Bytes::from_static(b"x")]).await }.await;
        let client = async { client?.recv(BytesMut::with_capacity(1)).await.0.map(drop) }.await;

        for (outcome, fragment) in [client, server].into_iter().zip(expected) {
            let message = outcome.map_or_else(|error| explain_error(&error), |()| String::new());
            assert!(
                message.contains(fragment) && message.is_empty() == fragment.is_empty(),
                "{message}"
            );
        }
    });
}

#[test]
fn foreign_expired_and_missing_certificates_are_refused_with_the_reason() {
    const FOREIGN: &str = "not signed by a trusted authority";
    const REFUSES: &str = "refuses this side's certificate";

    let foreign = || TestAuthority::new("root").issue("broker", &["broker"]).identity();
    let expired = |authority: &TestAuthority| {
        authority.issue_until("x", &["broker"], TimestampMs(1000)).identity()
    };

    check(|_, _, _| {}, ["", ""]);
    check(|_, _, server| server.identity = foreign(), [FOREIGN, REFUSES]);
    check(|_, client, _| client.identity = Some(foreign()), [REFUSES, FOREIGN]);
    check(|ca, _, server| server.identity = expired(ca), ["expired on 1970-01-01", "has expired"]);
    check(
        |ca, client, _| client.identity = Some(expired(ca)),
        ["has expired", "expired on 1970-01-01"],
    );
    check(|_, client, _| client.identity = None, ["requires a certificate", "sent no certificate"]);

    for (identity, expected) in [(None, ["", ""]), (Some(foreign()), [REFUSES, FOREIGN])] {
        check(
            |_, client, server| {
                (client.identity, server.client_auth) = (identity, ClientAuth::Requested)
            },
            expected,
        );
    }

    // This date has passed in real time. The simulated clock applies, which is earlier in 2023.
    let later = TimestampMs(1_700_100_000_000);
    check(
        |ca, _, server| server.identity = ca.issue_until("x", &["broker"], later).identity(),
        ["", ""],
    );
}

#[test]
fn without_the_check_of_the_name_the_chain_is_still_checked() {
    let misnamed = |authority: &TestAuthority| authority.issue("x", &["other"]).identity();
    check(|ca, _, server| server.identity = misnamed(ca), ["does not name broker", "refuses"]);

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
        let [old, new] = ["old", "new"].map(TestAuthority::new);
        let (client, server) = mutual_tls_options(&old);
        let configs = build_configs(&client, &server);
        let old_connection = handshake(&rt, &configs, socket_pair(&rt).await).await;

        let (client, mut server) = mutual_tls_options(&new);
        server.trust = Some(trust_in_both(&old, &new));
        configs.acceptor.replace(&server).unwrap();
        assert!(handshake(&rt, &configs, socket_pair(&rt).await).await.0.is_err());

        configs.connector.replace(&client).unwrap();
        check_connection(handshake(&rt, &configs, socket_pair(&rt).await).await, 1, 100).await;
        check_connection(old_connection, 1, 100).await;
    });
}

#[test]
fn an_authority_that_leaves_the_trust_store_ends_only_the_connections_of_its_clients() {
    simulate(1, |rt| async move {
        let [kept, removed] = ["kept", "removed"].map(TestAuthority::new);
        let (mut client, mut server) = mutual_tls_options(&kept);
        server.trust = Some(trust_in_both(&kept, &removed));
        let configs = build_configs(&client, &server);
        let kept_connection = handshake(&rt, &configs, socket_pair(&rt).await).await;

        client.identity = Some(removed.issue("billing", &[]).identity());
        configs.connector.replace(&client).unwrap();
        let (client_end, server_end) = handshake(&rt, &configs, socket_pair(&rt).await).await;
        let (client_end, server_end) = (client_end.unwrap(), server_end.unwrap());
        check_transfer(&client_end, &server_end, 1, 100).await;

        // The server already waits for a request when the trust store changes.
        server.trust = Some(kept.trust());
        let late_request = async {
            configs.acceptor.replace(&server).unwrap();
            client_end.send(vec![Bytes::from_static(b"x")]).await.unwrap();
        };
        let ((received, request), ()) =
            zip(server_end.recv(BytesMut::with_capacity(9)), late_request).await;

        assert!(
            explain_error(&received.unwrap_err()).contains("not signed by a trusted authority")
        );
        assert!(request.is_empty());
        assert!(server_end.send(vec![Bytes::from_static(b"x")]).await.is_err());
        check_connection(kept_connection, 1, 100).await;
    });
}

#[test]
fn a_server_takes_a_certificate_of_two_records_and_no_larger_one() {
    // Each name takes 50 bytes of the certificate.
    for (name_count, is_accepted) in [(500, true), (1000, false)] {
        simulate(1, |rt| async move {
            let authority = TestAuthority::new("root");
            let (mut client, server) = mutual_tls_options(&authority);
            let names = Vec::from_iter((0..name_count).map(|index| format!("h{index:047}")));
            let names = Vec::from_iter(names.iter().map(String::as_str));
            client.identity = Some(authority.issue("billing", &names).identity());

            let configs = build_configs(&client, &server);
            let (_client_end, server_end) = handshake(&rt, &configs, socket_pair(&rt).await).await;
            assert_eq!(server_end.is_ok(), is_accepted, "{name_count} names");
        });
    }
}

#[test]
fn a_plain_client_gets_an_alert_and_a_silent_one_a_deadline() {
    simulate(1, |rt| async move {
        let TlsConfigs { acceptor, .. } = mutual_tls_configs("root");

        let (client_socket, server_socket) = socket_pair(&rt).await;
        client_socket.send(vec![Bytes::from_static(&[0])]).await.unwrap();
        let error = accept(&rt, &acceptor, server_socket, TIMEOUT).await.err().unwrap();
        assert!(explain_error(&error).contains("does not use TLS"));
        assert!(is_alert(&client_socket.recv(BytesMut::with_capacity(9)).await.1));

        let (client_socket, server_socket) = socket_pair(&rt).await;
        client_socket.send(vec![Bytes::from_static(&[0x16, 3, 1])]).await.unwrap();
        let error = accept(&rt, &acceptor, server_socket, TIMEOUT).await.err().unwrap();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        assert_eq!(client_socket.recv(BytesMut::with_capacity(9)).await.0.unwrap(), 0);
    });
}

#[test]
fn a_forged_record_ends_the_stream_for_good() {
    simulate(1, |rt| async move {
        let configs = mutual_tls_configs("root");
        let (client_socket, server_socket) = socket_pair(&rt).await;
        let (client, server) =
            handshake(&rt, &configs, (client_socket.clone(), server_socket)).await;
        let client = client.unwrap();
        let server = server.unwrap();

        let forged = [&[0x17, 3, 3, 0, 40][..], &[7; 40]].concat();
        client_socket.send(vec![forged.into()]).await.unwrap();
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
        let TlsConfigs { connector, acceptor } = mutual_tls_configs("root");

        let (client_socket, server_socket) = socket_pair(&rt).await;
        let server = async {
            let sniffed = sniff(server_socket).await?;
            assert!(sniffed.is_tls());
            sniffed.accept(&rt, &acceptor, TIMEOUT).await
        };
        let client =
            connect(&rt, &connector, server_name("broker").unwrap(), client_socket, TIMEOUT);
        check_connection(zip(client, server).await, 1, 100).await;

        let (client_socket, server_socket) = socket_pair(&rt).await;
        client_socket.send(vec![Bytes::from_static(b"c")]).await.unwrap();
        let sniffed = sniff(server_socket).await.unwrap();
        assert!(!sniffed.is_tls());
        let plain = sniffed.into_plaintext();
        assert_eq!(plain.recv(BytesMut::with_capacity(9)).await.1, "c");
        check_transfer(&client_socket, &plain, 1, 100).await;
    });
}
