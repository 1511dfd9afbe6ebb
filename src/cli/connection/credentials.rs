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
use corelog_auth::{ExposeSecret, SecretString, read_text_file};
use corelog_client::{Client, ClientOptions, Error, Mismatch, Properties, Security, SecurityError};
use corelog_tls::Protocol;
use corelog_tls::authority::SecurityDir;

use crate::output::error::CommandError;
use crate::process::owner::FileOwner;
use crate::values::address::{KAFKA_PORT, parse_addresses, protocol_from_scheme};

/// The hint that explains how to pass client settings.
const SETTINGS_HINT: &str =
    "Give settings with -F client.properties, or one by one with -X KEY=VALUE.";

/// The keys besides `sasl.*` that `-X` can set without changing which brokers are trusted.
const KEYS_THAT_KEEP_TRUST: [&str; 4] =
    ["client.id", "bootstrap.servers", "schema.registry.url", "basic.auth.user.info"];

/// The flags `-F` and `-X`, which give TLS and SASL settings.
#[derive(Args, Clone, Default, Debug)]
pub(crate) struct CredentialArgs {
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
pub(crate) struct ClusterRoute {
    /// The bootstrap brokers, each as `HOST:PORT`.
    pub addresses: Vec<String>,
    /// The `client.id` of the settings, if they have one.
    pub client_id: Option<String>,
    pub registry: RegistrySettings,
    /// The security settings to try. The first is preferred; the others are fallbacks for a
    /// listener that doesn't match it. See [`ClusterRoute::connect_with_fallback`].
    security_candidates: Vec<Security>,
    /// A sentence for error hints that names where the settings came from.
    origin_hint: String,
}

/// The schema registry that the client settings name, if any.
#[derive(Clone, Default)]
pub(crate) struct RegistrySettings {
    /// The entries of `schema.registry.url`.
    pub urls: Vec<String>,
    /// The `USER:PASSWORD` for those URLs, if it isn't the login of the brokers.
    pub login: Option<SecretString>,
}

impl RegistrySettings {
    fn from_properties(properties: &Properties) -> Self {
        let urls = properties.registry_urls().into_iter().flat_map(|list| list.split(','));
        Self { urls: urls.map(str::to_owned).collect(), login: properties.registry_login() }
    }
}

/// Client settings that were found in a default location, and not named on the command line.
struct DiscoveredSettings {
    /// The file or security directory that the settings came from.
    path: PathBuf,
    /// The user as whom their files are read.
    owner: FileOwner,
    /// The alternative settings, in order of preference. A node has its administrator's password,
    /// its own key, or both.
    candidates: Vec<Properties>,
    /// Whether the settings came from a node's security directory.
    is_from_node: bool,
    /// Whether the node has recorded that its own listener uses TLS.
    listener_has_tls: bool,
}

/// The bootstrap brokers of a command, before defaults are applied.
pub(crate) struct BootstrapBrokers<'a> {
    /// The addresses from the command line or the environment. May be empty.
    pub given: &'a [String],
    /// The port for addresses that have none.
    pub default_port: u16,
}

/// Parses the `KEY=VALUE` of `-X`. The value is treated as a secret.
fn parse_property(text: &str) -> Result<(String, SecretString), String> {
    let (key, value) = text.split_once('=').ok_or("give KEY=VALUE")?;
    Ok((key.trim().to_owned(), value.into()))
}

impl From<SecurityError> for CommandError {
    fn from(error: SecurityError) -> Self {
        Self::usage(error)
    }
}

impl CredentialArgs {
    /// Resolves the brokers and security settings from `-F`, or else from a default location, with
    /// `-X` applied on top.
    pub(crate) fn resolve_route(
        &self,
        brokers: &BootstrapBrokers<'_>,
    ) -> Result<ClusterRoute, CommandError> {
        let file = self.command_config.as_deref();
        if let Some(path) = file.filter(|path| !path.as_os_str().is_empty()) {
            let (properties, owner, origin) = read_settings_file(path)?;
            return self.route_from_explicit(properties, &owner, brokers, origin);
        }

        match DiscoveredSettings::discover()? {
            Some(discovered) => self.route_from_discovered(discovered, brokers),
            None => self.route_from_explicit(
                Properties::new(),
                &FileOwner::default(),
                brokers,
                format!("{SETTINGS_HINT} {}", SecurityDir::NOT_FOUND_HINT),
            ),
        }
    }

