//! Tests of a TLS listener, with in-memory sockets and virtual time.

use std::io::{Read, Write};

use bytes::Bytes;
use corelog_tls::rustls::ClientConnection;
use corelog_tls::testing::TestAuthority;
use corelog_tls::{
    Acceptor, ClientAuth, Connector, KeyWithChain, TlsClientOptions, TlsServerOptions, is_alert,
    server_name,
};

use super::connection_test::SECOND;
use super::testing::{MemoryClient, TestRuntime};
use super::{
    ClientListener, ClientSession, ListenerBudget, ListenerOptions, Reply, RequestEffect,
    RequestFrame, RequestOrdering, RequestService, ResponseFrame, Started,
};
use crate::tls::{CertificateAuth, ListenerTls};

const REQUEST: &[u8] = b"\0\0\0\x0awho am i? ";

/// A service that responds with the client's principal and its number of certificates.
struct WhoAmIService(ClientSession);

impl RequestService for WhoAmIService {
    type Submitted = Reply;

    fn ordering(&self, _: &[u8]) -> RequestOrdering {
        RequestOrdering::Exclusive
    }

    fn effect(&self, _: &[u8]) -> RequestEffect {
        RequestEffect::None
    }

    async fn start(&self, _: RequestFrame) -> Started<Reply> {
        let text = format!("{} {}", self.0.principal(), self.0.certificates().len());
        let response = ResponseFrame {
            parts: vec![Bytes::from(text)],
            credit: None,
            throttle: std::time::Duration::ZERO,
        };
        Started::Done(Reply::Send(response))
    }

    async fn finish(&self, reply: Reply) -> Reply {
        reply
    }
}

/// A TLS listener on the test runtime, and the authority that it trusts.
struct TlsFixture {
    rt: TestRuntime,
    listener: ClientListener,
    authority: TestAuthority,
}

impl TlsFixture {
    fn new(client_auth: ClientAuth) -> Self {
        let rt = TestRuntime::new();
        let authority = TestAuthority::new("root");
        let server = TlsServerOptions {
            client_auth,
            trust: Some(authority.trust()),
            ..TlsServerOptions::new(authority.issue("broker", &["broker"]).identity())
        };
        let names =
            matches!(client_auth, ClientAuth::Requested | ClientAuth::Required).then(|| {
                CertificateAuth {
                    rules: "RULE:CN=app-(.*)/$1/".parse().unwrap(),
                    is_required: client_auth == ClientAuth::Required,
                    accepts_node_keys: false,
                }
            });
        let options = ListenerOptions {
            tls: Some(ListenerTls::new("SSL", Acceptor::new(&server).unwrap(), names)),
            ..ListenerOptions::default()
        };

        let address = "127.0.0.1:0".parse().unwrap();
        let budget = ListenerBudget::new(&options);
        let services = |session, _: &_| WhoAmIService(session);
        let listener = ClientListener::listen(
            rt.handle(),
            address,
            options,
            budget,
            crate::kafka::FRAMING,
            services,
        );
        let listener = futures_lite::future::block_on(listener).unwrap();

        Self { rt, listener, authority }
    }

    /// Connects from `host`, and returns the socket and a TLS client that has not sent anything
    /// yet.
    fn connect(
        &self,
        host: u8,
        identity: Option<KeyWithChain>,
    ) -> (MemoryClient, ClientConnection) {
        let options = TlsClientOptions {
            trust: Some(self.authority.trust()),
            identity,
            ..TlsClientOptions::default()
        };

        let config = Connector::new(&options).unwrap().config();
        let tls = ClientConnection::new(config, server_name("broker").unwrap());
        (self.rt.dial_from(host), tls.unwrap())
    }

    /// Issues a client certificate with this common name.
    fn issue(&self, name: &str) -> Option<KeyWithChain> {
        Some(self.authority.issue(name, &[]).identity())
    }

    /// Starts to drain the listener, and runs all tasks.
    fn drain(&self) {
        let listener = self.listener.clone();
        self.rt.handle().spawn(async move { listener.drain().await });
        self.rt.run_until_idle();
    }
}

