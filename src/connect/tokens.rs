//! Where the tokens of OAUTHBEARER come from.

use std::sync::Arc;

use corelog_auth::{Credentials, ExposeSecret, SecretString, TokenEndpoint, Url};
use corelog_tls::rustls::ClientConfig;
use corelog_tls::{ClientOptions, Connector, Stores};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::SecurityError;
use crate::keys::URLENCODE;
use crate::login::Given;

#[derive(Debug)]
pub(crate) struct Tokens {
    source: Source,
    extensions: Vec<(String, String)>,
}

#[derive(Debug)]
enum Source {
    Fixed(SecretString),
    /// An endpoint, or a file that another program keeps current.
    Fetched(Box<Issuer>),
}

struct Issuer {
    endpoint: TokenEndpoint,
    /// The last token, and until when it is used. The lock is held while fetching, so connections share one token.
    last: Mutex<Option<(SecretString, Instant)>>,
}

impl std::fmt::Debug for Issuer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Issuer({})", self.endpoint.url)
    }
}

impl Tokens {
    pub(crate) fn of(given: Given<'_>) -> Result<Self, SecurityError> {
        let source = match given.first(&["sasl.oauthbearer.token"], &["oauth.access.token"]) {
            Some(token) => Source::Fixed(token.into()),
            None => Source::Fetched(Box::new(Issuer {
                endpoint: endpoint(given)?,
                last: Mutex::default(),
            })),
        };
        let extensions = extensions(given)?;
        Ok(Self { source, extensions })
    }

    pub(crate) fn reads_file(&self) -> bool {
        matches!(&self.source, Source::Fetched(issuer) if issuer.endpoint.url.file().is_some())
    }

    pub(crate) async fn credentials(&self) -> Result<Credentials, corelog_auth::Error> {
        let token = match &self.source {
            Source::Fixed(token) => token.clone(),
            Source::Fetched(issuer) => issuer.token().await?,
        };
        let extensions = self.extensions.clone();
        Ok(Credentials::Bearer { token, extensions })
    }
}

impl Issuer {
    async fn token(&self) -> Result<SecretString, corelog_auth::Error> {
        let mut last = self.last.lock().await;
        let asked = Instant::now();
        if let Some((token, _)) = last.as_ref().filter(|(_, until)| asked < *until) {
            return Ok(token.clone());
        }
        let token = self.endpoint.fetch().await?;
        // A session that ends with its token is renewed in the last quarter, and must get a newer token then.
        let until = token
            .lifetime
            .and_then(|lifetime| asked.checked_add(lifetime / 4 * 3));
        *last = until.map(|until| (token.value.clone(), until));
        Ok(token.value)
    }
}

fn endpoint(given: Given<'_>) -> Result<TokenEndpoint, SecurityError> {
    let file = given.properties.get("sasl.oauthbearer.token.file");
    let file = file.map(|path| std::path::absolute(path).map_err(SecurityError::new));
    let file = file
        .transpose()?
        .map(|path| format!("file:{}", path.display()));
    let named = given.first(
        &["sasl.oauthbearer.token.endpoint.url"],
        &["oauth.token.endpoint.uri"],
    );
    let Some(text) = file.as_deref().or(named) else {
        return Err(SecurityError::new(
            "OAUTHBEARER needs a token: set sasl.oauthbearer.token.endpoint.url, sasl.oauthbearer.token.file or \
             sasl.oauthbearer.token",
        ));
    };
    let url: Url = text
        .parse()
        .map_err(|why| SecurityError::new(format!("sasl.oauthbearer.token.endpoint.url: {why}")))?;
    let id = given.first(
        &[
            "sasl.oauthbearer.client.id",
            "sasl.oauthbearer.client.credentials.client.id",
        ],
        &["clientId", "oauth.client.id"],
    );
    let secret = given.first(
        &[
            "sasl.oauthbearer.client.secret",
            "sasl.oauthbearer.client.credentials.client.secret",
        ],
        &["clientSecret", "oauth.client.secret"],
    );
    if !text.starts_with("file:") && id.and(secret).is_none() {
        return Err(SecurityError::new(
            "the token endpoint needs sasl.oauthbearer.client.id and sasl.oauthbearer.client.secret, or clientId and \
             clientSecret in sasl.jaas.config",
        ));
    }
    let scope = given.first(&["sasl.oauthbearer.scope"], &["scope", "oauth.scope"]);
    Ok(TokenEndpoint {
        url,
        client_id: id.unwrap_or_default().to_owned(),
        client_secret: secret.unwrap_or_default().into(),
        scope: scope.map(str::to_owned),
        urlencodes: urlencodes(given)?,
        tls: endpoint_tls(given)?,
    })
}

fn urlencodes(given: Given<'_>) -> Result<bool, SecurityError> {
    let text = given.properties.get(URLENCODE).unwrap_or("false");
    text.to_lowercase()
        .parse()
        .map_err(|_| SecurityError::new(format!("{URLENCODE} is true or false")))
}

/// The endpoint has stores of its own. Without a trust store, the host's authorities are trusted.
fn endpoint_tls(given: Given<'_>) -> Result<Option<Arc<ClientConfig>>, SecurityError> {
    let mut stores = Stores::default();
    for (name, value) in given.jaas.iter().flat_map(|jaas| jaas.options()) {
        stores.set(name, value.expose_secret())?;
    }
    if let Some(path) = given.properties.get("https.ca.location") {
        stores.truststore = Some(path.into());
    }
    if !stores.names_trust() && !stores.names_identity() {
        return Ok(None);
    }
    let options = ClientOptions {
        trust: stores.trust()?,
        identity: stores.identity()?,
        ..ClientOptions::default()
    };
    Ok(Some(Connector::new(&options)?.config()))
}

/// SASL extensions (KIP-342), such as the logical cluster of a hosted service.
fn extensions(given: Given<'_>) -> Result<Vec<(String, String)>, SecurityError> {
    let mut all = Vec::new();
    for (name, value) in given.jaas.iter().flat_map(|jaas| jaas.options()) {
        let name = name.strip_prefix("extension_");
        all.extend(name.map(|name| (name.to_owned(), value.expose_secret().to_owned())));
    }
    let listed = given.properties.get("sasl.oauthbearer.extensions");
    for pair in listed.iter().flat_map(|list| list.split(',')) {
        let (name, value) = pair.trim().split_once('=').ok_or_else(|| {
            SecurityError::new("sasl.oauthbearer.extensions takes NAME=VALUE, separated by commas")
        })?;
        all.push((name.to_owned(), value.to_owned()));
    }
    Ok(all)
}
