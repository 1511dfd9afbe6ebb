//! TLS, logins and throttling, against a broker in memory.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use corelog_tls::testing::TestAuthority;
use corelog_tls::{Acceptor, ClientAuth, ServerOptions};
use corelog_wire::kafka::{
    ApiKey, ApiVersion, ApiVersionsResponse, ErrorCode, MetadataRequest, MetadataResponse,
    RequestHeader, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;

use crate::testing::encode;
use crate::{Client, Connection, Mismatch, Options, Properties, Security};

/// What a TLS listener answers to bytes that are not TLS.
const ALERT: [u8; 7] = [0x15, 0x03, 0x03, 0, 2, 2, 10];

#[derive(Clone, Default)]
struct Listener {
    tls: Option<Acceptor>,
    has_sasl: bool,
    lifetime_ms: i64,
    throttle_ms: i32,
    /// The requests of all connections.
    seen: Arc<Mutex<Vec<ApiKey>>>,
}

impl Listener {
    async fn start(&self) -> String {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let listener = self.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = socket.accept().await {
                tokio::spawn(listener.clone().accept(stream));
            }
        });
        address.to_string()
    }

    async fn accept(self, mut stream: TcpStream) -> Option<()> {
        let mut first = [0];
        stream.peek(&mut first).await.ok()?;
        match (&self.tls, first == [0x16]) {
            (None, false) => self.serve(stream).await,
            (None, true) => None,
            (Some(_), false) => {
                stream.write_all(&ALERT).await.ok()?;
                stream.read_to_end(&mut Vec::new()).await.ok().map(drop)
            }
            (Some(tls), true) => {
                let accepted = TlsAcceptor::from(tls.config()?)
                    .accept(stream)
                    .into_fallible();
                match accepted.await {
                    Ok(stream) => self.serve(stream).await,
                    Err((_, mut stream)) => {
                        stream.read_to_end(&mut Vec::new()).await.ok().map(drop)
                    }
                }
            }
        }
    }

    /// As Kafka does, it closes a connection that asks for anything before its login is done.
    async fn serve(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<()> {
        let mut may_ask = !self.has_sasl;
        loop {
            let mut frame = vec![0; stream.read_u32().await.ok()? as usize];
            stream.read_exact(&mut frame).await.ok()?;
            let (header, body) = RequestHeader::decode(&frame).unwrap();
            let api = header.api()?;
            self.seen.lock().unwrap().push(api);
            let answer = match api {
                ApiKey::ApiVersions => versions(&header),
                ApiKey::SaslHandshake => {
                    may_ask = false;
                    let request = SaslHandshakeRequest::decode(header.version, body).unwrap();
                    let error_code = match (self.has_sasl, request.mechanism) {
                        (false, _) => ErrorCode::ILLEGAL_SASL_STATE,
                        (true, "PLAIN") => ErrorCode::NONE,
                        (true, _) => ErrorCode::UNSUPPORTED_SASL_MECHANISM,
                    };
                    let mechanisms = vec!["PLAIN"].into();
                    encode(
                        api,
                        &header,
                        &SaslHandshakeResponse {
                            error_code,
                            mechanisms,
                        },
                    )
                }
                ApiKey::SaslAuthenticate => {
                    let request = SaslAuthenticateRequest::decode(header.version, body).unwrap();
                    may_ask = request.auth_bytes == b"\0ann\0right";
                    let response = SaslAuthenticateResponse {
                        error_code: ErrorCode(if may_ask { 0 } else { 58 }),
                        session_lifetime_ms: self.lifetime_ms,
                        ..Default::default()
                    };
                    encode(api, &header, &response)
                }
                _ if !may_ask => return None,
                _ => {
                    let response = MetadataResponse {
                        throttle_time_ms: self.throttle_ms,
                        ..Default::default()
                    };
                    encode(api, &header, &response)
                }
            };
            stream.write_all(&answer).await.ok()?;
            stream.flush().await.ok()?;
        }
    }

    fn count(&self, api: ApiKey) -> usize {
        self.seen
            .lock()
            .unwrap()
            .iter()
            .filter(|seen| **seen == api)
            .count()
    }
}

fn versions(header: &RequestHeader<'_>) -> Vec<u8> {
    let known = [
        (ApiKey::Metadata, 9),
        (ApiKey::SaslHandshake, 1),
        (ApiKey::SaslAuthenticate, 2),
    ];
    let known = known.map(|(api, version)| ApiVersion {
        api_key: api.number(),
        min_version: version,
        max_version: version,
    });
    let response = ApiVersionsResponse {
        api_keys: known[..].into(),
        ..Default::default()
    };
    encode(ApiKey::ApiVersions, header, &response)
}

fn security(protocol: &str, more: &[(&str, &str)]) -> Security {
    let ann = "sasl.mechanism=PLAIN\nsasl.username=ann\nsasl.password=right";
    let mut properties = Properties::parse(ann).unwrap();
    properties.set("security.protocol", protocol);
    for (key, value) in more {
        properties.set(key, *value);
    }
    Security::from_properties(&properties).unwrap()
}

async fn ask(connection: &Connection) {
    let request = MetadataRequest::default();
    connection
        .call(9..=9, &request, Duration::ZERO)
        .await
        .unwrap();
}