/// Passes TLS records both ways until there are none. Returns the received plaintext, and whether
/// the server has sent `close_notify`.
fn exchange(connection: &mut (MemoryClient, ClientConnection)) -> (String, bool) {
    let (client, tls) = connection;
    loop {
        let mut records = Vec::new();
        while tls.write_tls(&mut records).unwrap() > 0 {}
        client.send(&records);

        let received = client.received();
        let mut rest = &received[..];
        while !rest.is_empty()
            && tls.read_tls(&mut rest).unwrap() > 0
            && tls.process_new_packets().is_ok()
        {}

        if received.is_empty() {
            let mut text = Vec::new();
            let is_ended = tls.reader().read_to_end(&mut text).is_ok();
            return (String::from_utf8(text).unwrap(), is_ended);
        }
    }
}

/// Sends a request and returns the response, or `None` if the server has closed the connection.
fn send_request(connection: &mut (MemoryClient, ClientConnection)) -> Option<String> {
    connection.1.writer().write_all(REQUEST).unwrap();
    let (text, _) = exchange(connection);
    assert_eq!(text.is_empty(), connection.0.is_closed(), "{text}");
    Some(text).filter(|text| !text.is_empty())
}

#[test]
fn only_a_verified_certificate_names_the_principal() {
    let foreign = Some(TestAuthority::new("root").issue("app-admin", &[]).identity());
    let anonymous = Some("User:ANONYMOUS 0");
    for (client_auth, expected) in [
        (ClientAuth::None, [anonymous; 4]),
        (ClientAuth::Requested, [Some("User:billing 1"), None, None, anonymous]),
        (ClientAuth::Required, [Some("User:billing 1"), None, None, None]),
        (
            ClientAuth::Unchecked,
            [
                Some("User:ANONYMOUS 1"),
                Some("User:ANONYMOUS 1"),
                Some("User:ANONYMOUS 1"),
                anonymous,
            ],
        ),
    ] {
        let setup = TlsFixture::new(client_auth);
        let identities =
            [setup.issue("app-billing"), setup.issue("no-rule"), foreign.clone(), None];

        let responses = identities.map(|identity| send_request(&mut setup.connect(0, identity)));
        assert_eq!(responses.each_ref().map(Option::as_deref), expected, "{client_auth:?}");
    }
}

#[test]
fn a_plain_request_is_answered_with_an_alert() {
    let setup = TlsFixture::new(ClientAuth::None);
    let client = setup.rt.dial();
    client.send(REQUEST);
    assert!(is_alert(&client.received()) && client.is_closed());
    assert_eq!(setup.listener.counters().connections_open, 0);
}

#[test]
fn unfinished_handshakes_have_a_limit_per_address_and_a_deadline() {
    let setup = TlsFixture::new(ClientAuth::None);
    let mut served = setup.connect(0, None);
    assert!(send_request(&mut served).is_some());

    let unfinished: Vec<MemoryClient> = (0..513).map(|_| setup.rt.dial()).collect();
    unfinished[1].send(&[0x16, 3, 1]);
    let closed = || unfinished.iter().filter(|client| client.is_closed()).count();
    assert!(closed() == 1 && unfinished[512].is_closed());
    assert!(send_request(&mut setup.connect(1, None)).is_some());

    setup.rt.advance(9 * SECOND);
    // A late first byte doesn't extend the deadline.
    unfinished[2].send(&[0x16]);
    assert_eq!(closed(), 1);

    setup.rt.advance(SECOND);
    assert_eq!(closed(), 513);
    assert!(
        send_request(&mut setup.connect(0, None)).is_some() && send_request(&mut served).is_some()
    );
}

#[test]
fn a_drain_ends_handshakes_at_once_and_announces_the_end_to_others() {
    let setup = TlsFixture::new(ClientAuth::None);
    let mut served = setup.connect(0, None);
    assert!(send_request(&mut served).is_some());

    let unfinished = setup.rt.dial();
    setup.drain();
    assert!(unfinished.is_closed() && served.0.is_closed());
    assert_eq!(exchange(&mut served), (String::new(), true));
    assert_eq!(setup.listener.counters().connections_open, 0);
}
