//! Tests of fetching documents and tokens from local mock servers.

use std::time::Duration;

use corelog_tls::testing::TestAuthority;
use corelog_tls::{Acceptor, Connector, TlsClientOptions, TlsServerOptions};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use crate::fetch::DOCUMENT_BYTES_MAX;
use crate::*;

/// Reads a request until it ends with `end`, sends a response, and returns the request.
async fn serve_request(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    end: &str,
    status: &str,
    body: &str,
) -> String {
    let mut request = String::new();
    while !request.ends_with(end) {
        request.push(stream.read_u8().await.unwrap().into());
    }

    let response = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    // A client that refuses the response may close the connection before all of it is written.
    if stream.write_all(response.as_bytes()).await.is_ok() {
        stream.shutdown().await.ok();
    }
    request
}

/// Starts an HTTP server for one request. Returns its URL and a task that yields the request.
async fn spawn_server(
    end: &'static str,
    status: &'static str,
    body: &str,
) -> (DocumentUrl, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/path?q", listener.local_addr().unwrap());
    let body = body.to_owned();
    let served =
        async move { serve_request(listener.accept().await.unwrap().0, end, status, &body).await };
    (url.parse().unwrap(), tokio::spawn(served))
}

fn token_endpoint(url: DocumentUrl) -> TokenEndpoint {
    TokenEndpoint {
        url,
        client_id: "id".into(),
        client_secret: "hidden".into(),
        scope: Some("a b".into()),
        url_encodes_credentials: false,
        tls: None,
    }
}

#[test]
fn a_url_is_secure_if_the_network_cannot_change_the_document() {
    let check = |text: &str, expected: Option<bool>| {
        assert_eq!(text.parse::<DocumentUrl>().ok().map(|url| url.is_secure()), expected, "{text}");
    };

    for secure in
        ["https://a.test/k", "http://localhost:1", "http://[::1]:1/", "file:///k", "file:k", "/k"]
    {
        check(secure, Some(true));
    }

    check("http://a.test/k", Some(false));
    check("http://localhost.a.test/k", Some(false));

    for invalid in [
        "",
        "k",
        "file:",
        "ftp://a.test/k",
        "https://u:p@a.test/",
        "https://a.test:x/",
        "http://:1/",
    ] {
        check(invalid, None);
    }
}

#[tokio::test]
async fn a_document_is_bounded_and_no_redirect_is_followed() {
    let (url, request) = spawn_server("\r\n\r\n", "200 OK", "keys").await;
    assert_eq!(url.fetch(None).await.unwrap(), "keys");
    let request = request.await.unwrap();
    assert!(request.starts_with("GET /path?q HTTP/1.1\r\n"), "{request}");
    assert!(request.contains("\r\nhost: 127.0.0.1:"), "{request}");

    let (url, _) = spawn_server("\r\n\r\n", "302 Found\r\nlocation: /other", "").await;
    assert!(url.fetch(None).await.unwrap_err().to_string().contains("302"));

    let large = "x".repeat(DOCUMENT_BYTES_MAX + 1);
    let (url, _) = spawn_server("\r\n\r\n", "200 OK", &large).await;
    assert!(url.fetch(None).await.unwrap_err().to_string().contains("limit"));

    let file = tempfile::NamedTempFile::new().unwrap();
    let url: DocumentUrl = format!("file:{}", file.path().display()).parse().unwrap();
    std::fs::write(&file, large).unwrap();
    assert!(url.fetch(None).await.unwrap_err().to_string().contains("limit"));

    for text in ["a.b.c\n", "\u{feff}a.b.c\r\n"] {
        std::fs::write(&file, text).unwrap();
        let token = token_endpoint(url.clone()).fetch().await.unwrap();
        assert_eq!(token.value.expose_secret(), "a.b.c");
    }
}

#[tokio::test]
async fn https_needs_a_certificate_of_a_trusted_authority() {
    let trusted = TestAuthority::new("ours");
    let untrusted = TestAuthority::new("other");
    let identity = trusted.issue("issuer", &["127.0.0.1"]).identity();
    let config = Acceptor::new(&TlsServerOptions::new(identity)).unwrap().config().unwrap();

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url: DocumentUrl = format!("https://{}", listener.local_addr().unwrap()).parse().unwrap();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            if let Ok(stream) = TlsAcceptor::from(config.clone()).accept(socket).await {
                serve_request(stream, "\r\n\r\n", "200 OK", "keys").await;
            }
        }
    });

    let trusting = |authority: &TestAuthority| {
        let options =
            TlsClientOptions { trust: Some(authority.trust()), ..TlsClientOptions::default() };
        Some(Connector::new(&options).unwrap().config())
    };

    assert!(url.fetch(trusting(&untrusted)).await.is_err());
    assert_eq!(url.fetch(trusting(&trusted)).await.unwrap(), "keys");
}

#[tokio::test]
async fn a_token_is_fetched_with_the_clients_credentials() {
    const FORM: &str = "grant_type=client_credentials&scope=a%20b";
    let (url, request) =
        spawn_server(FORM, "200 OK", r#"{"access_token":"t","expires_in":60}"#).await;
    let token = token_endpoint(url).fetch().await.unwrap();
    assert_eq!((token.value.expose_secret(), token.lifetime), ("t", Some(Duration::from_secs(60))));

    let request = request.await.unwrap();
    assert!(
        request.starts_with("POST ") && request.contains("Basic aWQ6aGlkZGVu\r\n"),
        "{request}"
    );

    let refusal = r#"{"error":"invalid_client","error_description":"hidden is wrong"}"#;
    for (status, kind) in [
        ("401 Unauthorized", ErrorKind::Refused),
        ("503 Busy", ErrorKind::Unavailable),
        ("200 OK", ErrorKind::Malformed),
    ] {
        let (url, _) = spawn_server(FORM, status, refusal).await;
        let error = token_endpoint(url).fetch().await.unwrap_err();
        assert!(error.kind == kind && !error.to_string().contains("hidden"), "{error}");
    }
}

#[tokio::test]
async fn the_request_for_a_key_set_names_its_type_and_its_sender() {
    let (url, request) = spawn_server("\r\n\r\n", "200 OK", "{}").await;
    url.fetch(None).await.unwrap();
    let request = request.await.unwrap();
    for fragment in ["application/jwk-set+json", "*/*", "user-agent: corelog/"] {
        assert!(request.contains(fragment), "{request}");
    }
}
