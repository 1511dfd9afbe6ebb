//! Hello: returns the node's identity, its API versions and the leader of each partition. A Hello
//! response also answers any unsupported request.

use corelog_cluster::{ResourceType, is_internal};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::{ApiVersionRange, HelloRequest, HelloResponse};
use corelog_wire::native::v2::{LoginRequest, LoginResponse};
use corelog_wire::native::{Api, ApiRange};

use super::super::call::{MalformedFrame, NativeCall};
use super::super::context::NativeContext;
use super::topic_list::BoundedTopicList;
use crate::connection::Reply;

/// The memory to reserve for building and encoding a response with all topics.
const RESPONSE_MEMORY_BYTES: u64 = 2 << 20;

/// Handles version 1 of Hello: stores the client id, and responds with as many of the visible
/// topics as fit.
pub(in super::super) async fn handle(call: &NativeCall) -> Result<Reply, MalformedFrame> {
    let _credit = call.reserve_memory(RESPONSE_MEMORY_BYTES).await;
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
    let authorizer = call.authorizer();
    let ids: Vec<_> = context.broker.image(|image| {
        image
            .topics()
            .filter(|topic| !is_internal(&topic.name))
            .filter(|topic| authorizer.is_visible(image, ResourceType::Topic, &topic.name))
            .map(|topic| topic.id)
            .collect()
    });

    let mut topic_list = BoundedTopicList::for_v1();
    for id in ids {
        if topic_list.is_truncated {
            break;
        }
        topic_list.add(&context.broker, id);
    }

    let response = HelloResponse { topics: topic_list.into_v1(), ..base_response(context) };
    Ok(call.reply(&response))
}

/// Refuses a login request on a listener without SASL. Real logins are handled in
/// `native/login.rs`.
pub(in super::super) async fn handle_unexpected_login(
    call: &NativeCall,
) -> Result<Reply, MalformedFrame> {
    call.view()?.read::<LoginRequest>()?;
    Ok(call.reply(&unexpected_login_response()))
}

/// Builds the ILLEGAL_SASL_STATE response to a login that is not expected.
pub(in super::super) fn unexpected_login_response() -> LoginResponse {
    let message =
        "no login is expected: this listener has no SASL, or the client has logged in already";
    login_response(ErrorCode::ILLEGAL_SASL_STATE, message)
}

/// Builds a login response with only an error code and a message.
pub(in super::super) fn login_response(error: ErrorCode, message: &str) -> LoginResponse {
    LoginResponse {
        error: error.0,
        message: message.to_owned(),
        token: Vec::new(),
        mechanisms: Vec::new(),
        lifetime_ms: 0,
    }
}

/// Builds a Hello response that describes this node, without any topics.
fn base_response(context: &NativeContext) -> HelloResponse {
    let broker = &context.broker;
    HelloResponse {
        error: 0,
        message: String::new(),
        node: broker.node().0,
        cluster: broker.image(|image| image.cluster_id()).map_or([0; 16], |id| id.0),
        ranges: supported_versions(),
        host: context.address.host.clone(),
        ports: context.address.ports(broker.core_count()),
        core: broker.core().0,
        payload_bytes_max: context.payload_bytes_max,
        topics: Vec::new(),
    }
}

/// Returns the range of versions that this build supports for each API.
pub(in super::super) fn supported_versions() -> Vec<ApiVersionRange> {
    Api::ALL
        .into_iter()
        .map(Api::range)
        .map(|ApiRange { api, min, max }| ApiVersionRange { api, min, max })
        .collect()
}

/// Replies to a request with an unsupported API or version. The response is a Hello of version 1,
/// which every client can read, with UNSUPPORTED_VERSION and all supported versions.
pub(in super::super) fn reply_unsupported(call: &NativeCall) -> Reply {
    let api = call.header.api;
    let version = call.header.version;
    let message = match Api::from_number(api).map(Api::range) {
        Some(ApiRange { min, max, .. }) => {
            let advice = if (1..min).contains(&version) { ": upgrade the client" } else { "" };
            format!(
                "api {api} is supported in versions {min} to {max}, and not in {version}{advice}"
            )
        }
        None => format!("there is no api {api}"),
    };
    tracing::debug!(peer = %call.peer, message, "refused a request with an unsupported API or version");

    call.reply(&HelloResponse {
        error: ErrorCode::UNSUPPORTED_VERSION.0,
        message,
        ..base_response(&call.context)
    })
}
