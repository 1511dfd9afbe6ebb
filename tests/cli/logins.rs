//! Logins at a real node: the first administrator, the key set, HTTP, and what the logs keep.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use corelog_auth::testing::TestIssuer;
use corelog_auth::{ClientCredentials, ClientLogin, ClientStep, ExposeSecret, ScramHash};
use corelog_base::TimestampMs;
use corelog_faults::{ChildGuard, ServeCommand, free_ports};
use corelog_wire::kafka::{
    CreatableTopic, CreateTopicsRequest, CreateTopicsResponse, Encoder, ErrorCode, Message,
    ResponseHeader, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};

use super::{BINARY, scratch_dir};

const PATIENCE: Duration = Duration::from_secs(120);

/// With logins and without TLS. The next port is HTTP's. Its log is appended to `log`.
fn serve(dir: &Path, port: u16, settings: &[String]) -> ServeCommand {
    let log = File::options().create(true).append(true).open(dir.join("log")).unwrap();
    ServeCommand::new(BINARY)
        .listen_at("127.0.0.1", port)
        .data(dir.join("data"))
        .settings(settings)
        .settings(&["kafka.protocol=SASL_PLAINTEXT", "security.dir=off"])
        .with(|command| command.env("CORELOG_LOG", "debug").stderr(log))
}

fn ask<'m, M: Message<'m>>(socket: &mut TcpStream, version: i16, request: &M) -> Vec<u8> {
    let mut encoder = Encoder::request(M::API, version, 1, None);
    request.encode(version, &mut encoder);
    socket.write_all(&encoder.finish().unwrap().concat()).unwrap();

    let mut length = [0; 4];
    socket.read_exact(&mut length).unwrap();
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut frame).unwrap();

    ResponseHeader::decode(M::API, version, &frame).unwrap().1.to_vec()
}

/// None if the credentials are refused.
fn login(port: u16, credentials: &ClientCredentials) -> Option<TcpStream> {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();

    let mechanism = credentials.mechanism().name();
    ask(&mut socket, 1, &SaslHandshakeRequest { mechanism });

    let (mut login, token) = ClientLogin::start(credentials);
    let mut step = ClientStep::Send(token);
    while let ClientStep::Send(token) = step {
        let auth_bytes = token.expose_secret();
        let body = ask(&mut socket, 2, &SaslAuthenticateRequest { auth_bytes });
        let response = SaslAuthenticateResponse::decode(2, &body).unwrap();
        if response.error_code == ErrorCode::SASL_AUTHENTICATION_FAILED {
            return None;
        }
        step = login.step(response.auth_bytes).unwrap();
    }

    Some(socket)
}

fn admin(hash: ScramHash, password: &str) -> ClientCredentials {
    let user = "admin".into();
    let password = password.into();
    ClientCredentials::Scram { hash, user, password }
}

