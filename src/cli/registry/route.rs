//! Selects the URLs of a schema registry, and decides which of them get a login.
//!
//! HTTP's logins reveal the password or token to the server, which SCRAM doesn't. The registry may
//! belong to someone else, and port 8081 to any program. So the login of the brokers goes only
//! to these URLs:
//!
//! | the brokers | the URL |
//! |---|---|
//! | either | is on loopback, and is not the default: a secured node has no HTTPS there |
//! | have TLS | has `https`, and is in `schema.registry.url` or has a bootstrap broker's host |
//! | have TLS by one authority | has `https` |
//! | have no TLS | is in `schema.registry.url`, or in `--registry` with a bootstrap broker's host |
//!
//! `basic.auth.user.info` replaces that login, and goes only to the URLs in `schema.registry.url`.

use std::collections::BTreeSet;

use clap::Args;
use corelog_auth::{DocumentUrl, HttpEndpoint};
use corelog_client::{ClientOptions, Security, parse_address};

use super::client::{RegistryClient, RegistryLogin, RegistryServer, is_loopback};
use crate::connection::credentials::{ClusterRoute, RegistrySettings};
use crate::connection::flags::CommonArgs;
use crate::output::error::CommandError;

/// The usual port of a schema registry.
const REGISTRY_PORT: u16 = 8081;

/// The flag that names a schema registry.
#[derive(Args)]
pub(crate) struct RegistryArgs {
    /// The schema registry's URLs, separated by commas, and tried in turn. Default:
    /// schema.registry.url of the client settings, or port 8081 of the first bootstrap broker.
    #[arg(
        long,
        aliases = ["schema-registry", "schema-registry-url"],
        env = "CORELOG_REGISTRY",
        hide_env_values = true,
        value_delimiter = ',',
        value_name = "URL"
    )]
    registry: Vec<String>,
}

impl RegistryArgs {
    /// Returns the registry's client for a command that doesn't need the brokers.
    pub(crate) async fn client_without_brokers(
        &self,
        common: &CommonArgs,
    ) -> Result<RegistryClient, CommandError> {
        let route = common.resolve_route()?;
        let is_named = !self.registry.is_empty() || !route.registry.urls.is_empty();
        if is_named || !route.has_fallback_security() {
            return self.client(&route, &route.preferred_security());
        }

        // Settings that were found in a default location may not apply to these brokers.
        let brokers = route.connect_client(ClientOptions::default()).await?;
        self.client(&route, brokers.security())
    }

    /// Returns the registry's client. `security` is that of the connection to the brokers.
    pub(crate) fn client(
        &self,
        route: &ClusterRoute,
        security: &Security,
    ) -> Result<RegistryClient, CommandError> {
        let servers = self.select_servers(&route.addresses, &route.registry, security)?;
        Ok(RegistryClient::new(servers, security.clone()))
    }

    /// Returns at least one server, in the order in which they are tried.
    fn select_servers(
        &self,
        brokers: &[String],
        settings: &RegistrySettings,
        security: &Security,
    ) -> Result<Vec<RegistryServer>, CommandError> {
        let mut urls = parse_urls(&self.registry, security)?;
        let is_from_flag = !urls.is_empty();
        let configured = match parse_urls(&settings.urls, security) {
            Err(_) if is_from_flag => Vec::new(),
            configured => configured?,
        };
        if urls.is_empty() {
            urls.clone_from(&configured);
        }

        let broker_hosts = brokers.iter().filter_map(|address| Some(address.rsplit_once(':')?.0));
        if urls.is_empty() {
            urls = expand_url(broker_hosts.clone().next().unwrap_or_default(), security)?;
        }

        let with_login = |url: HttpEndpoint| {
            let is_configured = configured.contains(&url);
            let is_url_host =
                |host: &str| host.trim_matches(['[', ']']).eq_ignore_ascii_case(url.host());
            let is_on_broker = broker_hosts.clone().any(is_url_host);
            let is_trusted = match security.tls() {
                _ if is_loopback(url.host()) && (is_configured || is_from_flag) => true,
                Some(tls) => url.has_tls() && (is_configured || is_on_broker || tls.is_pinned()),
                None => is_configured || is_on_broker && is_from_flag,
            };

            let login = match (&settings.login, security.login()) {
                (Some(login), _) if is_configured => RegistryLogin::Own(login.clone()),
                (_, Some(_)) if is_trusted => RegistryLogin::OfBrokers,
                (None, None) => RegistryLogin::None,
                _ => RegistryLogin::Withheld,
            };
            RegistryServer { url, login }
        };
        Ok(urls.into_iter().map(with_login).collect())
    }
}

