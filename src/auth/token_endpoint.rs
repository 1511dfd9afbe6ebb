//! Where a client gets its bearer token: the client credentials grant of OAuth (RFC 6749, section 4.4).

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::{Method, Request, StatusCode};
use secrecy::{ExposeSecret, SecretString};
use serde_json::Value;
use tokio_rustls::rustls::ClientConfig;

use crate::error::Error;
use crate::fetch::{Place, Url};

#[derive(Clone, Debug)]
pub struct TokenEndpoint {
    /// A file holds the token itself.
    pub url: Url,
    pub client_id: String,
    pub client_secret: SecretString,
    pub scope: Option<String>,
    /// Without it, the host's certificate authorities are trusted.
    pub tls: Option<Arc<ClientConfig>>,
}

#[derive(Clone, Debug)]
pub struct Token {
    pub value: SecretString,
    /// From the fetch on; none if the endpoint doesn't say.
    pub lifetime: Option<Duration>,
}

impl TokenEndpoint {
    /// Asks at each call.
    ///
    /// # Errors
    /// `Refused` if the endpoint doesn't accept the client; `Malformed` if it sends no token; `Unavailable`.
    pub async fn fetch(&self) -> Result<Token, Error> {
        let url = &self.url;
        let Place::Web(web) = &url.0 else {
            let bytes = url.get(None).await?;
            return self.token(str::from_utf8(&bytes).ok(), None);
        };
        // As Kafka's clients do by default, id and secret are not URL-encoded first.
        let pair = format!("{}:{}", self.client_id, self.client_secret.expose_secret());
        let request = Request::builder()
            .method(Method::POST)
            .header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(pair)))
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let scope = self
            .scope
            .as_deref()
            .map(|scope| format!("&scope={}", encode(scope)));
        let form = format!("grant_type=client_credentials{}", scope.unwrap_or_default());
        let (status, body) = url
            .in_time(web.send(request, form.into(), self.tls.clone()))
            .await?;
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        if status == StatusCode::OK {
            let seconds = &answer["expires_in"];
            let seconds = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok());
            return self.token(
                answer["access_token"].as_str(),
                seconds.map(Duration::from_secs),
            );
        }
        // Only the error's code is repeated: its description may quote the secret.
        let is_code = |code: &&str| {
            code.len() < 64 && code.chars().all(|c| c.is_ascii_lowercase() || c == '_')
        };
        let code = answer["error"].as_str().filter(is_code);
        let code = code.map_or(String::new(), |code| format!(" ({code})"));
        let text = format!("{url} gave no token: it answered {status}{code}");
        match status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            true => Err(Error::unavailable(text)),
            false => Err(Error::refused(text)),
        }
    }

    fn token(&self, text: Option<&str>, lifetime: Option<Duration>) -> Result<Token, Error> {
        let text = text.unwrap_or_default().trim();
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Error::malformed(format!(
                "{} gave no access token",
                self.url
            )));
        }
        let value = text.into();
        Ok(Token { value, lifetime })
    }
}

/// For a form.
fn encode(text: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}
