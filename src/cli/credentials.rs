//! Where a command gets its TLS settings and its login from.
//!
//! Settings that the command line names are used as they are. Settings that are only found, in the user's
//! configuration directory or on a node, must not give a password to whatever `-b` names. So they are used only for the
//! brokers that their own file names, or over TLS with a broker that their one authority vouches for.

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

const HOW: &str = "Give settings with -F client.properties, or one by one with -X KEY=VALUE.";

#[derive(Args, Clone, Default, Debug)]
pub(crate) struct Credentials {
    /// A client.properties with TLS and SASL settings, in Java's or librdkafka's spelling. Without it:
    /// ~/.config/corelog/client.properties, or on a node its security directory.
    #[arg(
        short = 'F',
        long,
        aliases = ["producer.config", "consumer.config"],
        env = "CORELOG_COMMAND_CONFIG",
        value_name = "FILE"
    )]
    command_config: Option<PathBuf>,
    /// One such setting, such as sasl.username=billing or sasl.password.file=FILE. It overrides the file.
    #[arg(short = 'X', long, value_name = "KEY=VALUE", value_parser = property)]
    command_property: Vec<(String, SecretString)>,
}

/// Which brokers a command asks, and how.
pub(crate) struct Route {
    pub addresses: Vec<String>,
    pub client_id: Option<String>,
    /// The first is used. The others are for a listener that doesn't fit it; see [`Route::connect`].
    ways: Vec<Security>,
    /// What an error adds about the origin of the settings.
    origin: String,
}

/// Settings that the command line doesn't name.
struct Found {
    path: PathBuf,
    owner: Owner,
    /// A node has its administrator's password, its own key, or both.
    choices: Vec<Properties>,
    is_of_node: bool,
    /// The node has noted that its own listener has TLS.
    has_tls: bool,
}

/// The brokers that a command names, and the port of those that have none.
pub(crate) struct Brokers<'a> {
    pub given: &'a [String],
    pub port: u16,
}

fn property(text: &str) -> Result<(String, SecretString), String> {
    let (key, value) = text.split_once('=').ok_or("give KEY=VALUE")?;
    Ok((key.trim().to_owned(), value.into()))
}

impl From<SecurityError> for Failure {
    fn from(error: SecurityError) -> Self {
        Self::usage(error)
    }
}

impl Credentials {
    pub(crate) fn route(&self, brokers: &Brokers<'_>) -> Result<Route, Failure> {
        let file = self.command_config.as_deref();
        if let Some(path) = file.filter(|path| !path.as_os_str().is_empty()) {
            let (properties, owner, origin) = read_named(path)?;
            return self.named(properties, &owner, brokers, origin);
        }
        match Found::look()? {
            Some(found) => self.found(found, brokers),
            None => self.named(
                Properties::new(),
                &Owner::default(),
                brokers,
                format!("{HOW} {}", Directory::AFTER_JOIN),
            ),
        }
    }

    fn named(
        &self,
        properties: Properties,
        owner: &Owner,
        brokers: &Brokers<'_>,
        origin: String,
    ) -> Result<Route, Failure> {
        let mut properties = self.overridden(properties, owner)?;
        let listed = brokers.listed(&properties);
        if let Some(asked) = protocol_of(&listed) {
            let written = properties.protocol().map(str::parse::<Protocol>);
            if let Some(Ok(written)) = written.filter(|written| *written != Ok(asked)) {
                let why =
                    format!("the address asks for {asked}, and security.protocol is {written}");
                return Err(Failure::usage(why));
            }
            properties.set("security.protocol", asked.to_string());
        }
        let security = security_of(&properties, owner, &origin)?;
        Ok(Route {
            addresses: addresses(&listed, brokers.port)?,
            client_id: properties.client_id().map(str::to_owned),
            ways: vec![security],
            origin,
        })
    }

