//! SASL authentication in Kafka's protocol: SaslHandshake, then the mechanism's tokens (KIP-43,
//! KIP-152, KIP-368).
//!
//! After a handshake of version 1, tokens are sent in SaslAuthenticate. After a handshake of
//! version 0, each token is sent raw with only a length prefix. A raw token can't carry an error,
//! so a failed login then only closes the connection.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use corelog_wire::kafka::{
    ApiKey, ErrorCode, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};

use super::api::CLIENT_APIS;
use super::call::Head;
use super::handlers::sasl::NO_LOGIN;
use super::recovering::encode;
use crate::connection::{Frame, Reply, Response};
use crate::login::{Dialect, Login, Refusal, Route, Step};

/// Recognizes and handles the SASL frames of one Kafka connection.
#[derive(Default)]
pub(super) struct KafkaLogin {
    /// Whether the last handshake had version 0, so that tokens come without a request header.
    is_bare/*>expects_raw_tokens*/: Cell<bool>,
}

impl Dialect for KafkaLogin {
    const HAS_STREAMS: bool = false;

    fn route(&self, login: &Rc<Login>, frame: Frame) -> Route {
        let is_logging_in = login.running().is_some();
        if is_logging_in && self.is_bare.get() {
            return Route::Answer(Box::pin(bare(Rc::clone(login), frame)));
        }
        let key = frame
            .bytes
            .first_chunk()
            .and_then(|key| ApiKey::from_number(i16::from_be_bytes(*key)));
        match key {
            Some(ApiKey::SaslHandshake) => {}
            Some(ApiKey::SaslAuthenticate) if is_logging_in => {}
            // Clients negotiate versions before they log in.
            Some(ApiKey::ApiVersions) if !is_logging_in && !login.has_logged_in() => {
                return Route::Public(frame);
            }
            _ if is_logging_in => return out_of_turn(Rc::clone(login)),
            _ => return Route::Handler(frame),
        }
        let header = Head::of(&frame.bytes).ok();
        let api_of = |header: Head| {
            CLIENT_APIS
                .iter()
                .find(|api| api.serves(header.key, header.version))
        };
        let Some((header, api)) = header.and_then(|header| Some((header, api_of(header)?))) else {
            return out_of_turn(Rc::clone(login));
        };
        let login = Rc::clone(login);
        if api.key == ApiKey::SaslHandshake {
            self.is_bare.set(header.version == 0);
        }
        Route::Answer(Box::pin(async move {
            let body = frame.bytes.get(header.body_at()..).unwrap_or_default();
            match api.key {
                ApiKey::SaslHandshake => handshake(&login, header, body).await,
                _ => authenticate(&login, header, body).await,
            }
        }))
    }
}

/// Fails the login and closes the connection, because a frame is not valid at this step of the
/// login.
fn out_of_turn/*>close_on_unexpected_frame*/(login: Rc<Login>) -> Route {
    Route::Answer(Box::pin(async move {
        login.out_of_turn().await;
        Reply::Close
    }))
}

/// Handles SaslHandshake: starts a login with the requested mechanism, and lists the enabled
/// mechanisms.
async fn handshake/*>handle_handshake*/(login: &Login, header: Head, body: &[u8]) -> Reply {
    let result = match SaslHandshakeRequest::decode(header.version, body) {
        Ok(request) => login.begin(request.mechanism).await,
        Err(_) => Err(login.out_of_turn().await),
    };
    let error_code = match result {
        Ok(()) => ErrorCode::NONE,
        Err(Refusal::Mechanism) => ErrorCode::UNSUPPORTED_SASL_MECHANISM,
        Err(Refusal::Needless | Refusal::OutOfTurn) => ErrorCode::ILLEGAL_SASL_STATE,
        Err(Refusal::Credentials(_) | Refusal::Unavailable) => return Reply::Close,
    };
    let mechanisms = login
        .mechanisms()
        .filter(|_| error_code != ErrorCode::ILLEGAL_SASL_STATE);
    let response = SaslHandshakeResponse {
        error_code,
        mechanisms: mechanisms.collect(),
    };
    send(encode(ApiKey::SaslHandshake, header, &response))
}

/// Handles SaslAuthenticate: passes the client's token to the mechanism, and replies with the
/// server's token or the error.
async fn authenticate/*>handle_authenticate*/(login: &Login, header: Head, body: &[u8]) -> Reply {
    let step = match SaslAuthenticateRequest::decode(header.version, body) {
        Ok(request) => login.step(request.auth_bytes).await,
        Err(_) => Err(login.out_of_turn().await),
    };
    let response = match &step {
        Ok(Step { token, lifetime_ms }) => SaslAuthenticateResponse {
            auth_bytes: token,
            session_lifetime_ms: i64::try_from(*lifetime_ms).unwrap_or(i64::MAX),
            ..Default::default()
        },
        Err(Refusal::Credentials(reason)) => SaslAuthenticateResponse {
            error_code: ErrorCode::SASL_AUTHENTICATION_FAILED,
            error_message: Some(reason),
            ..Default::default()
        },
        Err(Refusal::Needless) => SaslAuthenticateResponse {
            error_code: ErrorCode::ILLEGAL_SASL_STATE,
            error_message: Some(NO_LOGIN),
            ..Default::default()
        },
        Err(_) => return Reply::Close,
    };
    send(encode(ApiKey::SaslAuthenticate, header, &response))
}

/// Passes a token without a request header to the mechanism, and replies with the server's token.
/// Closes the connection if the login fails.
async fn bare/*>handle_raw_token*/(login: Rc<Login>, frame: Frame) -> Reply {
    let Ok(Step { token, .. }) = login.step(&frame.bytes).await else {
        return Reply::Close;
    };
    let length = u32::try_from(token.len()).unwrap_or(u32::MAX).to_be_bytes();
    send(Some(vec![[&length[..], &token].concat().into()]))
}

/// Returns a reply that sends the encoded response, or closes the connection if there is none.
fn send/*>send_or_close*/(parts: Option<Vec<Bytes>>) -> Reply {
    let response = |parts| Response {
        parts,
        credit: None,
        throttle: Duration::ZERO,
    };
    parts.map(response).map_or(Reply::Close, Reply::Send)
}
