//! Obtains keys from the chosen source, and from no other.
//!
//! The builder of `object_store` falls back to the metadata service if its settings are incomplete.
//! So it gets only the chosen source's variables, and a missing one is an error.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use corelog_tier::{Error, ErrorKind};
use hyper::header::{AUTHORIZATION, HeaderValue};
use object_store::aws::{AmazonS3ConfigKey as ConfigKey, AwsCredential, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, StaticCredentialProvider};
use secrecy::{ExposeSecret, SecretString};
use tokio::time::timeout;

use crate::dialer::{AddressPolicy, Dialer};
use crate::failure::HttpFailure;
use crate::key_file::{check_key_file, read_key_file};
use crate::settings::{CredentialSource, S3Settings, SOURCE_NAMES};
use crate::transport::HttpTransport;

/// The longest wait for keys. Requests take turns at a service that hangs, so each needs a
/// deadline.
const FETCH_TIME_MAX: Duration = Duration::from_secs(20);
/// The error codes of STS that a message repeats. Any other text of a service may echo a token.
const STS_ERROR_CODES: [&str; 6] = [
    "AccessDenied",
    "ExpiredTokenException",
    "IDPCommunicationError",
    "IDPRejectedClaim",
    "InvalidIdentityToken",
    "ValidationError",
];

/// The keys of a process. They are loaded on first use, and renewed before they expire.
pub(crate) struct Credentials {
    settings: S3Settings,
    variables: AwsVariables,
    /// The provider, and the region whose STS it uses.
    provider: Mutex<Option<(String, AwsCredentialProvider)>>,
}

impl Credentials {
    pub(crate) fn new(settings: &S3Settings, variables: AwsVariables) -> Self {
        Self { settings: settings.clone(), variables, provider: Mutex::default() }
    }

    /// Checks the source's files and variables, without a request.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.provider("").map(drop)
    }

    /// Returns the current keys for a bucket in `region`.
    pub(crate) async fn keys(&self, region: &str) -> Result<Arc<AwsCredential>, Error> {
        let provider = self.provider(region)?;

        // The text of the library's errors may quote a response with keys.
        let unusable = HttpFailure::Malformed(
            "has returned no keys: check its URL, and that a token file holds only the token",
        );
        let failure = match timeout(FETCH_TIME_MAX, provider.get_credential()).await {
            Ok(Ok(keys)) => return Ok(keys),
            Ok(Err(error)) => HttpFailure::find(&error).cloned().unwrap_or(unusable),
            Err(_) => HttpFailure::Stalled(FETCH_TIME_MAX),
        };

        let detail = match &failure {
            HttpFailure::Status(response) if STS_ERROR_CODES.contains(&response.code.as_str()) => {
                format!(" ({}): check AWS_ROLE_ARN, its trust policy and the token", response.code)
            }
            HttpFailure::Status(response) if !response.is_transient() => {
                ": check that a role is assigned".into()
            }
            _ => String::new(),
        };

        Err(self.error(failure.kind(), &format!("its service {failure}{detail}")))
    }

    /// Makes the next request load the keys again.
    pub(crate) fn invalidate(&self) {
        *self.cached_provider() = None;
    }

    pub(crate) fn source_name(&self) -> String {
        self.settings.credentials.as_ref().map_or(String::new(), ToString::to_string)
    }

    fn cached_provider(&self) -> MutexGuard<'_, Option<(String, AwsCredentialProvider)>> {
        self.provider.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn provider(&self, region: &str) -> Result<AwsCredentialProvider, Error> {
        let Some(source) = &self.settings.credentials else {
            let message = format!(
                "the node has no credentials for the bucket: set tier.credentials to {SOURCE_NAMES}, and restart it"
            );
            return Err(Error::new(ErrorKind::Misconfigured, message));
        };

        let mut cached = self.cached_provider();
        if let Some((_, provider)) =
            cached.as_ref().filter(|(cached_region, _)| cached_region == region)
        {
            return Ok(Arc::clone(provider));
        }

        let provider = self.build_provider(source, region);
        let provider = provider.map_err(|reason| self.error(ErrorKind::Misconfigured, &reason))?;
        *cached = Some((region.to_owned(), Arc::clone(&provider)));
        Ok(provider)
    }

    fn build_provider(
        &self,
        source: &CredentialSource,
        region: &str,
    ) -> Result<AwsCredentialProvider, String> {
        let variables = &self.variables;
        let (policy, config) = match source {
            CredentialSource::File(path) => {
                return fixed_keys(read_key_file(path, variables.get("AWS_PROFILE").as_deref())?);
            }
            CredentialSource::Environment => return fixed_keys(variables.keys()?),
            CredentialSource::WebIdentity => {
                (AddressPolicy::RefuseMetadata, variables.web_identity_config(region)?)
            }
            CredentialSource::Container => {
                (AddressPolicy::AllowMetadata, variables.container_config()?)
            }
            CredentialSource::Instance => {
                (AddressPolicy::AllowMetadata, variables.instance_config())
            }
        };

        let transport = HttpTransport::new(Dialer::new(policy, self.settings.ca_file.clone()));
        // The library hands out its providers only as a part of a store.
        let mut builder = transport.store_builder().with_bucket_name("unused");
        for (key, value) in config {
            builder = builder.with_config(key, value);
        }

        if *source == CredentialSource::Container {
            let token = variables.container_token()?;
            builder = builder.with_http_connector(AgentTransport { transport, token });
        }

        let store = builder.build().map_err(|error| error.to_string())?;
        Ok(Arc::clone(store.credentials()))
    }

    fn error(&self, kind: ErrorKind, reason: &str) -> Error {
        Error::new(kind, format!("cannot get credentials from {}: {reason}", self.source_name()))
    }
}

