//! The addresses of the status page, and who may ask them.

use std::net::SocketAddr;

use bytes::Bytes;
use corelog_base::Principal;
use corelog_front::Viewer;
use corelog_metrics::Detail;
use http_body_util::Full;
use hyper::header::HeaderValue;
use hyper::{Response, StatusCode, Uri};
use serde_json::json;

use super::super::board::Board;
use super::super::origin::Origin;
use super::query::Query;
use crate::status::{Desk, Refusal};

const JSON: &str = "application/json";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// (path, type, content)
const FILES: [(&str, &str, &str); 14] = [
    (
        "/",
        "text/html; charset=utf-8",
        include_str!("files/index.html"),
    ),
    (
        "/page/style.css",
        "text/css; charset=utf-8",
        include_str!("files/style.css"),
    ),
    (
        "/page/icon.svg",
        "image/svg+xml",
        include_str!("files/icon.svg"),
    ),
    ("/page/main.js", SCRIPT, include_str!("files/main.js")),
    ("/page/parts.js", SCRIPT, include_str!("files/parts.js")),
    ("/page/cluster.js", SCRIPT, include_str!("files/cluster.js")),
    ("/page/record.js", SCRIPT, include_str!("files/record.js")),
    ("/page/tail.js", SCRIPT, include_str!("files/tail.js")),
    ("/page/records.js", SCRIPT, include_str!("files/records.js")),
    ("/page/group.js", SCRIPT, include_str!("files/group.js")),
    ("/page/lists.js", SCRIPT, include_str!("files/lists.js")),
    ("/page/live.js", SCRIPT, include_str!("files/live.js")),
    ("/page/notes.js", SCRIPT, include_str!("files/notes.js")),
    ("/page/topic.js", SCRIPT, include_str!("files/topic.js")),
];

const HEADERS: [(&str, &str); 5] = [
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

/// One GET or HEAD.
pub(in super::super) struct Visit<'a> {
    pub(in super::super) uri: &'a Uri,
    pub(in super::super) origin: Origin,
    pub(in super::super) peer: SocketAddr,
    /// Of its login or its certificate.
    pub(in super::super) principal: Option<&'a Principal>,
}

/// None if the address is not one of the page.
pub(in super::super) async fn answer(
    board: &Board,
    visit: &Visit<'_>,
) -> Option<Response<Full<Bytes>>> {
    let path = visit.uri.path();
    if let Some((_, kind, content)) = FILES.iter().find(|(known, ..)| *known == path) {
        return Some(response(StatusCode::OK, kind, (*content).into()));
    }
    let (status, why) = match data(board, path.strip_prefix("/api/")?, visit).await {
        Ok(text) => return Some(response(StatusCode::OK, JSON, text.into())),
        Err(Refusal::Invalid(why)) => (StatusCode::BAD_REQUEST, why),
        Err(Refusal::Forbidden(why)) => (StatusCode::FORBIDDEN, why),
        Err(Refusal::NotFound(why)) => (StatusCode::NOT_FOUND, why),
        Err(Refusal::Throttled(why)) => (StatusCode::TOO_MANY_REQUESTS, why),
        Err(Refusal::Unavailable(why)) => match board.unready() {
            Some(unready) => (
                StatusCode::SERVICE_UNAVAILABLE,
                format!("{why} ({unready})"),
            ),
            None => (StatusCode::SERVICE_UNAVAILABLE, why),
        },
    };
    Some(response(
        status,
        JSON,
        json!({ "error": why }).to_string().into(),
    ))
}

async fn data(board: &Board, name: &str, visit: &Visit<'_>) -> Result<String, Refusal> {
    // A browser sends no password and no certificate to another site's name, so a login needs no check of the name.
    let origin = Some(visit.origin).filter(|_| visit.principal.is_none());
    let viewer = Viewer {
        principal: visit
            .principal
            .cloned()
            .unwrap_or_else(Principal::anonymous),
        address: visit.peer,
        is_node: false,
    };
    if origin == Some(Origin::ForeignName) {
        let why = "on this machine, open the page as localhost or by an address, such as http://127.0.0.1:9644/";
        return Err(Refusal::Forbidden(why.to_owned()));
    }
    if name == "records" && origin == Some(Origin::Network) {
        let why = "beyond loopback, records are shown only after a login: turn on logins, or open this page on the \
                   node's machine or through an SSH tunnel";
        return Err(Refusal::Forbidden(why.to_owned()));
    }
    let desk = board.desk();
    let query = Query(visit.uri.query().unwrap_or_default());
    desk.metered(&viewer, route(&desk, &viewer, name, query))
        .await
}

async fn route(
    desk: &Desk,
    viewer: &Viewer,
    name: &str,
    query: Query<'_>,
) -> Result<String, Refusal> {
    let answer = match name {
        "status" => return desk.status(viewer, Detail::Everything).await,
        "topics" => desk.topics(viewer, query.listing()?).await,
        "topic" => desk.topic(viewer, &query.topic()?).await,
        "groups" => desk.groups(viewer, query.listing()?).await,
        "group" => {
            let id = query.group()?;
            let member = query.text("member")?;
            desk.group(viewer, &id, member, query.listing()?).await
        }
        "partitions" => {
            let topic = query.topic()?;
            let first = query.number("first")?.unwrap_or(0);
            desk.partitions(viewer, &topic, first).await
        }
        "records" => desk.records(viewer, query.search()?).await,
        _ => Err(Refusal::NotFound(
            "here are status, topics, topic, groups, group, partitions and records".to_owned(),
        )),
    };
    Ok(answer?.to_string())
}

fn response(status: StatusCode, kind: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    for (name, value) in HEADERS.into_iter().chain([("content-type", kind)]) {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name, value);
    }
    response
}
