//! Resolves the brokers, TLS settings and login of a command.
//!
//! *Explicit* settings, which the command line names, are used as they are. *Discovered* settings,
//! from the user's configuration directory or a node's security directory, must not send a password
//! to whatever `-b` names. So they are used only for the brokers that their own file lists, or over
//! TLS with a broker whose certificate is from their single trusted authority.

use std::env;
use std::fs::File;
use std::path::{Path, PathBuf};

use clap::Args;
use corelog_auth::{ExposeSecret, SecretString, read_saved_text};
use corelog_client::{Client, Error, Mismatch, Options, Properties, Security, SecurityError};
use corelog_tls::Protocol;
use corelog_tls::authority::Directory;

use super::address::{KAFKA_PORT, addresses, protocol_of};
use super::common::Failure;
use super::owner::Owner;

/// The hint that explains how to pass client settings.
const SETTINGS_HINT: &str = "Give settings with -F client.properties, or one by one with -X KEY=VALUE.";

/// The flags `-F` and `-X`, which give TLS and SASL settings.
#[derive(Args, Clone, Default, Debug)]
pub(crate) struct Credentials/*>CredentialArgs*/ {
    /// A client.properties with TLS and SASL settings, under Java's or librdkafka's names. Default:
    /// ~/.config/corelog/client.properties, or on a node its security directory.
    #[arg(
        short = 'F',
        long,
        aliases = ["producer.config", "consumer.config"],
        env = "CORELOG_COMMAND_CONFIG",
        value_name = "FILE"
    )]
    command_config: Option<PathBuf>,
    /// One client setting, such as sasl.username=billing or sasl.password.file=FILE. It overrides
    /// the file.
    #[arg(short = 'X', long, value_name = "KEY=VALUE", value_parser = parse_property)]
    command_property: Vec<(String, SecretString)>,
}

/// The bootstrap brokers of a command, and the security settings for connecting to them.
pub(crate) struct Route/*>ClusterRoute*/ {
    /// The bootstrap brokers, each as `HOST:PORT`.
    pub addresses: Vec<String>,
    /// The `client.id` of the settings, if they have one.
    pub client_id: Option<String>,
    /// The security settings to try. The first is preferred; the others are fallbacks for a
    /// listener that doesn't match it. See [`Route::connect`].
    ways/*>security_candidates*/: Vec<Security>,
    /// A sentence for error hints that names where the settings came from.
    origin/*>origin_hint*/: String,
}

/// Client settings that were found in a default location, and not named on the command line.
struct Found/*>DiscoveredSettings*/ {
    /// The file or security directory that the settings came from.
    path: PathBuf,
    /// The user as whom their files are read.
    owner: Owner,
    /// The alternative settings, in order of preference. A node has its administrator's password,
    /// its own key, or both.
    choices/*>candidates*/: Vec<Properties>,
    /// Whether the settings came from a node's security directory.
    is_of_node/*>is_from_node*/: bool,
    /// Whether the node has recorded that its own listener uses TLS.
    has_tls/*>listener_has_tls*/: bool,
}

/// The bootstrap brokers of a command, before defaults are applied.
pub(crate) struct Brokers/*>BootstrapBrokers*/<'a> {
    /// The addresses from the command line or the environment. May be empty.
    pub given: &'a [String],
    /// The port for addresses that have none.
    pub port/*>default_port*/: u16,
}

/// Parses the `KEY=VALUE` of `-X`. The value is treated as a secret.
fn parse_property(text: &str) -> Result<(String, SecretString), String> {
    let (key, value) = text.split_once('=').ok_or("give KEY=VALUE")?;
    Ok((key.trim().to_owned(), value.into()))
}

impl From<SecurityError> for Failure {
    fn from(error: SecurityError) -> Self {
        Self::usage(error)
    }
}

impl Credentials {
    /// Resolves the brokers and security settings from `-F`, or else from a default location, with
    /// `-X` applied on top.
    pub(crate) fn route/*>resolve_route*/(&self, brokers: &Brokers<'_>) -> Result<Route, Failure> {
        let file = self.command_config.as_deref();
        if let Some(path) = file.filter(|path| !path.as_os_str().is_empty()) {
            let (properties, owner, origin) = read_named(path)?;
            return self.named(properties, &owner, brokers, origin);
        }
        match Found::look()? {
            Some(discovered) => self.found(discovered, brokers),
            None => self.named(
                Properties::new(),
                &Owner::default(),
                brokers,
                format!("{SETTINGS_HINT} {}", Directory::AFTER_JOIN),
            ),
        }
    }