impl S3Settings {
    /// Checks the content of the key file, if there is one that this process can read.
    ///
    /// # Errors
    /// The file's name, the reason why it yields no keys, and the remedy.
    pub fn check_key_file(&self) -> Result<(), String> {
        let Some(CredentialSource::File(path)) = &self.credentials else {
            return Ok(());
        };

        let profile = AwsVariables::from_process().get("AWS_PROFILE");
        let checked = check_key_file(path, profile.as_deref());
        checked.map_err(|reason| format!("{}: {reason}", path.display()))
    }
}

/// The connection to a container's agent. The library supports only a token in a file.
#[derive(Clone, Debug)]
struct AgentTransport {
    transport: HttpTransport,
    /// The token that is sent if no file has one.
    token: Option<HeaderValue>,
}

impl HttpConnector for AgentTransport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for AgentTransport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let headers = request.headers_mut();
        let from_file = headers.remove(AUTHORIZATION).filter(|token| !token.is_empty());
        if let Some(token) = from_file.or_else(|| self.token.clone()) {
            headers.insert(AUTHORIZATION, token);
        }

        self.transport.call(request).await
    }
}

/// The environment variables that start with `AWS_`.
pub(crate) struct AwsVariables(BTreeMap<String, SecretString>);

/// The settings that select one provider of `object_store`.
type ProviderConfig = Vec<(ConfigKey, String)>;

impl AwsVariables {
    pub(crate) fn from_process() -> Self {
        let mut variables = BTreeMap::new();
        for (name, value) in std::env::vars_os() {
            if let Some(name) = name.to_str().filter(|name| name.starts_with("AWS_")) {
                variables.insert(name.to_owned(), value.to_string_lossy().into_owned().into());
            }
        }
        Self(variables)
    }

    /// Returns a variable without surrounding white space. An empty one counts as unset.
    fn get(&self, name: &str) -> Option<String> {
        let value = self.0.get(name)?.expose_secret().trim();
        (!value.is_empty()).then(|| value.to_owned())
    }

    fn require(&self, name: &str) -> Result<String, String> {
        self.get(name).ok_or_else(|| format!("the environment variable {name} is not set"))
    }

    /// Returns a variable that names a readable file. The error omits the value, which may be the
    /// token itself.
    fn require_file(&self, name: &str) -> Result<String, String> {
        let path = self.require(name)?;
        std::fs::File::open(&path)
            .map_err(|error| format!("cannot read the file that {name} names: {error}"))?;
        Ok(path)
    }