    /// Builds a route that uses `properties` for any broker, with `-X` applied and no fallback.
    ///
    /// # Errors
    /// If the settings or addresses are invalid, or an address's scheme contradicts
    /// `security.protocol`.
    fn route_from_explicit(
        &self,
        properties: Properties,
        owner: &FileOwner,
        brokers: &BootstrapBrokers<'_>,
        origin: String,
    ) -> Result<ClusterRoute, CommandError> {
        let mut properties = self.apply_overrides(properties, owner)?;
        let listed = brokers.with_defaults(&properties);

        if let Some(requested) = protocol_from_scheme(&listed) {
            let configured = properties.protocol().map(str::parse::<Protocol>);
            if let Some(Ok(configured)) =
                configured.filter(|configured| *configured != Ok(requested))
            {
                let message = format!(
                    "the address requires {requested}, but security.protocol is {configured}"
                );
                return Err(CommandError::usage(message));
            }
            properties.set("security.protocol", requested.to_string());
        }

        let security = load_security(&properties, owner, &origin)?;
        Ok(ClusterRoute {
            addresses: parse_addresses(&listed, brokers.default_port)?,
            client_id: properties.client_id().map(str::to_owned),
            registry: RegistrySettings::from_properties(&properties),
            security_candidates: vec![security],
            origin_hint: origin,
        })
    }

    /// Builds a route from discovered settings. Leaves them out if their credentials could reach an
    /// untrusted broker.
    fn route_from_discovered(
        &self,
        mut discovered: DiscoveredSettings,
        brokers: &BootstrapBrokers<'_>,
    ) -> Result<ClusterRoute, CommandError> {
        let path = discovered.path.display();
        let origin = if discovered.is_from_node {
            format!(
                "The settings are from {path}, and trust only the cluster's authority: with a certificate of your \
                 own, see docs/tls.md. {SETTINGS_HINT}"
            )
        } else {
            format!("The settings are from {path}. {SETTINGS_HINT}")
        };

        let mut preferred = discovered.candidates.remove(0);
        // With an explicit login, neither authenticate with the node's key nor fall back to an
        // anonymous connection.
        let has_explicit_login =
            self.command_property.iter().any(|(key, _)| key.starts_with("sasl."));
        if has_explicit_login && discovered.is_from_node {
            preferred.set("ssl.keystore.location", "");
        }

        let has_brokers = preferred.bootstrap().is_some();
        let configured =
            BootstrapBrokers { given: &[], default_port: KAFKA_PORT }.with_defaults(&preferred);
        let preferred = self.apply_overrides(preferred, &discovered.owner)?;
        let configured = parse_addresses(&configured, KAFKA_PORT)?;
        let listed = brokers.with_defaults(&preferred);
        let requested = parse_addresses(&listed, brokers.default_port)?;

        let targets_configured =
            has_brokers && requested.iter().all(|address| configured.contains(address));
        if targets_configured && !discovered.is_from_node {
            return self.route_from_explicit(preferred, &discovered.owner, brokers, origin);
        }

        // An override that trusts another authority, or turns TLS off, could leak the discovered
        // password.
        let keeps_trust = self.command_property.iter().all(|(key, _)| {
            key.starts_with("sasl.") || KEYS_THAT_KEEP_TRUST.contains(&key.as_str())
        });
        let security = if keeps_trust {
            load_security(&preferred, &discovered.owner, &origin)?
        } else {
            Security::plaintext()
        };

        if !security.tls().is_some_and(|tls| tls.is_pinned()) {
            let mut bare = Properties::new();
            bare.set("bootstrap.servers", listed.join(","));
            let origin =
                format!("The settings in {path} were not used for this command. {SETTINGS_HINT}");
            return self.route_from_explicit(bare, &FileOwner::default(), brokers, origin);
        }

        let mut candidates = vec![security];
        if !has_explicit_login {
            let fallbacks = discovered
                .candidates
                .iter()
                .map(|properties| load_security(properties, &discovered.owner, &origin));
            candidates.extend(fallbacks.flatten());
            // A plaintext listener at an address that should have TLS belongs to someone else.
            let needs_tls = protocol_from_scheme(&listed).is_some()
                || targets_configured && discovered.listener_has_tls;
            candidates.extend((!needs_tls).then(Security::plaintext));
        }

        // Brokers other than the file's own may be another cluster, with another registry.
        let registry = if brokers.given.is_empty() {
            RegistrySettings::from_properties(&preferred)
        } else {
            let overrides = self.apply_overrides(Properties::new(), &discovered.owner)?;
            RegistrySettings::from_properties(&overrides)
        };

        Ok(ClusterRoute {
            addresses: requested,
            registry,
            client_id: preferred.client_id().map(str::to_owned),
            security_candidates: candidates,
            origin_hint: origin,
        })
    }

