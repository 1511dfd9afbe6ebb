//! Which requests need a login, on a node whose clients authenticate.

use bytes::Bytes;
use corelog_front::login::{HttpLogins, HttpRefusal};
use http_body_util::Full;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use hyper::{Request, Response, StatusCode};

use super::origin::Origin;
use super::port::Peer;

/// Puts the client's `Principal` among the request's extensions.
///
/// # Errors
/// The request is refused.
pub(super) async fn log_in<B>(
    logins: &HttpLogins,
    peer: &Peer,
    asked: &mut Request<B>,
) -> Result<(), HttpRefusal> {
    let header = asked
        .headers()
        .get(AUTHORIZATION)
        .map(HeaderValue::as_bytes);
    if is_open(asked.uri().path(), header, peer.origin(asked.headers())) {
        return Ok(());
    }
    let principal = match (&peer.principal, header) {
        (Some(certified), None) => certified.clone(),
        _ => logins.authenticate(peer.address, header).await?,
    };
    asked.extensions_mut().insert(principal);
    Ok(())
}

/// A proxy on this machine may pass on somebody's login. That is judged as if it had come by itself.
fn is_open(path: &str, header: Option<&[u8]>, origin: Origin) -> bool {
    matches!(path, "/live" | "/ready")
        || path == "/metrics" && origin == Origin::Loopback && header.is_none()
}

pub(super) fn refused(refusal: HttpRefusal) -> Response<Full<Bytes>> {
    let (status, text, name, value) = match refusal {
        HttpRefusal::Unauthorized => {
            let text = "log in with a user's name and password, or with a bearer token\n";
            (
                StatusCode::UNAUTHORIZED,
                text,
                WWW_AUTHENTICATE,
                HttpLogins::CHALLENGE,
            )
        }
        HttpRefusal::Busy => (
            StatusCode::TOO_MANY_REQUESTS,
            "too many failed logins\n",
            RETRY_AFTER,
            "1",
        ),
        HttpRefusal::Unavailable => (
            StatusCode::SERVICE_UNAVAILABLE,
            "logins can't be checked yet: see /ready\n",
            RETRY_AFTER,
            "1",
        ),
    };
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    headers.insert(name, HeaderValue::from_static(value));
    response
}