    fn keys(&self) -> Result<AwsCredential, String> {
        Ok(AwsCredential {
            key_id: self.require("AWS_ACCESS_KEY_ID")?,
            secret_key: self.require("AWS_SECRET_ACCESS_KEY")?,
            token: self.get("AWS_SESSION_TOKEN").or_else(|| self.get("AWS_SECURITY_TOKEN")),
        })
    }

    fn web_identity_config(&self, region: &str) -> Result<ProviderConfig, String> {
        let endpoint = self.get("AWS_ENDPOINT_URL_STS");
        // The region comes from a client, and must not send the token to a host of its choice.
        if endpoint.is_none()
            && !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        {
            return Err(format!("{region} is no region of Amazon: set AWS_ENDPOINT_URL_STS"));
        }

        let endpoint = endpoint.unwrap_or_else(|| amazon_url("sts", region));
        if !endpoint.starts_with("https://") {
            return Err("AWS_ENDPOINT_URL_STS must start with https://".into());
        }

        Ok(vec![
            (ConfigKey::WebIdentityTokenFile, self.require_file("AWS_WEB_IDENTITY_TOKEN_FILE")?),
            (ConfigKey::RoleArn, self.require("AWS_ROLE_ARN")?),
            (
                ConfigKey::RoleSessionName,
                self.get("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "corelog".into()),
            ),
            (ConfigKey::StsEndpoint, endpoint),
        ])
    }

    fn container_config(&self) -> Result<ProviderConfig, String> {
        const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
        const TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
        if let Some(path) = self.get(RELATIVE_URI) {
            // The library appends this to the agent's address.
            let path = format!("/{}", path.trim_start_matches('/'));
            return Ok(vec![(ConfigKey::ContainerCredentialsRelativeUri, path)]);
        }
        let url = self.require("AWS_CONTAINER_CREDENTIALS_FULL_URI");
        let url = url.map_err(|reason| format!("{reason}, nor is {RELATIVE_URI}"))?;

        let token_file = match self.get(TOKEN_FILE) {
            Some(_) => self.require_file(TOKEN_FILE)?,
            // Without a file, the library would use the metadata service.
            None => "/dev/null".into(),
        };
        Ok(vec![
            (ConfigKey::ContainerCredentialsFullUri, url),
            (ConfigKey::ContainerAuthorizationTokenFile, token_file),
        ])
    }

    fn container_token(&self) -> Result<Option<HeaderValue>, String> {
        const TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN";
        let Some(text) = self.get(TOKEN) else {
            return Ok(None);
        };

        let mut token =
            HeaderValue::try_from(text).map_err(|_| format!("{TOKEN} has invalid characters"))?;
        token.set_sensitive(true);
        Ok(Some(token))
    }

    fn instance_config(&self) -> ProviderConfig {
        let endpoint = self.get("AWS_EC2_METADATA_SERVICE_ENDPOINT");
        Vec::from_iter(
            endpoint.map(|url| (ConfigKey::MetadataEndpoint, url.trim_end_matches('/').to_owned())),
        )
    }
}

/// Returns the URL of one of Amazon's services in a region.
pub(crate) fn amazon_url(service: &str, region: &str) -> String {
    let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("https://{service}.{region}.amazonaws.com{suffix}")
}

/// Returns a provider of `keys`, if they fit into the headers of a request.
fn fixed_keys(keys: AwsCredential) -> Result<AwsCredentialProvider, String> {
    let is_printable = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_printable(&keys.key_id) || keys.key_id.contains(['/', ',']) {
        return Err(
            "the access key has invalid characters: check that it is not the secret key".into()
        );
    }
    if !keys.token.as_deref().is_none_or(is_printable) {
        return Err("the session token has invalid characters".into());
    }

    Ok(Arc::new(StaticCredentialProvider::new(keys)))
}

#[cfg(test)]
#[path = "credentials_test.rs"]
mod tests;
