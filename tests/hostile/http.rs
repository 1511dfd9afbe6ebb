//! A minimal client for the broker's HTTP listener.

use std::time::Duration;

use tokio::time::timeout;

use crate::RawConnection;

/// Sends a GET request to a local port, and returns the status and the body.
///
/// # Errors
/// If no valid response arrives within `wait`.
pub async fn http_get(port: u16, path: &str, wait: Duration) -> Result<(u16, String), String> {
    let result = timeout(wait, send_get(port, path)).await;
    let text = result.map_err(|_| format!("HTTP {path} got no response within {wait:?}"))?;
    let text = text.map_err(|e| format!("HTTP {path}: {e}"))?;
    let status = text.split(' ').nth(1).and_then(|code| code.parse().ok());
    let body = text.split_once("\r\n\r\n").map(|(_, body)| body.to_owned());
    let response = status.zip(body);
    response.ok_or_else(|| format!("HTTP {path} has a malformed response: {text:?}"))
}

/// Sends a GET request, and returns the whole response, including its headers.
async fn send_get(port: u16, path: &str) -> std::io::Result<String> {
    let mut stream = RawConnection::connect(port).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write(request.as_bytes()).await?;
    stream.read_text().await
}
