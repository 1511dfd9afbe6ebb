//! Requests to the HTTP listener of a node.

use std::time::Duration;

use bytes::Bytes;
use corelog_auth::{DocumentUrl, HttpRequest};

/// Requests `path` from `address` (`HOST:PORT`), without TLS or a login. Returns the status and the
/// body.
///
/// # Errors
/// The reason why there is no complete response within `limit`, or why it exceeds
/// `response_bytes_max`.
pub async fn get_from_node(
    address: &str,
    path: &str,
    response_bytes_max: usize,
    limit: Duration,
) -> Result<(u16, String), String> {
    let url = format!("http://{address}").parse().ok();
    let endpoint = url.and_then(DocumentUrl::into_http).ok_or("the address is not HOST:PORT")?;

    let request =
        HttpRequest { method: "GET", path, headers: &[], body: Bytes::new(), response_bytes_max };
    let response = tokio::time::timeout(limit, endpoint.send(request, None)).await;
    let (status, body) = response.map_err(|_| format!("no response within {limit:?}"))??;
    Ok((status, String::from_utf8_lossy(&body).into_owned()))
}
