//! Routes the requests of the status page, and restricts them by their origin.

use std::net::SocketAddr;

use bytes::Bytes;
use corelog_base::Principal;
use corelog_front::ClientIdentity;
use corelog_metrics::StatusDetail;
use http_body_util::Full;
use hyper::header::HeaderValue;
use hyper::{Response, StatusCode, Uri};
use serde_json::json;

use super::super::origin::HttpOrigin;
use super::super::state::HttpState;
use super::query::QueryString;
use crate::status::{StatusError, StatusService};

const CONTENT_TYPE_JSON: &str = "application/json";
/// The content type of the page's scripts.
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

/// The files of the status page, as (URL path, content type, content).
const STATIC_FILES: [(&str, &str, &str); 18] = [
    ("/", "text/html; charset=utf-8", include_str!("files/index.html")),
    ("/page/style.css", "text/css; charset=utf-8", include_str!("files/style.css")),
    ("/page/icon.svg", "image/svg+xml", include_str!("files/icon.svg")),
    ("/page/main.js", JAVASCRIPT, include_str!("files/main.js")),
    ("/page/parts.js", JAVASCRIPT, include_str!("files/parts.js")),
    ("/page/cluster.js", JAVASCRIPT, include_str!("files/cluster.js")),
    ("/page/record.js", JAVASCRIPT, include_str!("files/record.js")),
    ("/page/tail.js", JAVASCRIPT, include_str!("files/tail.js")),
    ("/page/records.js", JAVASCRIPT, include_str!("files/records.js")),
    ("/page/group.js", JAVASCRIPT, include_str!("files/group.js")),
    ("/page/health.js", JAVASCRIPT, include_str!("files/health.js")),
    ("/page/search.js", JAVASCRIPT, include_str!("files/search.js")),
    ("/page/lists.js", JAVASCRIPT, include_str!("files/lists.js")),
    ("/page/live.js", JAVASCRIPT, include_str!("files/live.js")),
    ("/page/newest.js", JAVASCRIPT, include_str!("files/newest.js")),
    ("/page/settings.js", JAVASCRIPT, include_str!("files/settings.js")),
    ("/page/notes.js", JAVASCRIPT, include_str!("files/notes.js")),
    ("/page/topic.js", JAVASCRIPT, include_str!("files/topic.js")),
];

/// The headers of every response of the status page. They forbid foreign content, embedding and
/// caching.
const SECURITY_HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("cache-control", "no-store"),
];

/// A GET or HEAD request for the status page, with its sender.
pub(in super::super) struct PageRequest<'a> {
    pub(in super::super) uri: &'a Uri,
    pub(in super::super) origin: HttpOrigin,
    pub(in super::super) peer: SocketAddr,
    /// The principal of the client's login or certificate, if it has either.
    pub(in super::super) principal: Option<&'a Principal>,
}

/// Serves a static file of the status page, or a call of its JSON API. Returns `None` if the path
/// belongs to neither.
pub(in super::super) async fn handle_request(
    state: &HttpState,
    request: &PageRequest<'_>,
) -> Option<Response<Full<Bytes>>> {
    let path = request.uri.path();
    if let Some((_, content_type, content)) =
        STATIC_FILES.iter().find(|(file_path, ..)| *file_path == path)
    {
        return Some(page_response(StatusCode::OK, content_type, (*content).into()));
    }

    let (status, message) =
        match handle_api_request(state, path.strip_prefix("/api/")?, request).await {
            Ok(text) => {
                return Some(page_response(StatusCode::OK, CONTENT_TYPE_JSON, text.into()));
            }
            Err(StatusError::Invalid(message)) => (StatusCode::BAD_REQUEST, message),
            Err(StatusError::Forbidden(message)) => (StatusCode::FORBIDDEN, message),
            Err(StatusError::NotFound(message)) => (StatusCode::NOT_FOUND, message),
            Err(StatusError::Throttled(message)) => (StatusCode::TOO_MANY_REQUESTS, message),
            Err(StatusError::Unavailable(message)) => match state.unready_reason() {
                Some(unready_reason) => {
                    (StatusCode::SERVICE_UNAVAILABLE, format!("{message} ({unready_reason})"))
                }
                None => (StatusCode::SERVICE_UNAVAILABLE, message),
            },
        };

    Some(page_response(status, CONTENT_TYPE_JSON, json!({ "error": message }).to_string().into()))
}

/// Returns the JSON of `/api/<endpoint>`. Checks the request's origin first, and charges the
/// viewer's request quota.
async fn handle_api_request(
    state: &HttpState,
    endpoint: &str,
    request: &PageRequest<'_>,
) -> Result<String, StatusError> {
    // The origin matters only without a login. A browser sends no password and no certificate to
    // another site's name, so DNS rebinding can't use them.
    let origin = Some(request.origin).filter(|_| request.principal.is_none());
    let viewer = ClientIdentity {
        principal: request.principal.cloned().unwrap_or_else(Principal::anonymous),
        address: request.peer,
        is_node: false,
    };

    if origin == Some(HttpOrigin::UntrustedHostName) {
        let message = "on this machine, open the page as localhost or by an address, such as http://127.0.0.1:9644/";
        return Err(StatusError::Forbidden(message.to_owned()));
    }
    if endpoint == "records" && origin == Some(HttpOrigin::Network) {
        let message = "beyond loopback, records are shown only after a login: turn on logins, or open this page on the \
                   node's machine or through an SSH tunnel";
        return Err(StatusError::Forbidden(message.to_owned()));
    }

    let service = state.status_service();
    let query = QueryString(request.uri.query().unwrap_or_default());
    service.with_request_quota(&viewer, route_api_request(&service, &viewer, endpoint, query)).await
}

/// Calls the method of the status service that serves `/api/<endpoint>`, and returns its JSON.
async fn route_api_request(
    service: &StatusService,
    viewer: &ClientIdentity,
    endpoint: &str,
    query: QueryString<'_>,
) -> Result<String, StatusError> {
    let body = match endpoint {
        "status" => return service.visible_status_json(viewer, StatusDetail::Everything).await,
        "topics" => service.list_topics(viewer, query.list_query()?).await,
        "topic" => service.describe_topic(viewer, &query.topic()?).await,
        "groups" => service.list_groups(viewer, query.list_query()?).await,
        "group" => {
            let group_id = query.group()?;
            let member = query.text("member")?;
            service.describe_group(viewer, &group_id, member, query.list_query()?).await
        }
        "partitions" => {
            let topic = query.topic()?;
            let first = query.number("first")?.unwrap_or(0);
            service.list_partitions(viewer, &topic, first).await
        }
        "records" if query.selects_all_partitions()? => {
            let first = query.number("first")?.unwrap_or(0);
            service.newest_records(viewer, &query.topic()?, first, query.decoding()?).await
        }
        "records" => service.search_records(viewer, query.record_search()?, query.decoding()?).await,
        _ => Err(StatusError::NotFound(
            "unknown endpoint: the API has status, topics, topic, groups, group, partitions and records".to_owned(),
        )),
    };
    Ok(body?.to_string())
}

/// Builds a response with the status page's security headers.
fn page_response(
    status: StatusCode,
    content_type: &'static str,
    body: Bytes,
) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;

    for (name, value) in SECURITY_HEADERS.into_iter().chain([("content-type", content_type)]) {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name, value);
    }

    response
}