    /// Builds a route that uses `properties` for any broker, with `-X` applied and no fallback.
    ///
    /// # Errors
    /// If the settings or addresses are invalid, or an address's scheme contradicts
    /// `security.protocol`.
    fn named/*>route_from_explicit*/(
        &self,
        properties: Properties,
        owner: &Owner,
        brokers: &Brokers<'_>,
        origin: String,
    ) -> Result<Route, Failure> {
        let mut properties = self.overridden(properties, owner)?;
        let listed = brokers.listed(&properties);
        if let Some(requested) = protocol_of(&listed) {
            let configured = properties.protocol().map(str::parse::<Protocol>);
            if let Some(Ok(configured)) = configured.filter(|configured| *configured != Ok(requested)) {
                let message =
                    format!("the address requires {requested}, but security.protocol is {configured}");
                return Err(Failure::usage(message));
            }
            properties.set("security.protocol", requested.to_string());
        }
        let security = security_of(&properties, owner, &origin)?;
        Ok(Route {
            addresses: addresses(&listed, brokers.port)?,
            client_id: properties.client_id().map(str::to_owned),
            ways: vec![security],
            origin,
        })
    }

    /// Builds a route from discovered settings. Leaves them out if their credentials could reach an
    /// untrusted broker.
    fn found/*>route_from_discovered*/(&self, mut discovered: Found, brokers: &Brokers<'_>) -> Result<Route, Failure> {
        let path = discovered.path.display();
        let origin = if discovered.is_of_node {
            format!(
                "The settings are from {path}, and trust only the cluster's authority: with a certificate of your \
                 own, see docs/tls.md. {SETTINGS_HINT}"
            )
        } else {
            format!("The settings are from {path}. {SETTINGS_HINT}")
        };
        let mut preferred = discovered.choices.remove(0);
        // With an explicit login, neither authenticate with the node's key nor fall back to an
        // anonymous connection.
        let has_explicit_login = self
            .command_property
            .iter()
            .any(|(key, _)| key.starts_with("sasl."));
        if has_explicit_login && discovered.is_of_node {
            preferred.set("ssl.keystore.location", "");
        }
        let has_brokers = preferred.bootstrap().is_some();
        let configured = Brokers {
            given: &[],
            port: KAFKA_PORT,
        }
        .listed(&preferred);
        let preferred = self.overridden(preferred, &discovered.owner)?;
        let configured = addresses(&configured, KAFKA_PORT)?;
        let listed = brokers.listed(&preferred);
        let requested = addresses(&listed, brokers.port)?;
        let targets_configured = has_brokers && requested.iter().all(|address| configured.contains(address));
        if targets_configured && !discovered.is_of_node {
            return self.named(preferred, &discovered.owner, brokers, origin);
        }
        // An override that trusts another authority, or turns TLS off, could leak the discovered
        // password.
        let keeps_trust = self.command_property.iter().all(|(key, _)| {
            key.starts_with("sasl.") || ["client.id", "bootstrap.servers"].contains(&key.as_str())
        });
        let security = if keeps_trust {
            security_of(&preferred, &discovered.owner, &origin)?
        } else {
            Security::plaintext()
        };
        if !security.tls().is_some_and(|tls| tls.is_pinned()) {
            let mut bare = Properties::new();
            bare.set("bootstrap.servers", listed.join(","));
            let origin = format!("The settings in {path} were not used for this command. {SETTINGS_HINT}");
            return self.named(bare, &Owner::default(), brokers, origin);
        }
        let mut candidates = vec![security];
        if !has_explicit_login {
            let fallbacks = discovered
                .choices
                .iter()
                .map(|properties| security_of(properties, &discovered.owner, &origin));
            candidates.extend(fallbacks.flatten());
            // A plaintext listener at an address that should have TLS belongs to someone else.
            let needs_tls = protocol_of(&listed).is_some() || targets_configured && discovered.has_tls;
            candidates.extend((!needs_tls).then(Security::plaintext));
        }
        Ok(Route {
            addresses: requested,
            client_id: preferred.client_id().map(str::to_owned),
            ways: candidates,
            origin,
        })
    }

    /// Returns `properties` with the settings of `-X` applied.
    fn overridden/*>apply_overrides*/(&self, mut properties: Properties, owner: &Owner) -> Result<Properties, Failure> {
        for (key, value) in &self.command_property {
            let value = value.expose_secret();
            if key == "sasl.password.file" && !value.is_empty() && owner.is_foreign() {
                // The caller names this file, and the owner of the other settings may not be able to read it.
                let unreadable = |e| Failure::usage(format!("{value} can't be read: {e}"));
                let read = || read_saved_text(Path::new(value)).map_err(unreadable);
                let text = Owner::of_file(Path::new(value)).act(read)?;
                let line = text.lines().next();
                properties.set("sasl.password", line.unwrap_or_default());
            } else {
                properties.set(key, value);
            }
        }
        Ok(properties)
    }
}