    /// Returns `properties` with the settings of `-X` applied.
    fn apply_overrides(
        &self,
        mut properties: Properties,
        owner: &FileOwner,
    ) -> Result<Properties, CommandError> {
        // A file's login for its own registry must not go to another one.
        let new_urls = self.command_property.iter().rfind(|(key, _)| key == "schema.registry.url");
        if let Some((_, new_urls)) = new_urls
            && properties.registry_urls().is_some_and(|urls| urls != new_urls.expose_secret())
        {
            properties.set("basic.auth.user.info", "");
        }

        for (key, value) in &self.command_property {
            let value = value.expose_secret();
            if key == "sasl.password.file" && !value.is_empty() && owner.is_foreign() {
                // The caller names this file, and the owner of the other settings may not be able
                // to read it.
                let unreadable = |e| CommandError::usage(format!("{value} can't be read: {e}"));
                let read = || read_text_file(Path::new(value)).map_err(unreadable);
                let file = FileOwner::for_file(Path::new(value)).run_as(read)?;
                let line = file.first_line().map_err(|error| unreadable(error.into()))?;
                properties.set("sasl.password", line);
            } else {
                properties.set(key, value);
            }
        }

        Ok(properties)
    }
}

/// Reads a `client.properties` as its owner. Returns the settings, the owner, and a hint that names
/// the file.
fn read_settings_file(path: &Path) -> Result<(Properties, FileOwner, String), CommandError> {
    let origin = format!("The settings are from {}.", path.display());
    let owner = FileOwner::for_file(path);
    let properties = owner.run_as(|| Ok(Properties::read(path)?))?;
    Ok((properties, owner, origin))
}

/// Builds the TLS and SASL configuration. Reads the files that the settings name as the owner of
/// the settings.
fn load_security(
    properties: &Properties,
    owner: &FileOwner,
    origin: &str,
) -> Result<Security, CommandError> {
    let with_origin = |failure| CommandError { hint: Some(origin.to_owned()), ..failure };
    let security = owner.run_as(|| {
        Security::from_properties(properties).map_err(|error| with_origin(error.into()))
    })?;

    if owner.is_foreign() && security.login().is_some_and(|login| login.reads_file()) {
        Err(with_origin(CommandError::usage(
            "root does not read a token file that another user's settings name: run this as that user",
        )))
    } else {
        Ok(security)
    }
}

impl BootstrapBrokers<'_> {
    /// Returns the given addresses, else `bootstrap.servers`, else this host. `bootstrap.servers`
    /// only counts for the Kafka protocol.
    fn with_defaults(&self, properties: &Properties) -> Vec<String> {
        let configured = properties.bootstrap().filter(|_| self.default_port == KAFKA_PORT);
        match (self.given, configured) {
            ([], Some(list)) => list.split(',').map(str::to_owned).collect(),
            ([], None) => vec!["127.0.0.1".to_owned()],
            (given, _) => given.to_vec(),
        }
    }
}

impl DiscoveredSettings {
    /// Searches the user's configuration directory for settings, and then this machine's security
    /// directory.
    fn discover() -> Result<Option<Self>, CommandError> {
        let env_path =
            |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let config_dir =
            env_path("XDG_CONFIG_HOME").or_else(|| Some(env_path("HOME")?.join(".config")));
        let user_file = config_dir.map(|config_dir| config_dir.join("corelog/client.properties"));

        let Some(path) = user_file.filter(|path| path.exists()) else {
            let Some(directory) = SecurityDir::from_env_or_default() else {
                return Ok(None);
            };
            let owner = FileOwner::for_directory(&directory)
                .or(FileOwner::for_file(&directory.client_properties_path()));
            let settings = owner.run_as(|| Self::from_security_directory(&directory))?;

            let has_login = settings.as_ref().is_some_and(|settings| settings.candidates.len() > 1);
            if !has_login {
                owner.warn_if_root_owns_key(&directory);
            }
            return Ok(settings.map(|settings| Self { owner, ..settings }));
        };

        let owner = FileOwner::for_file(&path);
        Ok(Some(Self {
            candidates: vec![owner.run_as(|| Ok(Properties::read(&path)?))?],
            owner,
            path,
            is_from_node: false,
            listener_has_tls: false,
        }))
    }

    /// Builds settings from a node's security directory. Returns `None` if the authority's
    /// certificate is unreadable.
    ///
    /// Only the owner of the files can read the secrets. Other users get just the authority, and
    /// can add a login with `-X`.
    fn from_security_directory(directory: &SecurityDir) -> Result<Option<Self>, CommandError> {
        let is_readable = |path: &Path| File::open(path).is_ok();
        if !is_readable(&directory.authority_certificate_path()) {
            return Ok(None);
        }

        let mut candidates = Vec::new();
        if is_readable(&directory.client_properties_path()) {
            candidates.push(Properties::read(directory.client_properties_path())?);
        }

        let mut with_node_key = Properties::new();
        if is_readable(&directory.node_key_store_path()) {
            with_node_key
                .set("ssl.keystore.location", directory.node_key_store_path().to_string_lossy());
        }
        candidates.push(with_node_key);

        for candidate in &mut candidates {
            candidate.set(
                "ssl.truststore.location",
                directory.authority_certificate_path().to_string_lossy(),
            );
            if let Some(address) = directory.bootstrap_server() {
                candidate.set("bootstrap.servers", address);
            }
        }

        Ok(Some(Self {
            path: directory.path().to_owned(),
            owner: FileOwner::default(),
            candidates,
            is_from_node: true,
            listener_has_tls: directory.load_address().has_tls,
        }))
    }
}