fn create_topic(socket: &mut TcpStream) {
    let topic = CreatableTopic {
        name: "t",
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request = CreateTopicsRequest {
        topics: vec![topic].into(),
        timeout_ms: 60_000,
        ..Default::default()
    };

    let body = ask(socket, 7, &request);
    let made = CreateTopicsResponse::decode(7, &body).unwrap();
    assert_eq!(made.topics.first().unwrap().error_code, ErrorCode::NONE);
}

fn status(port: u16, path: &str, authorization: Option<&str>) -> u16 {
    let socket = TcpStream::connect(("127.0.0.1", port + 1)).unwrap();
    let login = authorization.map(|value| format!("Authorization: {value}"));
    let headers = Vec::from_iter(["Host: 127.0.0.1"].into_iter().chain(login.as_deref()));
    crate::http::get(socket, path, &headers).0
}

/// No file of the node has any of these: not the log, the audit log, or the metadata.
fn assert_kept_nowhere(mut process: ChildGuard, dir: &Path, secrets: &[&str]) {
    assert!(process.stop());

    let patterns = secrets.iter().flat_map(|secret| ["-e", secret]);
    let mut grep = Command::new("grep");
    let found = grep.args(["-rlF"]).args(patterns).args([dir.join("log"), dir.join("data")]);
    let found = found.output().unwrap();
    // The exit code 1 means that grep found no match, whereas 2 is an error.
    assert_eq!(found.status.code(), Some(1), "{found:?}");
}

/// Small, because the test reads all of the node's files.
fn small_journal() -> String {
    "log.journal_file_bytes=1MiB".into()
}

#[test]
fn the_first_administrator_is_made_once_and_no_file_keeps_a_password() {
    let dir = scratch_dir();
    let port = free_ports();
    let file = dir.path().join("password");
    let settings = [format!("sasl.admin_password_file={}", file.display()), small_journal()];
    fs::write(&file, "first-pass word\r\n").unwrap();

    let mut node = serve(dir.path(), port, &settings).start();
    assert!(login(port, &admin(ScramHash::Sha256, "wrong-pass")).is_none());
    let mut socket = login(port, &admin(ScramHash::Sha512, "first-pass word")).unwrap();
    create_topic(&mut socket);

    let basic = |password| format!("Basic {}", STANDARD.encode(format!("admin:{password}")));
    let right = basic("first-pass word");
    let wrong = basic("wrong-pass");
    for (path, header, expected) in [
        ("/live", None, 200),
        ("/metrics", None, 200),
        ("/else", None, 401),
        ("/else", Some(&*wrong), 401),
        ("/else", Some(&*right), 404),
    ] {
        assert_eq!(status(port, path, header), expected, "{path} {header:?}");
    }

    assert!(node.stop());
    fs::write(&file, "second-pass").unwrap();
    let node = serve(dir.path(), port, &settings).start();
    assert!(login(port, &admin(ScramHash::Sha256, "second-pass")).is_none());
    assert!(login(port, &admin(ScramHash::Sha256, "first-pass word")).is_some());

    // The slices skip "Basic ", which leaves the encoded credentials.
    assert_kept_nowhere(
        node,
        dir.path(),
        &["first-pass", "second-pass", "wrong-pass", &right[6..], &wrong[6..]],
    );

    let audit = fs::read_to_string(dir.path().join("data/audit.log")).unwrap();
    let count = |words: &[&str]| {
        audit.lines().filter(|line| words.iter().all(|word| line.contains(word))).count()
    };
    assert_eq!(
        count(&["SCRAM-SHA-256", "User:admin", "invalid username or password"]),
        2,
        "{audit}"
    );
    assert_eq!(count(&["SCRAM-SHA-512", "User:admin"]), 1, "{audit}");
    assert_eq!(count(&["\"http\"", "PLAIN", "User:admin"]), 2, "{audit}");
}

#[test]
fn a_key_set_is_needed_at_the_start_and_read_again() {
    let dir = scratch_dir();
    let port = free_ports();
    let file = dir.path().join("keys.json");
    let settings = [
        format!("sasl.oauth.jwks_url=file:{}", file.display()),
        format!("sasl.oauth.issuer={}", TestIssuer::ISSUER),
        format!("sasl.oauth.audience={}", TestIssuer::AUDIENCE),
        "sasl.oauth.jwks_refresh_ms=100".into(),
        small_journal(),
    ];

    assert!(!serve(dir.path(), port, &settings).spawn().unwrap().wait_until_ready());
    assert!(
        fs::read_to_string(dir.path().join("log"))
            .unwrap()
            .contains("sasl.oauth.jwks_url: cannot read")
    );

    let [old, new] = [1, 2].map(|seed| TestIssuer::new(seed).token("dave", TimestampMs(1 << 50)));
    let connect = |token: &str| {
        let token = token.into();
        let extensions = Vec::new();
        login(port, &ClientCredentials::Bearer { token, extensions })
    };
    let passes = |token: &str| connect(token).is_some();

    fs::write(&file, TestIssuer::new(1).key_set_json()).unwrap();
    let node = serve(dir.path(), port, &settings).start();
    let mut open = connect(&old).unwrap();
    assert!(!passes(&new));
    assert_eq!(status(port, "/else", Some(&format!("Bearer {old}"))), 404);

    fs::write(&file, TestIssuer::new(2).key_set_json()).unwrap();
    let began = Instant::now();
    while !passes(&new) {
        assert!(began.elapsed() < PATIENCE, "the key set is not read again");
        corelog_faults::poll_pause();
    }
    assert!(!passes(&old));

    // The removed key also ends the logins that it has opened.
    assert_eq!(open.read(&mut [0]).unwrap(), 0);
    assert_eq!(status(port, "/else", Some(&format!("Bearer {old}"))), 401);

    assert_kept_nowhere(node, dir.path(), &[&old, &new]);
}