/// Reads a `client.properties` as its owner. Returns the settings, the owner, and a hint that names
/// the file.
fn read_named/*>read_settings_file*/(path: &Path) -> Result<(Properties, Owner, String), Failure> {
    let origin = format!("The settings are from {}.", path.display());
    let owner = Owner::of_file(path);
    let properties = owner.act(|| Ok(Properties::read(path)?))?;
    Ok((properties, owner, origin))
}

/// Builds the TLS and SASL configuration. Reads the files that the settings name as the owner of
/// the settings.
fn security_of/*>load_security*/(properties: &Properties, owner: &Owner, origin: &str) -> Result<Security, Failure> {
    let with_origin = |failure| Failure {
        hint: Some(origin.to_owned()),
        ..failure
    };
    let security =
        owner.act(|| Security::from_properties(properties).map_err(|error| with_origin(error.into())))?;
    if owner.is_foreign() && security.login().is_some_and(|login| login.reads_file()) {
        Err(with_origin(Failure::usage(
            "root does not read a token file that another user's settings name: run this as that user",
        )))
    } else {
        Ok(security)
    }
}

impl Brokers<'_> {
    /// Returns the given addresses, else `bootstrap.servers`, else this host. `bootstrap.servers`
    /// only counts for the Kafka protocol.
    fn listed/*>with_defaults*/(&self, properties: &Properties) -> Vec<String> {
        let configured = properties.bootstrap().filter(|_| self.port == KAFKA_PORT);
        match (self.given, configured) {
            ([], Some(list)) => list.split(',').map(str::to_owned).collect(),
            ([], None) => vec!["127.0.0.1".to_owned()],
            (given, _) => given.to_vec(),
        }
    }
}

impl Found {
    /// Searches the user's configuration directory for settings, and then this machine's security
    /// directory.
    fn look/*>discover*/() -> Result<Option<Self>, Failure> {
        let env_path = |name| {
            env::var_os(name)
                .filter(|value| !value.is_empty())
                .map(PathBuf::from)
        };
        let config_dir = env_path("XDG_CONFIG_HOME").or_else(|| Some(env_path("HOME")?.join(".config")));
        let user_file = config_dir.map(|config_dir| config_dir.join("corelog/client.properties"));
        let Some(path) = user_file.filter(|path| path.exists()) else {
            let Some(directory) = Directory::of_this_machine() else {
                return Ok(None);
            };
            let owner =
                Owner::of_directory(&directory).or(Owner::of_file(&directory.client_properties()));
            let settings = owner.act(|| Self::of_node(&directory))?;
            let has_login = settings.as_ref().is_some_and(|settings| settings.choices.len() > 1);
            if !has_login {
                owner.warn_of_roots_keys(&directory);
            }
            return Ok(settings.map(|settings| Self { owner, ..settings }));
        };
        let owner = Owner::of_file(&path);
        Ok(Some(Self {
            choices: vec![owner.act(|| Ok(Properties::read(&path)?))?],
            owner,
            path,
            is_of_node: false,
            has_tls: false,
        }))
    }

    /// Builds settings from a node's security directory. Returns `None` if the authority's
    /// certificate is unreadable.
    ///
    /// Only the owner of the files can read the secrets. Other users get just the authority, and
    /// can add a login with `-X`.
    fn of_node/*>from_security_directory*/(directory: &Directory) -> Result<Option<Self>, Failure> {
        let is_readable = |path: &Path| File::open(path).is_ok();
        if !is_readable(&directory.authority_certificate()) {
            return Ok(None);
        }
        let mut candidates = Vec::new();
        if is_readable(&directory.client_properties()) {
            candidates.push(Properties::read(directory.client_properties())?);
        }
        let mut with_node_key = Properties::new();
        if is_readable(&directory.node_key_store()) {
            with_node_key.set(
                "ssl.keystore.location",
                directory.node_key_store().to_string_lossy(),
            );
        }
        candidates.push(with_node_key);
        for candidate in &mut candidates {
            candidate.set(
                "ssl.truststore.location",
                directory.authority_certificate().to_string_lossy(),
            );
            if let Some(address) = directory.bootstrap() {
                candidate.set("bootstrap.servers", address);
            }
        }
        Ok(Some(Self {
            path: directory.path().to_owned(),
            owner: Owner::default(),
            choices: candidates,
            is_of_node: true,
            has_tls: directory.address().has_tls,
        }))
    }
}

