//! The login of the native protocol: version 2 of Hello, with one request per SASL token.

use std::rc::Rc;

use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::HelloResponse;
use corelog_wire::native::v2::{LoginRequest, LoginResponse};
use corelog_wire::native::{Api, FrameView, Message, NativeHeader};

use super::call::encode_reply;
use super::handlers::hello::{login_response, supported_versions, unexpected_login_response};
use super::listener::request_limits;
use crate::connection::{Reply, RequestFrame};
use crate::login::{ConnectionLogin, LoginError, LoginProtocol, LoginRoute, SaslStep};

/// Recognizes and answers the login requests of the native protocol.
#[derive(Default)]
pub(super) struct NativeLogin;

impl LoginProtocol for NativeLogin {
    const HAS_STREAMS: bool = true;

    fn route(&self, login: &Rc<ConnectionLogin>, frame: RequestFrame) -> LoginRoute {
        // The frame's length was already checked when it was read.
        let Ok(header) = NativeHeader::parse(&frame.bytes, request_limits(u32::MAX)) else {
            return LoginRoute::Handler(frame);
        };

        let is_login = header.api == Api::Hello.number()
            && header.version == LoginRequest::VERSION
            && header.flags == 0;
        if is_login {
            return LoginRoute::Respond(Box::pin(handle_login(Rc::clone(login), header, frame)));
        }
        if login.has_logged_in() {
            return LoginRoute::Handler(frame);
        }

        let login = Rc::clone(login);
        LoginRoute::Respond(Box::pin(async move {
            login.reject_unauthenticated();
            encode_reply(header.correlation, &login_required_response(), Vec::new())
        }))
    }
}

/// Builds the error response to a request before the login. It is a Hello of version 1, which every
/// client can read, and reveals nothing about the node or its cluster.
fn login_required_response() -> HelloResponse {
    HelloResponse {
        error: ErrorCode::SASL_AUTHENTICATION_FAILED.0,
        message: "this listener requires a login: give the client credentials".into(),
        node: -1,
        cluster: [0; 16],
        ranges: supported_versions(),
        host: String::new(),
        ports: Vec::new(),
        core: 0,
        payload_bytes_max: 0,
        topics: Vec::new(),
    }
}

/// Handles one login request, and returns the next SASL token or the error.
async fn handle_login(
    login: Rc<ConnectionLogin>,
    header: NativeHeader,
    frame: RequestFrame,
) -> Reply {
    let view = FrameView::from_frame(header, &frame.bytes);
    let step = if let Ok(view) = &view
        && let Ok(request) = view.read::<LoginRequest>()
    {
        process_token(&login, &request.mechanism, &request.token).await
    } else {
        Err(login.fail_unexpected_request().await)
    };

    let response = match step {
        Ok(SaslStep { token, lifetime_ms }) => {
            LoginResponse { token, lifetime_ms, ..login_response(ErrorCode::NONE, "") }
        }
        Err(LoginError::AlreadyLoggedIn) => unexpected_login_response(),
        Err(LoginError::UnsupportedMechanism) => LoginResponse {
            mechanisms: login.mechanisms().map(str::to_owned).collect(),
            ..login_response(
                ErrorCode::UNSUPPORTED_SASL_MECHANISM,
                "this mechanism can't be used here",
            )
        },
        Err(LoginError::InvalidCredentials(message)) => {
            login_response(ErrorCode::SASL_AUTHENTICATION_FAILED, &message)
        }
        Err(LoginError::UnexpectedRequest | LoginError::Unavailable) => return Reply::Close,
    };

    encode_reply(header.correlation, &response, Vec::new())
}

/// Passes a token to the SASL exchange. First begins an exchange, unless one with this mechanism is
/// in progress.
async fn process_token(
    login: &ConnectionLogin,
    mechanism: &str,
    token: &[u8],
) -> Result<SaslStep, LoginError> {
    if login.mechanism_in_progress().is_none_or(|running| running.name() != mechanism) {
        login.begin_exchange(mechanism).await?;
    }

    login.handle_token(token).await
}