    fn found(&self, mut found: Found, brokers: &Brokers<'_>) -> Result<Route, Failure> {
        let path = found.path.display();
        let origin = if found.is_of_node {
            format!(
                "The settings are from {path}, and trust only the cluster's authority: with a certificate of your \
                 own, see docs/tls.md. {HOW}"
            )
        } else {
            format!("The settings are from {path}. {HOW}")
        };
        let mut first = found.choices.remove(0);
        // Somebody who names a user wants to be neither the node nor nobody.
        let names_login = self
            .command_property
            .iter()
            .any(|(key, _)| key.starts_with("sasl."));
        if names_login && found.is_of_node {
            first.set("ssl.keystore.location", "");
        }
        let has_brokers = first.bootstrap().is_some();
        let own = Brokers {
            given: &[],
            port: KAFKA_PORT,
        }
        .listed(&first);
        let first = self.overridden(first, &found.owner)?;
        let own = addresses(&own, KAFKA_PORT)?;
        let listed = brokers.listed(&first);
        let asked = addresses(&listed, brokers.port)?;
        let is_own = has_brokers && asked.iter().all(|address| own.contains(address));
        if is_own && !found.is_of_node {
            return self.named(first, &found.owner, brokers, origin);
        }
        // Another authority, or no TLS, would let the found password go elsewhere.
        let keeps_trust = self.command_property.iter().all(|(key, _)| {
            key.starts_with("sasl.") || ["client.id", "bootstrap.servers"].contains(&key.as_str())
        });
        let security = if keeps_trust {
            security_of(&first, &found.owner, &origin)?
        } else {
            Security::plaintext()
        };
        if !security.tls().is_some_and(|tls| tls.is_pinned()) {
            let mut bare = Properties::new();
            bare.set("bootstrap.servers", listed.join(","));
            let origin = format!("The settings in {path} were not used for this command. {HOW}");
            return self.named(bare, &Owner::default(), brokers, origin);
        }
        let mut ways = vec![security];
        if !names_login {
            let others = found
                .choices
                .iter()
                .map(|one| security_of(one, &found.owner, &origin));
            ways.extend(others.flatten());
            // A listener without TLS at the address of one with TLS is somebody else's.
            let needs_tls = protocol_of(&listed).is_some() || is_own && found.has_tls;
            ways.extend((!needs_tls).then(Security::plaintext));
        }
        Ok(Route {
            addresses: asked,
            client_id: first.client_id().map(str::to_owned),
            ways,
            origin,
        })
    }

