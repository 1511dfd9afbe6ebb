//! Against a broker that is slow to read.

use std::time::Duration;

use corelog_wire::kafka::{Array, MetadataRequest, MetadataRequestTopic};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::*;
use crate::testing::{next, tell_versions};

/// Answers the first request, which asks for versions; reads the rest once it is told to, and says
/// how many bytes that was.
async fn serve(listener: TcpListener, go: oneshot::Receiver<()>) -> usize {
    let (mut socket, _) = listener.accept().await.unwrap();
    let frame = next(&mut socket).await.unwrap();
    tell_versions(&mut socket, &frame).await;
    go.await.unwrap();
    let mut rest = Vec::new();
    socket.read_to_end(&mut rest).await.unwrap();
    rest.len()
}

/// Far more than sockets hold is sent, and the connection is closed at once.
#[tokio::test]
async fn what_has_no_answer_is_written_before_the_connection_ends() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (go, when) = oneshot::channel();
    let server = tokio::spawn(serve(listener, when));
    let connection = Connection::open(&address, &Options::default())
        .await
        .unwrap();
    let name = "x".repeat(30_000);
    let topic = || MetadataRequestTopic {
        name: Some(&name),
        ..Default::default()
    };
    let topics: Array<'_, _> = (0..1_000).map(|_| topic()).collect();
    let request = MetadataRequest {
        topics: Some(topics),
        ..Default::default()
    };
    {
        let mut sending = std::pin::pin!(connection.send(0..=11, &request));
        let early = timeout(Duration::from_millis(50), sending.as_mut()).await;
        assert!(early.is_err(), "it is not written as long as nobody reads");
        // Another one is queued, and nobody waits for it.
        let _ = timeout(Duration::ZERO, connection.send(0..=11, &request)).await;
        go.send(()).unwrap();
        sending.await.unwrap();
    }
    drop(connection);
    let received = server.await.unwrap();
    assert!(received > 2 * 30_000_000, "{received}");
}
