//! `corelog quota`.

use std::net::IpAddr;
use std::process::ExitCode;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use corelog_client::{QuotaEntity, QuotaValues};
use serde_json::{Value, json};

use super::common::{Common, Failure, print, print_json, run, table};
use super::quantity::parse_size;
use super::terminal::visible;

/// The types of entities: Kafka's name, the key in JSON, and the column.
const TYPES: [(&str, &str, &str); 3] = [
    ("user", "user", "USER"),
    ("client-id", "client_id", "CLIENT ID"),
    ("ip", "ip", "IP"),
];
/// How Kafka's tools show the entity that stands for all without a quota of their own.
const DEFAULT: &str = "<default>";

/// Limit how much a user or a client id may ask of each node.
#[derive(Args)]
pub(crate) struct Quota {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Set limits, such as: corelog quota set billing --produce 10MB. Others stay as they are.
    Set(Set),
    /// List the quotas.
    #[command(visible_alias = "ls")]
    List(List),
    /// Remove the limits of a user, a client id or an address.
    #[command(visible_alias = "rm")]
    Delete(Delete),
}

#[derive(Args)]
#[group(required = true, multiple = true)]
struct Whom {
    /// This user.
    #[arg(value_parser = user)]
    user: Option<String>,
    /// Each user that has no quota of its own.
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// This client id; with a user, only that user's clients of this id.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Each client id that has no quota of its own.
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// This IP address. It can only have --connections.
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["user", "default_user", "client_id", "default_client_id"])]
    ip: Option<IpAddr>,
    /// Each IP address that has no quota of its own.
    #[arg(long, conflicts_with_all = ["ip", "user", "default_user", "client_id", "default_client_id"])]
    default_ip: bool,
}

#[derive(Args)]
#[command(group = ArgGroup::new("limits").required(true).multiple(true))]
struct Set {
    #[command(flatten)]
    whom: Whom,
    /// Bytes per second that it may produce, such as 10MB.
    #[arg(long, aliases = ["write", "producer-byte-rate"], group = "limits", value_name = "BYTES", value_parser = bytes)]
    produce: Option<f64>,
    /// Bytes per second that it may fetch.
    #[arg(long, aliases = ["read", "consume", "consumer-byte-rate"], group = "limits", value_name = "BYTES", value_parser = bytes)]
    fetch: Option<f64>,
    /// The time that its requests may take, in percent of one core.
    #[arg(long, alias = "request-percentage", group = "limits", value_name = "PERCENT", value_parser = number)]
    request_time: Option<f64>,
    /// Partitions per second that it may create or delete.
    #[arg(long, alias = "controller-mutation-rate", group = "limits", value_name = "N", value_parser = number)]
    mutations: Option<f64>,
    /// Connections per second that an IP address may open.
    #[arg(long, alias = "connection-creation-rate", group = "limits", value_name = "N", value_parser = number)]
    connections: Option<f64>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct List {
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct Delete {
    #[command(flatten)]
    whom: Whom,
    /// Only these limits, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "LIMIT")]
    only: Vec<Limit>,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone, Copy, ValueEnum)]
enum Limit {
    Produce,
    Fetch,
    RequestTime,
    Mutations,
    Connections,
}

impl Limit {
    /// Kafka's key, and the column.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Produce => ("producer_byte_rate", "PRODUCE B/S"),
            Self::Fetch => ("consumer_byte_rate", "FETCH B/S"),
            Self::RequestTime => ("request_percentage", "REQUEST TIME %"),
            Self::Mutations => ("controller_mutation_rate", "MUTATIONS/S"),
            Self::Connections => ("connection_creation_rate", "CONNECTIONS/S"),
        }
    }
}

fn user(text: &str) -> Result<String, String> {
    match text {
        "*" | DEFAULT => Err("--default-user stands for all users".to_owned()),
        _ => super::user::name(text),
    }
}

fn bytes(text: &str) -> Result<f64, String> {
    above_zero(parse_size(text.trim_end_matches("/s"))? as f64)
}

fn number(text: &str) -> Result<f64, String> {
    let parsed = text.trim_end_matches('%').trim_end_matches("/s").parse();
    above_zero(parsed.map_err(|_| "give a number")?)
}

fn above_zero(value: f64) -> Result<f64, String> {
    if value > 0.0 && value.is_finite() {
        Ok(value)
    } else {
        Err("a limit is above 0; 'corelog quota delete' removes one".to_owned())
    }
}

