//! Where a client gets its bearer token: the client credentials grant of OAuth (RFC 6749, section 4.4).

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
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
    /// Id, secret and scope are URL-encoded first (RFC 6749, section 2.3.1). Kafka's clients don't do so by default.
    pub urlencodes: bool,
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
        let pair = [self.client_id.as_str(), self.client_secret.expose_secret()];
        let pair = pair.map(|text| self.encoded(text)).join(":");
        let request = Request::builder()
            .method(Method::POST)
            .header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(pair)))
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let scope = self
            .scope
            .as_deref()
            .map(|scope| format!("&scope={}", self.encoded(scope).replace(' ', "%20")));
        let form = format!("grant_type=client_credentials{}", scope.unwrap_or_default());
        let (status, body) = url
            .in_time(web.send(request, form.into(), self.tls.clone()))
            .await?;
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        if matches!(status, StatusCode::OK | StatusCode::CREATED) {
            let seconds = &answer["expires_in"];
            let seconds = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok());
            return self.token(
                answer["access_token"]
                    .as_str()
                    .or(answer["id_token"].as_str()),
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
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            Err(Error::unavailable(text))
        } else {
            Err(Error::refused(text))
        }
    }

    fn encoded(&self, text: &str) -> String {
        let encode = |byte: u8| match byte {
            b' ' => "+".to_owned(),
            _ if byte.is_ascii_alphanumeric() || b"-._*".contains(&byte) => {
                char::from(byte).to_string()
            }
            _ => format!("%{byte:02X}"),
        };
        if self.urlencodes {
            text.trim().bytes().map(encode).collect()
        } else {
            text.trim().to_owned()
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
