//! The login of the native protocol: version 2 of Hello, with one request per SASL token.

use std::rc::Rc;

use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::HelloResponse;
use corelog_wire::native::v2::{LoginRequest, LoginResponse};
use corelog_wire::native::{Api, Header, Message, View};

use super::call::reply;
use super::door::limits;
use super::handlers::hello::{login_response, no_login, ranges};
use crate::connection::{Frame, Reply};
use crate::login::{Dialect, Login, Refusal, Route, Step};

/// Recognizes and answers the login requests of the native protocol.
#[derive(Default)]
pub(super) struct NativeLogin;

impl Dialect for NativeLogin {
    const HAS_STREAMS: bool = true;

    fn route(&self, login: &Rc<Login>, frame: Frame) -> Route {
        // The frame's length was already checked when it was read.
        let Ok(header) = Header::parse(&frame.bytes, limits(u32::MAX)) else {
            return Route::Handler(frame);
        };
        if (header.api, header.version, header.flags)
            == (Api::Hello.number(), LoginRequest::VERSION, 0)
        {
            return Route::Answer(Box::pin(answer(Rc::clone(login), header, frame)));
        }
        if login.has_logged_in() {
            return Route::Handler(frame);
        }
        let login = Rc::clone(login);
        Route::Answer(Box::pin(async move {
            login.turn_away();
            reply(header.correlation, &login_required(), Vec::new())
        }))
    }
}

/// Builds the error response to a request before the login. It is a Hello of version 1, which every
/// client can read, and reveals nothing about the node or its cluster.
fn login_required/*>login_required_response*/() -> HelloResponse {
    HelloResponse {
        error: ErrorCode::SASL_AUTHENTICATION_FAILED.0,
        message: "this listener requires a login: give the client credentials (corelog-native has them since 0.2.0)"
            .into(),
        node: -1,
        cluster: [0; 16],
        ranges: ranges(),
        host: String::new(),
        ports: Vec::new(),
        core: 0,
        payload_bytes_max: 0,
        topics: Vec::new(),
    }
}

/// Handles one login request, and returns the next SASL token or the error.
async fn answer/*>handle_login*/(login: Rc<Login>, header: Header, frame: Frame) -> Reply {
    let view = View::of(header, &frame.bytes).ok();
    let step = match view
        .as_ref()
        .and_then(|view| view.read::<LoginRequest>().ok())
    {
        Some(request) => step(&login, &request.mechanism, &request.token).await,
        None => Err(login.out_of_turn().await),
    };
    let response = match step {
        Ok(Step { token, lifetime_ms }) => LoginResponse {
            token,
            lifetime_ms,
            ..login_response(ErrorCode::NONE, "")
        },
        Err(Refusal::Needless) => no_login(),
        Err(Refusal::Mechanism) => LoginResponse {
            mechanisms: login.mechanisms().map(str::to_owned).collect(),
            ..login_response(
                ErrorCode::UNSUPPORTED_SASL_MECHANISM,
                "this mechanism can't be used here",
            )
        },
        Err(Refusal::Credentials(message)) => {
            login_response(ErrorCode::SASL_AUTHENTICATION_FAILED, &message)
        }
        Err(Refusal::OutOfTurn | Refusal::Unavailable) => return Reply::Close,
    };
    reply(header.correlation, &response, Vec::new())
}

/// Passes a token to the SASL exchange. First begins an exchange, unless one with this mechanism is
/// in progress.
async fn step/*>process_token*/(login: &Login, mechanism: &str, token: &[u8]) -> Result<Step, Refusal> {
    if login
        .running()
        .is_none_or(|running| running.name() != mechanism)
    {
        login.begin(mechanism).await?;
    }
    login.step(token).await
}