    fn overridden(&self, mut properties: Properties, owner: &Owner) -> Result<Properties, Failure> {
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

/// The settings of a file that the command line names, with their owner and their origin.
fn read_named(path: &Path) -> Result<(Properties, Owner, String), Failure> {
    let origin = format!("The settings are from {}.", path.display());
    let owner = Owner::of_file(path);
    let properties = owner.act(|| Ok(Properties::read(path)?))?;
    Ok((properties, owner, origin))
}

/// Reads the files that the settings name, as the owner of the settings.
fn security_of(properties: &Properties, owner: &Owner, origin: &str) -> Result<Security, Failure> {
    let told = |failure| Failure {
        hint: Some(origin.to_owned()),
        ..failure
    };
    let security =
        owner.act(|| Security::from_properties(properties).map_err(|error| told(error.into())))?;
    if owner.is_foreign() && security.login().is_some_and(|login| login.reads_file()) {
        Err(told(Failure::usage(
            "root reads no token file with another user's settings: run this as that user",
        )))
    } else {
        Ok(security)
    }
}

impl Brokers<'_> {
    /// Those that were given, else those of the settings, else this host. Settings name only Kafka's listeners.
    fn listed(&self, properties: &Properties) -> Vec<String> {
        let written = properties.bootstrap().filter(|_| self.port == KAFKA_PORT);
        match (self.given, written) {
            ([], Some(list)) => list.split(',').map(str::to_owned).collect(),
            ([], None) => vec!["127.0.0.1".to_owned()],
            (given, _) => given.to_vec(),
        }
    }
}

impl Found {
    fn look() -> Result<Option<Self>, Failure> {
        let variable = |name| {
            env::var_os(name)
                .filter(|value| !value.is_empty())
                .map(PathBuf::from)
        };
        let home = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
        let own = home.map(|home| home.join("corelog/client.properties"));
        let Some(path) = own.filter(|path| path.exists()) else {
            let Some(directory) = Directory::of_this_machine() else {
                return Ok(None);
            };
            let owner =
                Owner::of_directory(&directory).or(Owner::of_file(&directory.client_properties()));
            let found = owner.act(|| Self::of_node(&directory))?;
            let has_login = found.as_ref().is_some_and(|found| found.choices.len() > 1);
            if !has_login {
                owner.warn_of_roots_keys(&directory);
            }
            return Ok(found.map(|found| Self { owner, ..found }));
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

    /// Only the owner of a node's files can read its secrets. Others get the authority, and can add a user with `-X`.
    fn of_node(directory: &Directory) -> Result<Option<Self>, Failure> {
        let is_readable = |path: &Path| File::open(path).is_ok();
        if !is_readable(&directory.authority_certificate()) {
            return Ok(None);
        }
        let mut choices = Vec::new();
        if is_readable(&directory.client_properties()) {
            choices.push(Properties::read(directory.client_properties())?);
        }
        let mut by_key = Properties::new();
        if is_readable(&directory.node_key_store()) {
            by_key.set(
                "ssl.keystore.location",
                directory.node_key_store().to_string_lossy(),
            );
        }
        choices.push(by_key);
        for choice in &mut choices {
            choice.set(
                "ssl.truststore.location",
                directory.authority_certificate().to_string_lossy(),
            );
            if let Some(address) = directory.bootstrap() {
                choice.set("bootstrap.servers", address);
            }
        }
        Ok(Some(Self {
            path: directory.path().to_owned(),
            owner: Owner::default(),
            choices,
            is_of_node: true,
            has_tls: directory.address().has_tls,
        }))
    }
}

impl Route {
    /// To a second cluster. Only this file counts, and no address is assumed.
    pub(crate) fn of_file(path: &Path) -> Result<Self, Failure> {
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

    pub(crate) async fn client(&self, mut options: Options) -> Result<Client, Failure> {
        if let Some(id) = &self.client_id {
            options.client_id.clone_from(id);
        }
        let open = |security| Client::connect_secure(&self.addresses, options.clone(), security);
        self.connect(open).await
    }

    /// Tries the first way. A plain listener is then spoken to without credentials. If the administrator's password is
    /// refused, because it has been changed, the node's key is tried.
    pub(crate) async fn connect<T, F>(&self, open: impl Fn(Security) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let error = match open(self.security()).await {
            Ok(opened) => return Ok(opened),
            Err(error) => error,
        };
        if let Some(other) = self.instead(error.mismatch()) {
            match open(other).await {
                Ok(opened) => return Ok(opened),
                Err(next) if error.mismatch() == Some(Mismatch::HasNoTls) => {
                    return Err(self.explained(Failure::of(&next), next.mismatch()));
                }
                Err(_) => {}
            }
        }
        Err(self.explained(Failure::of(&error), error.mismatch()))
    }

    pub(crate) fn security(&self) -> Security {
        self.ways[0].clone()
    }

    /// The way to try after the first one has met this.
    pub(crate) fn instead(&self, mismatch: Option<Mismatch>) -> Option<Security> {
        let needs_tls = match mismatch? {
            Mismatch::HasNoTls => false,
            Mismatch::Credentials
            | Mismatch::Mechanism
            | Mismatch::HasNoLogin
            | Mismatch::ClientCertificate => true,
            _ => return None,
        };
        let mut others = self.ways.iter().skip(1);
        others.find(|way| way.tls().is_some() == needs_tls).cloned()
    }

    /// A first connection has failed: adds what to do.
    pub(crate) fn explained(&self, failure: Failure, mismatch: Option<Mismatch>) -> Failure {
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

/// An argument of a command line as it may be kept in a report: without the value of a setting that may be secret.
pub(crate) fn without_secret(argument: &str) -> String {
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
        for (argument, kept) in [
            ("sasl.password=a=b", "sasl.password=[hidden]"),
            ("-Xssl.key.password=a", "-Xssl.key.password=[hidden]"),
            (
                "--command-property=sasl.jaas.config=a",
                "--command-property=sasl.jaas.config=[hidden]",
            ),
            ("--topic=a", "--topic=a"),
        ] {
            assert_eq!(without_secret(argument), kept);
        }
    }
}
