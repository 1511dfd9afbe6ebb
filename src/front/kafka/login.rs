//! The login in Kafka's protocol: SaslHandshake, then the mechanism's tokens (KIP-43, KIP-152, KIP-368).
//!
//! After a handshake of version 1 the tokens travel in SaslAuthenticate. After one of version 0 they are bare, each behind
//! its length. There is no room for an error then, so a refusal only closes the connection.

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

#[derive(Default)]
pub(super) struct KafkaLogin {
    /// The last handshake was of version 0.
    is_bare: Cell<bool>,
}

impl Dialect for KafkaLogin {
    const HAS_STREAMS: bool = false;

    fn route(&self, login: &Rc<Login>, frame: Frame) -> Route {
        let is_running = login.running().is_some();
        if is_running && self.is_bare.get() {
            return Route::Answer(Box::pin(bare(Rc::clone(login), frame)));
        }
        let key = frame
            .bytes
            .first_chunk()
            .and_then(|key| ApiKey::of(i16::from_be_bytes(*key)));
        match key {
            Some(ApiKey::SaslHandshake) => {}
            Some(ApiKey::SaslAuthenticate) if is_running => {}
            Some(ApiKey::ApiVersions) if !is_running && !login.has_logged_in() => {
                return Route::Public(frame);
            }
            _ if is_running => return out_of_turn(Rc::clone(login)),
            _ => return Route::Handler(frame),
        }
        let head = Head::of(&frame.bytes).ok();
        let api_of = |head: Head| {
            CLIENT_APIS
                .iter()
                .find(|api| api.serves(head.key, head.version))
        };
        let Some((head, api)) = head.and_then(|head| Some((head, api_of(head)?))) else {
            return out_of_turn(Rc::clone(login));
        };
        let login = Rc::clone(login);
        if api.key == ApiKey::SaslHandshake {
            self.is_bare.set(head.version == 0);
        }
        Route::Answer(Box::pin(async move {
            let body = frame.bytes.get(head.body_at()..).unwrap_or_default();
            match api.key {
                ApiKey::SaslHandshake => handshake(&login, head, body).await,
                _ => authenticate(&login, head, body).await,
            }
        }))
    }
}

fn out_of_turn(login: Rc<Login>) -> Route {
    Route::Answer(Box::pin(async move {
        login.out_of_turn().await;
        Reply::Close
    }))
}

async fn handshake(login: &Login, head: Head, body: &[u8]) -> Reply {
    let begun = match SaslHandshakeRequest::decode(head.version, body) {
        Ok(request) => login.begin(request.mechanism).await,
        Err(_) => Err(login.out_of_turn().await),
    };
    let error_code = match begun {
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
    send(encode(ApiKey::SaslHandshake, head, &response))
}

async fn authenticate(login: &Login, head: Head, body: &[u8]) -> Reply {
    let step = match SaslAuthenticateRequest::decode(head.version, body) {
        Ok(request) => login.step(request.auth_bytes).await,
        Err(_) => Err(login.out_of_turn().await),
    };
    let response = match &step {
        Ok(Step { token, lifetime_ms }) => SaslAuthenticateResponse {
            auth_bytes: token,
            session_lifetime_ms: i64::try_from(*lifetime_ms).unwrap_or(i64::MAX),
            ..Default::default()
        },
        Err(Refusal::Credentials(why)) => SaslAuthenticateResponse {
            error_code: ErrorCode::SASL_AUTHENTICATION_FAILED,
            error_message: Some(why),
            ..Default::default()
        },
        Err(Refusal::Needless) => SaslAuthenticateResponse {
            error_code: ErrorCode::ILLEGAL_SASL_STATE,
            error_message: Some(NO_LOGIN),
            ..Default::default()
        },
        Err(_) => return Reply::Close,
    };
    send(encode(ApiKey::SaslAuthenticate, head, &response))
}

async fn bare(login: Rc<Login>, frame: Frame) -> Reply {
    let Ok(Step { token, .. }) = login.step(&frame.bytes).await else {
        return Reply::Close;
    };
    let length = u32::try_from(token.len()).unwrap_or(u32::MAX).to_be_bytes();
    send(Some(vec![[&length[..], &token].concat().into()]))
}

fn send(parts: Option<Vec<Bytes>>) -> Reply {
    let response = |parts| Response {
        parts,
        credit: None,
        throttle: Duration::ZERO,
    };
    parts.map(response).map_or(Reply::Close, Reply::Send)
}