impl Quota {
    pub(crate) fn run(self) -> ExitCode {
        match self.command {
            Command::Set(set) => run(set.run()),
            Command::List(list) => run(list.run()),
            Command::Delete(delete) => run(delete.run()),
        }
    }
}

impl Whom {
    fn entity(&self) -> QuotaEntity {
        let parts = [
            (self.user.clone(), self.default_user),
            (self.client_id.clone(), self.default_client_id),
            (self.ip.map(|ip| ip.to_string()), self.default_ip),
        ];
        let given = TYPES
            .iter()
            .zip(parts)
            .filter(|(_, (name, is_default))| name.is_some() || *is_default);
        given
            .map(|((kind, ..), (name, _))| ((*kind).to_owned(), name))
            .collect()
    }
}

impl Set {
    async fn run(self) -> Result<(), Failure> {
        let values = [
            self.produce,
            self.fetch,
            self.request_time,
            self.mutations,
            self.connections,
        ];
        let limits = Limit::value_variants().iter().zip(values);
        let set: QuotaValues = limits
            .filter_map(|(limit, value)| Some((limit.names().0.to_owned(), value?)))
            .collect();
        let changes: Vec<_> = set
            .iter()
            .map(|(key, value)| (key.as_str(), Some(*value)))
            .collect();
        let entity = self.whom.entity();
        self.common
            .client()
            .await?
            .alter_quota(&entity, &changes)
            .await?;
        tell(&self.common, "Set", &entity, &set)
    }
}

impl Delete {
    async fn run(self) -> Result<(), Failure> {
        let entity = self.whom.entity();
        let client = self.common.client().await?;
        let mut values = client.quotas().await?.remove(&entity).unwrap_or_default();
        values.retain(|key, _| {
            self.only.is_empty() || self.only.iter().any(|limit| limit.names().0 == key)
        });
        if values.is_empty() {
            return Err(Failure {
                hint: Some("'corelog quota list' shows the quotas.".to_owned()),
                ..Failure::refused(format!("{} has no such quota", named(&entity)))
            });
        }
        let changes: Vec<_> = values.keys().map(|key| (key.as_str(), None)).collect();
        client.alter_quota(&entity, &changes).await?;
        tell(&self.common, "Deleted", &entity, &values)
    }
}

impl List {
    async fn run(self) -> Result<(), Failure> {
        let quotas = self.common.client().await?.quotas().await?;
        if self.common.is_json() {
            return print_json(
                &quotas
                    .iter()
                    .map(|(entity, values)| as_json(entity, values))
                    .collect(),
            );
        }
        let limits = Limit::value_variants().iter().map(|limit| limit.names());
        let rows = quotas.iter().map(|(entity, values)| {
            let names = TYPES.iter().map(|(kind, ..)| {
                Some(entity.get(*kind)?.as_deref().unwrap_or(DEFAULT).to_owned())
            });
            let values = limits
                .clone()
                .map(|(key, _)| values.get(key).map(f64::to_string));
            names
                .chain(values)
                .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
                .collect()
        });
        let head = TYPES
            .iter()
            .map(|(.., column)| *column)
            .chain(limits.clone().map(|(_, column)| column));
        print(&table(&head.collect::<Vec<_>>(), &rows.collect::<Vec<_>>()))
    }
}

fn tell(
    common: &Common,
    verb: &str,
    entity: &QuotaEntity,
    values: &QuotaValues,
) -> Result<(), Failure> {
    if common.is_json() {
        return print_json(&as_json(entity, values));
    }
    let whom = named(entity);
    let lines = values
        .iter()
        .map(|(key, value)| format!("{verb} {key}={value} of {whom}\n"));
    print(&lines.collect::<String>())
}

/// Such as `user billing with client-id <default>`.
fn named(entity: &QuotaEntity) -> String {
    let parts = entity
        .iter()
        .rev()
        .map(|(kind, name)| format!("{kind} {}", name.as_deref().unwrap_or(DEFAULT)));
    visible(&parts.collect::<Vec<_>>().join(" with "))
}

/// The entity has a key for each of its types, with null for the default.
fn as_json(entity: &QuotaEntity, values: &QuotaValues) -> Value {
    let parts = TYPES
        .iter()
        .filter_map(|(kind, key, _)| Some((*key, entity.get(*kind)?.clone())));
    json!({ "entity": parts.collect::<Value>(), "values": values })
}