/// Returns the URLs, separated by commas, of registries at the usual port of these brokers. A node
/// that is reached only on loopback serves plain HTTP even if it is secured.
pub(crate) fn usual_urls(brokers: &[String], has_tls: bool) -> String {
    let hosts = brokers.iter().filter_map(|address| Some(address.rsplit_once(':')?.0));
    let urls = hosts.map(|host| {
        let is_https = has_tls && !is_loopback(host.trim_matches(['[', ']']));
        format!("{}://{host}:{REGISTRY_PORT}", if is_https { "https" } else { "http" })
    });
    Vec::from_iter(BTreeSet::from_iter(urls)).join(",")
}

/// Parses the entries of a list, and skips empty ones.
fn parse_urls(given: &[String], security: &Security) -> Result<Vec<HttpEndpoint>, CommandError> {
    let non_empty = given.iter().map(|text| text.trim()).filter(|text| !text.is_empty());
    let urls: Result<Vec<_>, _> = non_empty.map(|text| expand_url(text, security)).collect();
    Ok(urls?.concat())
}

/// Returns the URLs to try for one entry. On loopback, a node with TLS may serve HTTPS or HTTP. So
/// an entry without a scheme stands for both there.
fn expand_url(text: &str, security: &Security) -> Result<Vec<HttpEndpoint>, CommandError> {
    let url = parse_url(text, security)?;
    if url.has_tls() && is_loopback(url.host()) && !text.contains('/') {
        return Ok(vec![url, parse_url(text, &Security::plaintext())?]);
    }
    Ok(vec![url])
}

/// Parses a URL, or `HOST[:PORT]`, which gets TLS if the brokers have it.
fn parse_url(text: &str, security: &Security) -> Result<HttpEndpoint, CommandError> {
    // This error must not quote the URL.
    if text.contains('@') {
        return Err(CommandError::usage(
            "the registry's URL must not have a user or a password: set schema.registry.url and \
             basic.auth.user.info in the client settings",
        ));
    }

    let scheme = if security.tls().is_some() { "https" } else { "http" };
    let url = match parse_address(text, REGISTRY_PORT) {
        Ok(address) if !text.contains('/') => format!("{scheme}://{address}"),
        _ => text.to_owned(),
    };
    let endpoint = url.parse().ok().and_then(DocumentUrl::into_http);
    endpoint.filter(|_| !url.contains(['?', '#'])).ok_or_else(|| {
        CommandError::usage(format!(
            "'{text}' is not a registry's URL, such as {scheme}://HOST:8081"
        ))
    })
}

#[cfg(test)]
mod tests {
    use corelog_client::Properties;

    use super::*;

    const PLAIN: &str = "security.protocol=SASL_PLAINTEXT\nsasl.username=u\nsasl.password=p";
    const AUTHORITY: &str = include_str!("../../tls/fixtures/root.pem");
    const OTHER_AUTHORITY: &str = include_str!("../../tls/fixtures/middle.pem");

    fn security(authorities: &str) -> Security {
        let mut properties = Properties::parse(PLAIN).unwrap();
        if !authorities.is_empty() {
            properties.set("security.protocol", "SASL_SSL").set("ssl.ca.pem", authorities);
        }
        Security::from_properties(&properties).unwrap()
    }