/// With TLS for this host, if there is one.
async fn listen(ours: &TestAuthority, host: Option<&str>, client_auth: ClientAuth) -> String {
    let tls = host.map(|host| ServerOptions {
        client_auth,
        trust: Some(ours.trust()),
        ..ServerOptions::new(ours.issue("broker", &[host]).identity())
    });
    let tls = tls.map(|options| Acceptor::new(&options).unwrap());
    let has_sasl = tls.is_some() && client_auth == ClientAuth::None;
    Listener {
        tls,
        has_sasl,
        ..Listener::default()
    }
    .start()
    .await
}

/// A mismatch is named, and is not worth another try.
async fn check(address: &str, protocol: &str, more: &[(&str, &str)], expected: Option<Mismatch>) {
    let security = security(protocol, more);
    let error = Client::connect_secure(&[address], Options::default(), security)
        .await
        .err();
    let found = error
        .as_ref()
        .map(|error| (error.mismatch(), error.is_retriable()));
    assert_eq!(
        found,
        expected.map(|_| (expected, false)),
        "{protocol}: {error:?}"
    );
}

#[tokio::test]
async fn settings_that_do_not_fit_the_listener() {
    use Mismatch::*;
    let ours = TestAuthority::new("ours");
    let plain = listen(&ours, None, ClientAuth::None).await;
    let secure = listen(&ours, Some("127.0.0.1"), ClientAuth::None).await;
    let pem = ours.pem();
    let ca = ("ssl.ca.pem", &*pem);
    check(&secure, "SASL_SSL", &[ca], None).await;
    check(&secure, "PLAINTEXT", &[], Some(NeedsTls)).await;
    check(&plain, "SASL_SSL", &[ca], Some(HasNoTls)).await;
    check(&secure, "SSL", &[ca], Some(NeedsLogin)).await;
    check(&plain, "SASL_PLAINTEXT", &[], Some(HasNoLogin)).await;
    check(
        &secure,
        "SASL_SSL",
        &[ca, ("sasl.mechanism", "SCRAM-SHA-256")],
        Some(Mechanism),
    )
    .await;
    check(
        &secure,
        "SASL_SSL",
        &[ca, ("sasl.password", "wrong")],
        Some(Credentials),
    )
    .await;
}

#[tokio::test]
async fn certificates_that_are_not_trusted() {
    use Mismatch::*;
    let ours = TestAuthority::new("ours");
    let other = TestAuthority::new("other");
    let misnamed = listen(&ours, Some("elsewhere"), ClientAuth::None).await;
    let mutual = listen(&ours, Some("127.0.0.1"), ClientAuth::Required).await;
    let pem = ours.pem();
    let other_pem = other.pem();
    let ca = ("ssl.ca.pem", &*pem);
    let any_host = ("ssl.endpoint.identification.algorithm", "");
    check(&misnamed, "SASL_SSL", &[ca], Some(HostName)).await;
    check(&misnamed, "SASL_SSL", &[ca, any_host], None).await;
    check(
        &misnamed,
        "SASL_SSL",
        &[("ssl.ca.pem", &other_pem), any_host],
        Some(UnknownAuthority),
    )
    .await;
    check(&mutual, "SSL", &[ca], Some(ClientCertificate)).await;
    for (authority, expected) in [(ours, None), (other, Some(ClientCertificate))] {
        let issued = authority.issue("ann", &[]);
        let more = [
            ca,
            ("ssl.key.pem", &issued.key_pem),
            ("ssl.certificate.pem", &issued.chain_pem),
        ];
        check(&mutual, "SSL", &more, expected).await;
    }
}

#[tokio::test]
async fn a_wrong_password_does_not_wait_for_a_broker_that_hangs() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listener = Listener {
        has_sasl: true,
        ..Listener::default()
    };
    let addresses = [
        listener.start().await,
        silent.local_addr().unwrap().to_string(),
    ];
    let wrong = security("SASL_PLAINTEXT", &[("sasl.password", "wrong")]);
    let client = Client::connect_secure(&addresses, crate::testing::never_times_out(), wrong);
    let error = timeout(Duration::from_secs(120), client)
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(error.mismatch(), Some(Mismatch::Credentials));
}

#[tokio::test]
async fn a_busy_connection_logs_in_again_between_requests() {
    let listener = Listener {
        has_sasl: true,
        lifetime_ms: 1000,
        ..Listener::default()
    };
    let address = listener.start().await;
    let security = security("SASL_PLAINTEXT", &[]);
    let connection = Connection::open_secure(&address, &Options::default(), &security)
        .await
        .unwrap();
    let mut callers = JoinSet::new();
    for _ in 0..4 {
        let connection = connection.clone();
        let listener = listener.clone();
        callers.spawn(async move {
            while listener.count(ApiKey::SaslAuthenticate) < 2 {
                ask(&connection).await;
            }
            ask(&connection).await;
        });
    }
    timeout(Duration::from_secs(60), callers.join_all())
        .await
        .unwrap();
    assert_eq!(listener.count(ApiKey::ApiVersions), 1);
}

#[tokio::test]
async fn a_throttled_connection_waits_before_its_next_request() {
    let listener = Listener {
        throttle_ms: 500,
        ..Listener::default()
    };
    let connection = Connection::open(&listener.start().await, &Options::default())
        .await
        .unwrap();
    let began = Instant::now();
    ask(&connection).await;
    ask(&connection).await;
    assert!(began.elapsed() >= Duration::from_millis(500));
}
