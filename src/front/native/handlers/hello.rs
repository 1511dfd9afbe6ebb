//! Hello: who this is, what it speaks, and where each partition is. Also the answer to what is not
//! spoken.

use corelog_cluster::{ResourceType, is_internal};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::{HelloRequest, HelloResponse, Range};
use corelog_wire::native::v2::{LoginRequest, LoginResponse};
use corelog_wire::native::{Api, ApiRange};

use super::super::call::{Call, Malformed};
use super::super::context::Context;
use super::map::Map;
use crate::connection::Reply;

/// What an answer with all topics may take, decoded and encoded.
const WORK_BYTES: u64 = 2 << 20;

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let credit = call.admit(WORK_BYTES).await;
    let view = call.view()?;
    let hello = view.read::<HelloRequest>()?;
    call.session.account().set_client_id(hello.client.as_str());
    tracing::debug!(
        peer = %call.peer,
        client = hello.client.as_str(),
        software = hello.software.as_str(),
        "hello"
    );
    let context = &call.context;
    let rights = call.rights();
    let ids: Vec<_> = context.broker.image(|image| {
        let topics = image.topics().filter(|topic| !is_internal(&topic.name));
        let topics = topics.filter(|topic| rights.sees(image, ResourceType::Topic, &topic.name));
        topics.map(|topic| topic.id).collect()
    });
    let mut map = Map::of_version_1();
    for id in ids {
        if map.is_cut {
            break;
        }
        map.add(&context.broker, id);
    }
    let response = HelloResponse {
        topics: map.into_version_1(),
        ..answer(context)
    };
    Ok(call.reply(&response).holding(credit))
}

/// A login on a listener without SASL. Logins themselves are in `native/login.rs`.
pub(in super::super) async fn needless_login(call: &Call) -> Result<Reply, Malformed> {
    call.view()?.read::<LoginRequest>()?;
    Ok(call.reply(&no_login()))
}

pub(in super::super) fn no_login() -> LoginResponse {
    let why = "no login is due: this listener has no SASL, or the client has logged in already";
    login_response(ErrorCode::ILLEGAL_SASL_STATE, why)
}

pub(in super::super) fn login_response(error: ErrorCode, message: &str) -> LoginResponse {
    LoginResponse {
        error: error.0,
        message: message.to_owned(),
        token: Vec::new(),
        mechanisms: Vec::new(),
        lifetime_ms: 0,
    }
}

/// Without topics.
fn answer(context: &Context) -> HelloResponse {
    let broker = &context.broker;
    HelloResponse {
        error: 0,
        message: String::new(),
        node: broker.node().0,
        cluster: broker
            .image(|image| image.cluster_id())
            .map_or([0; 16], |id| id.0),
        ranges: ranges(),
        host: context.address.host.clone(),
        ports: context.address.ports(broker.cores()),
        core: broker.core().0,
        payload_bytes_max: context.payload_bytes_max,
        topics: Vec::new(),
    }
}

/// What this build speaks.
pub(in super::super) fn ranges() -> Vec<Range> {
    let range = |api: Api| {
        let ApiRange { api, min, max } = api.range();
        Range { api, min, max }
    };
    Api::ALL.into_iter().map(range).collect()
}

/// The answer to a request of an API or version that is not spoken: a Hello of version 1, which
/// every client can read, with error 35 and all ranges.
pub(in super::super) fn unsupported(call: &Call) -> Reply {
    let api = call.header.api;
    let version = call.header.version;
    let message = match Api::from_number(api).map(Api::range) {
        Some(ApiRange { min, max, .. }) => {
            format!("api {api} is spoken in versions {min} to {max}, and not in {version}")
        }
        None => format!("there is no api {api}"),
    };
    tracing::debug!(peer = %call.peer, message, "not spoken");
    call.reply(&HelloResponse {
        error: ErrorCode::UNSUPPORTED_VERSION.0,
        message,
        ..answer(&call.context)
    })
}
