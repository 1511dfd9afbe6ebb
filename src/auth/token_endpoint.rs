//! Fetches a client's bearer token with OAuth's client credentials grant (RFC 6749, section 4.4).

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
use crate::fetch::{DocumentUrl, UrlTarget};

/// The longest OAuth error code that an error message quotes.
const ERROR_CODE_BYTES_MAX: usize = 63;

/// An OAuth token endpoint, with the client credentials to present there.
#[derive(Clone, Debug)]
pub struct TokenEndpoint {
    /// The endpoint's URL, or a file that contains the token itself.
    pub url: DocumentUrl,
    pub client_id: String,
    pub client_secret: SecretString,
    pub scope: Option<String>,
    /// Whether the id, secret and scope are URL-encoded (RFC 6749, section 2.3.1). By default,
    /// Kafka's clients don't encode them.
    pub url_encodes_credentials: bool,
    /// The TLS configuration for HTTPS. If `None`, the host's certificate authorities are trusted.
    pub tls: Option<Arc<ClientConfig>>,
}

/// An OAuth access token from a [`TokenEndpoint`].
#[derive(Clone, Debug)]
pub struct AccessToken {
    pub value: SecretString,
    /// How long the token is valid after it was fetched, if the endpoint reports that.
    pub lifetime: Option<Duration>,
}

impl TokenEndpoint {
    /// Requests a new token. Nothing is cached.
    ///
    /// # Errors
    /// `Refused` if the endpoint rejects the client. `Malformed` if the response has no token.
    /// `Unavailable` if the endpoint can't be reached, or responds with 429 or a server error.
    pub async fn fetch(&self) -> Result<AccessToken, Error> {
        let url = &self.url;
        let UrlTarget::Http(endpoint) = &url.0 else {
            let bytes = url.fetch(None).await?;
            return self.parse_token(str::from_utf8(&bytes).ok(), None);
        };

        let credentials = [self.client_id.as_str(), self.client_secret.expose_secret()];
        let credentials = credentials.map(|text| self.encode_parameter(text)).join(":");
        let request = Request::builder()
            .method(Method::POST)
            .header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(credentials)))
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");

        let scope = self
            .scope
            .as_deref()
            .map(|scope| format!("&scope={}", self.encode_parameter(scope).replace(' ', "%20")));
        let form = format!("grant_type=client_credentials{}", scope.unwrap_or_default());

        let (status, body) =
            url.with_timeout(endpoint.send_request(request, form.into(), self.tls.clone())).await?;
        let response: Value = serde_json::from_slice(&body).unwrap_or_default();
        if matches!(status, StatusCode::OK | StatusCode::CREATED) {
            let seconds = &response["expires_in"];
            let seconds = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok());
            return self.parse_token(
                response["access_token"].as_str().or(response["id_token"].as_str()),
                seconds.map(Duration::from_secs),
            );
        }

        // Quote only the error code, because the error's description may contain the secret.
        let is_code = |code: &&str| {
            code.len() <= ERROR_CODE_BYTES_MAX
                && code.chars().all(|c| c.is_ascii_lowercase() || c == '_')
        };
        let code = response["error"].as_str().filter(is_code);
        let code = code.map_or(String::new(), |code| format!(" ({code})"));
        let message = format!("{url} returned no token: it responded with {status}{code}");

        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            Err(Error::unavailable(message))
        } else {
            Err(Error::refused(message))
        }
    }

    /// Trims `text`, and URL-encodes it if the endpoint is configured for that.
    fn encode_parameter(&self, text: &str) -> String {
        if self.url_encodes_credentials {
            form_urlencoded::byte_serialize(text.trim().as_bytes()).collect()
        } else {
            text.trim().to_owned()
        }
    }

    /// Turns `text` into a token. Fails if it is missing, empty, or not printable ASCII.
    fn parse_token(
        &self,
        text: Option<&str>,
        lifetime: Option<Duration>,
    ) -> Result<AccessToken, Error> {
        let text = text.unwrap_or_default().trim();
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Error::malformed(format!("{} returned no access token", self.url)));
        }

        let value = text.into();
        Ok(AccessToken { value, lifetime })
    }
}