    /// Returns each URL with its login, for brokers on `a.test` and `[::1]`. It doesn't connect.
    fn select(flag: &str, settings: &RegistrySettings, security: &Security) -> String {
        let args = RegistryArgs { registry: flag.split(',').map(str::to_owned).collect() };
        let brokers = ["a.test:9092".to_owned(), "[::1]:9092".to_owned()];
        let servers = match args.select_servers(&brokers, settings, security) {
            Ok(servers) => servers,
            Err(error) => return error.message,
        };

        let describe = |server: &RegistryServer| match server.login {
            RegistryLogin::None | RegistryLogin::Withheld => server.url.to_string(),
            RegistryLogin::OfBrokers => format!("{} brokers", server.url),
            RegistryLogin::Own(_) => format!("{} own", server.url),
        };
        Vec::from_iter(servers.iter().map(describe)).join(",")
    }

    #[test]
    fn the_login_of_the_brokers_goes_only_to_trusted_urls() {
        let plain = security("");
        let pinned = security(AUTHORITY);
        let public = security(&[AUTHORITY, OTHER_AUTHORITY].concat());

        for (security, flag, expected) in [
            (&plain, "", "http://a.test:8081"),
            (&plain, "A.test:1, b.test,", "http://A.test:1 brokers,http://b.test:8081"),
            (&plain, "http://localhost/sr/", "http://localhost/sr brokers"),
            (&pinned, "", "https://a.test:8081 brokers"),
            (&pinned, "b.test,http://a.test", "https://b.test:8081 brokers,http://a.test"),
            (&pinned, "http://127.0.0.1:1", "http://127.0.0.1:1 brokers"),
            (&public, "", "https://a.test:8081 brokers"),
            (&public, "b.test,https://[::1]", "https://b.test:8081,https://[::1] brokers"),
            (&public, "::1", "https://[::1]:8081 brokers,http://[::1]:8081 brokers"),
        ] {
            assert_eq!(select(flag, &RegistrySettings::default(), security), expected);
        }
    }

    #[test]
    fn the_default_on_loopback_has_both_schemes_and_a_login_only_with_tls() {
        let args = RegistryArgs { registry: Vec::new() };
        let brokers = ["localhost:9092".to_owned()];
        let selected =
            args.select_servers(&brokers, &RegistrySettings::default(), &security(AUTHORITY));
        let Ok([first, second]) = selected.as_deref() else { panic!("expected two servers") };

        assert_eq!(first.url.to_string(), "https://localhost:8081");
        assert!(matches!(first.login, RegistryLogin::OfBrokers));
        assert_eq!(second.url.to_string(), "http://localhost:8081");
        assert!(matches!(second.login, RegistryLogin::Withheld));
    }

    #[test]
    fn the_settings_vouch_only_for_their_own_urls() {
        let urls = vec!["http://b.test".to_owned()];
        let mut settings = RegistrySettings { urls, login: None };
        assert_eq!(select("", &settings, &security("")), "http://b.test brokers");
        assert_eq!(select("", &settings, &security(AUTHORITY)), "http://b.test");

        settings.login = Some("u:p".into());
        let selected = select("http://b.test/,http://c.test", &settings, &security(""));
        assert_eq!(selected, "http://b.test own,http://c.test");
    }

    #[test]
    fn an_invalid_url_is_refused_without_its_password() {
        let select = |flag| select(flag, &RegistrySettings::default(), &Security::plaintext());
        for invalid in ["ftp://a.test", "/path", "a.test:x", "http://a.test?x", "a b"] {
            assert!(select(invalid).contains("is not a registry's URL"), "{invalid}");
        }

        let error = select("https://u:hunter2@a.test");
        assert!(error.contains("basic.auth.user.info") && !error.contains("hunter2"), "{error}");
    }
}