impl ClusterRoute {
    /// Builds the route to a second cluster from this file alone, which must have
    /// `bootstrap.servers`.
    pub(crate) fn from_file(path: &Path) -> Result<Self, CommandError> {
        let (properties, owner, origin) = read_settings_file(path)?;
        if properties.bootstrap().is_none() {
            let path = path.display();
            return Err(CommandError::usage(format!(
                "{path} names no broker: add bootstrap.servers=HOST:PORT"
            )));
        }

        let brokers = BootstrapBrokers { given: &[], default_port: KAFKA_PORT };
        CredentialArgs::default().route_from_explicit(properties, &owner, &brokers, origin)
    }

    /// Connects a Kafka client. A `client.id` in the settings overrides the one in `options`.
    pub(crate) async fn connect_client(
        &self,
        mut options: ClientOptions,
    ) -> Result<Client, CommandError> {
        if let Some(id) = &self.client_id {
            options.client_id.clone_from(id);
        }
        let open = |security| Client::connect_secure(&self.addresses, options.clone(), security);
        self.connect_with_fallback(open).await
    }

    /// Calls `open` with the preferred security settings, and after a mismatch once more with a
    /// fallback.
    ///
    /// A plaintext listener is retried without credentials. If the administrator's password is
    /// refused because it was changed, the node's key is tried.
    pub(crate) async fn connect_with_fallback<T, F>(
        &self,
        open: impl Fn(Security) -> F,
    ) -> Result<T, CommandError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let error = match open(self.preferred_security()).await {
            Ok(opened) => return Ok(opened),
            Err(error) => error,
        };

        if let Some(fallback) = self.fallback_security(error.mismatch()) {
            match open(fallback).await {
                Ok(opened) => return Ok(opened),
                Err(fallback_error) if error.mismatch() == Some(Mismatch::HasNoTls) => {
                    return Err(self.with_connect_hint(
                        CommandError::from_client_error(&fallback_error),
                        fallback_error.mismatch(),
                    ));
                }
                Err(_) => {}
            }
        }

        Err(self.with_connect_hint(CommandError::from_client_error(&error), error.mismatch()))
    }

    /// Returns the security settings to try first.
    pub(crate) fn preferred_security(&self) -> Security {
        self.security_candidates[0].clone()
    }

    /// Returns whether only a connection can show which security settings apply.
    pub(crate) fn has_fallback_security(&self) -> bool {
        self.security_candidates.len() > 1
    }

    /// Returns the security settings to try after the preferred ones failed with `mismatch`.
    pub(crate) fn fallback_security(&self, mismatch: Option<Mismatch>) -> Option<Security> {
        let needs_tls = match mismatch? {
            Mismatch::HasNoTls => false,
            Mismatch::Credentials
            | Mismatch::Mechanism
            | Mismatch::HasNoLogin
            | Mismatch::ClientCertificate => true,
            _ => return None,
        };

        let mut fallbacks = self.security_candidates.iter().skip(1);
        fallbacks.find(|security| security.tls().is_some() == needs_tls).cloned()
    }

    /// Adds a hint on what to do to the error of a failed first connection.
    pub(crate) fn with_connect_hint(
        &self,
        failure: CommandError,
        mismatch: Option<Mismatch>,
    ) -> CommandError {
        let hint = match (mismatch, failure.hint) {
            (Some(mismatch), _) => format!("{} {}", mismatch.remedy(), self.origin_hint),
            (None, Some(hint)) => hint,
            (None, None)
                if failure.message.contains("closed the connection")
                    || failure.message.contains("reset by peer") =>
            {
                "The broker may be stopping, or at a limit on connections. Its log shows which."
                    .into()
            }
            (None, None) => format!(
                "Is a broker listening on {}? Name another with -b HOST:PORT, or start one with \
                 'corelog serve'.",
                self.addresses.join(", ")
            ),
        };

        CommandError { hint: Some(hint), ..failure }
    }
}

/// Replaces the value of a setting for TLS or a login in a command-line argument with `[hidden]`,
/// so that a report can include the argument.
pub(crate) fn redact_argument(argument: &str) -> String {
    let start =
        ["sasl.", "ssl.", "basic.auth."].iter().filter_map(|prefix| argument.find(prefix)).min();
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
            ("basic.auth.user.info=a:b", "basic.auth.user.info=[hidden]"),
            ("--topic=a", "--topic=a"),
        ] {
            assert_eq!(redact_argument(argument), redacted);
        }
    }
}