impl Route {
    /// Builds the route to a second cluster from this file alone, which must have
    /// `bootstrap.servers`.
    pub(crate) fn of_file/*>from_file*/(path: &Path) -> Result<Self, Failure> {
        let (properties, owner, origin) = read_named(path)?;
        if properties.bootstrap().is_none() {
            let path = path.display();
            return Err(Failure::usage(format!(
                "{path} names no broker: add bootstrap.servers=HOST:PORT"
            )));
        }
        let brokers = Brokers {
            given: &[],
            port: KAFKA_PORT,
        };
        Credentials::default().named(properties, &owner, &brokers, origin)
    }

    /// Connects a Kafka client. A `client.id` in the settings overrides the one in `options`.
    pub(crate) async fn client/*>connect_client*/(&self, mut options: Options) -> Result<Client, Failure> {
        if let Some(id) = &self.client_id {
            options.client_id.clone_from(id);
        }
        let open = |security| Client::connect_secure(&self.addresses, options.clone(), security);
        self.connect(open).await
    }

    /// Calls `open` with the preferred security settings, and after a mismatch once more with a
    /// fallback.
    ///
    /// A plaintext listener is retried without credentials. If the administrator's password is
    /// refused because it was changed, the node's key is tried.
    pub(crate) async fn connect/*>connect_with_fallback*/<T, F>(&self, open: impl Fn(Security) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let error = match open(self.security()).await {
            Ok(opened) => return Ok(opened),
            Err(error) => error,
        };
        if let Some(fallback) = self.instead(error.mismatch()) {
            match open(fallback).await {
                Ok(opened) => return Ok(opened),
                Err(fallback_error) if error.mismatch() == Some(Mismatch::HasNoTls) => {
                    return Err(self.explained(Failure::of(&fallback_error), fallback_error.mismatch()));
                }
                Err(_) => {}
            }
        }
        Err(self.explained(Failure::of(&error), error.mismatch()))
    }

    /// Returns the security settings to try first.
    pub(crate) fn security/*>preferred_security*/(&self) -> Security {
        self.ways[0].clone()
    }

    /// Returns the security settings to try after the preferred ones failed with `mismatch`.
    pub(crate) fn instead/*>fallback_security*/(&self, mismatch: Option<Mismatch>) -> Option<Security> {
        let needs_tls = match mismatch? {
            Mismatch::HasNoTls => false,
            Mismatch::Credentials
            | Mismatch::Mechanism
            | Mismatch::HasNoLogin
            | Mismatch::ClientCertificate => true,
            _ => return None,
        };
        let mut fallbacks = self.ways.iter().skip(1);
        fallbacks.find(|security| security.tls().is_some() == needs_tls).cloned()
    }

    /// Adds a hint on what to do to the error of a failed first connection.
    pub(crate) fn explained/*>with_connect_hint*/(&self, failure: Failure, mismatch: Option<Mismatch>) -> Failure {
        let hint = match (mismatch, failure.hint) {
            (Some(mismatch), _) => format!("{} {}", mismatch.remedy(), self.origin),
            (None, Some(hint)) => hint,
            (None, None)
                if failure.message.contains("closed the connection")
                    || failure.message.contains("reset by peer") =>
            {
                "The broker may be stopping, or at a limit on connections. Its log says which."
                    .into()
            }
            (None, None) => format!(
                "Is a broker listening on {}? Name another with -b HOST:PORT, or start one with \
                 'corelog serve'.",
                self.addresses.join(", ")
            ),
        };
        Failure {
            hint: Some(hint),
            ..failure
        }
    }
}

/// Replaces the value of a `sasl.*` or `ssl.*` setting in a command-line argument with `[hidden]`,
/// so that a report can include the argument.
pub(crate) fn without_secret/*>redact_argument*/(argument: &str) -> String {
    let start = ["sasl.", "ssl."]
        .iter()
        .filter_map(|start| argument.find(start))
        .min();
    let end = start.and_then(|start| Some(start + argument[start..].find('=')?));
    match end {
        Some(end) => format!("{}=[hidden]", &argument[..end]),
        None => argument.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_keeps_no_secret_of_the_command_line() {
        for (argument, redacted) in [
            ("sasl.password=a=b", "sasl.password=[hidden]"),
            ("-Xssl.key.password=a", "-Xssl.key.password=[hidden]"),
            (
                "--command-property=sasl.jaas.config=a",
                "--command-property=sasl.jaas.config=[hidden]",
            ),
            ("--topic=a", "--topic=a"),
        ] {
            assert_eq!(without_secret(argument), redacted);
        }
    }
}
