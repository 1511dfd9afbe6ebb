//! `corelog topic`.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_base::{PartitionIndex, Unit};
use corelog_client::{
    ConfigChange, ConfigResource, Error, Isolation, NewTopic, TopicFilter, TopicMetadata,
    TopicPartition,
};
use serde_json::json;

use super::common::{Common, Failure, outcomes, print, print_json, run, say, table, topics_named};
use super::start::{Place, parse_place};
use super::topic_details::describe;

/// Create, list, describe, change, trim and delete topics.
#[derive(Args)]
pub(crate) struct Topic {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create topics.
    Create(Create),
    /// List topics.
    #[command(visible_alias = "ls")]
    List(List),
    /// Show a topic's partitions, offsets and settings.
    #[command(visible_alias = "info")]
    Describe(Describe),
    /// Change a topic's settings.
    #[command(visible_alias = "alter-config")]
    Alter(Alter),
    /// Add partitions to topics.
    AddPartitions(AddPartitions),
    /// Delete the records before an offset.
    #[command(visible_alias = "trim-prefix")]
    Trim(Trim),
    /// Delete topics with all their records.
    #[command(visible_alias = "rm")]
    Delete(Delete),
}

#[derive(Args)]
struct Create {
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Number of partitions; the broker's default if not given.
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas; the broker's default if not given.
    #[arg(short, long, value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// A setting, such as retention.ms=7d; may be repeated.
    #[arg(short = 'c', long = "topic-config", value_name = "KEY=VALUE", value_parser = setting)]
    configs: Vec<Setting>,
    /// Only check that the topics could be created.
    #[arg(short, long)]
    dry: bool,
    /// Do not fail if a topic exists.
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct List {
    /// Only these; all if none is named.
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Internal topics too.
    #[arg(short, long)]
    internal: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct Describe {
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct Alter {
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Give a setting a value; may be repeated.
    #[arg(short, long, visible_short_alias = 'c', value_name = "KEY=VALUE", value_parser = setting)]
    set: Vec<Setting>,
    /// Put a setting back to its default; may be repeated.
    #[arg(short, long, value_name = "KEY")]
    delete: Vec<String>,
    /// Add to a setting that is a list.
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    append: Vec<Setting>,
    /// Take from a setting that is a list.
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    subtract: Vec<Setting>,
    /// Give each partition this many replicas. Brokers copy records in the background: 'corelog cluster moves'
    /// shows how far they are.
    #[arg(short, long, alias = "replication", value_parser = clap::value_parser!(u16).range(1..))]
    replicas: Option<u16>,
    /// Only check that the change could be made.
    #[arg(long, conflicts_with = "replicas")]
    dry: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct AddPartitions {
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// How many to add.
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
    num: i32,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct Trim {
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// The first offset to keep: N, end, or @TIME for the first record at or after a time.
    #[arg(short, long, value_parser = parse_place, allow_hyphen_values = true)]
    offset: Place,
    /// Only these partitions; all if none is named.
    #[arg(short, long, value_delimiter = ',', value_name = "N")]
    partitions: Vec<i32>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct Delete {
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    common: Common,
}

/// KEY=VALUE. A time or a size may have a unit, also where the cluster would only take a number.
#[derive(Clone)]
struct Setting {
    key: String,
    /// As the cluster gets it.
    value: String,
    /// How a value with a unit was read, as a sentence.
    understood: Option<String>,
}

fn setting(text: &str) -> Result<Setting, String> {
    let (key, value) = text.split_once('=').ok_or("give it as KEY=VALUE")?;
    let key = key.trim();
    let unit = Unit::of_setting(key);
    if let Some(both) = unit.and_then(|unit| unit.ambiguity(value)) {
        return Err(format!("{} {both}", value.trim()));
    }
    let converted = unit.and_then(|unit| unit.convert(value));
    let reading = unit.and_then(|unit| unit.reading(value));
    Ok(Setting {
        key: key.to_owned(),
        value: converted.map_or(value.to_owned(), |number| number.to_string()),
        understood: reading.map(|reading| format!("{key}={} is read as {reading}", value.trim())),
    })
}

/// Says how each time and size was read. That goes to standard error, because programs read the output.
fn say_understood(settings: &[Setting]) {
    let lines = settings.iter().filter_map(|s| s.understood.as_deref());
    lines.for_each(say);
}

fn pairs(settings: &[Setting]) -> impl Iterator<Item = (String, String)> {
    settings.iter().map(|s| (s.key.clone(), s.value.clone()))
}

impl Topic {
    pub(crate) fn run(self) -> ExitCode {
        run(async {
            match self.command {
                Command::Create(c) => c.run().await,
                Command::List(c) => c.run().await,
                Command::Describe(c) => c.run().await,
                Command::Alter(c) => c.run().await,
                Command::AddPartitions(c) => c.run().await,
                Command::Trim(c) => c.run().await,
                Command::Delete(c) => c.run().await,
            }
        })
    }
}

/// One outcome a topic, printed as it is asked for.
fn report(
    common: &Common,
    results: Vec<(String, Result<serde_json::Value, Error>)>,
    (verb, done): (&str, &str),
) -> Result<(), Failure> {
    let mut failed = Vec::new();
    let (mut lines, mut values) = (String::new(), Vec::new());
    let mut good = 0;
    for (name, result) in results {
        match result {
            Ok(more) => {
                good += 1;
                lines += &format!("{done} topic {name}\n");
                values.push(json!({"topic": name, "status": "OK", "result": more}));
            }
            Err(error) => {
                values.push(json!({"topic": name, "status": error.to_string()}));
                failed.push((format!("topic {name}"), error));
            }
        }
    }
    match common.is_json() {
        true => print_json(&json!(values))?,
        false => print(&lines)?,
    }
    outcomes(good, &failed, verb)
}

impl Create {
    async fn run(self) -> Result<(), Failure> {
        say_understood(&self.configs);
        let client = self.common.client().await?;
        let topics: Vec<NewTopic> = self
            .topics
            .iter()
            .map(|name| NewTopic {
                name: name.clone(),
                partitions: self.partitions,
                replicas: self.replicas,
                configs: pairs(&self.configs).collect(),
            })
            .collect();
        let created = client.create_topics(&topics, self.dry).await?;
        let exists = |error: &Error| {
            let code = error.code().map(|c| c.to_string());
            self.if_not_exists && code.is_some_and(|c| c.contains("TOPIC_ALREADY_EXISTS"))
        };
        let results = created
            .into_iter()
            .map(|(name, result)| {
                let result = match result {
                    Ok(topic) => Ok(json!({
                        "id": topic.id.to_string(),
                        "partitions": topic.partitions,
                        "replicas": topic.replicas,
                    })),
                    Err(error) if exists(&error) => Ok(json!({"existed": true})),
                    Err(error) => Err(error),
                };
                (name, result)
            })
            .collect();
        let done = if self.dry { "Could create" } else { "Created" };
        report(&self.common, results, ("create", done))
    }
}

impl List {
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let all = self.topics.is_empty();
        let found = match all {
            true => client.metadata(TopicFilter::All).await?.topics,
            false => topics_named(&client, &self.topics).await?,
        };
        let shown = found
            .iter()
            .filter(|(_, topic)| self.internal || !topic.internal || !all);
        let replicas = |topic: &TopicMetadata| {
            let counts = topic.partitions.values().map(|p| p.replicas.len());
            counts.max().unwrap_or(0)
        };
        if self.common.is_json() {
            let values: Vec<_> = shown
                .map(|(name, topic)| {
                    json!({
                        "name": name,
                        "id": topic.id.to_string(),
                        "partitions": topic.partitions.len(),
                        "replicas": replicas(topic),
                        "internal": topic.internal,
                    })
                })
                .collect();
            return print_json(&json!(values));
        }
        let rows: Vec<Vec<String>> = shown
            .map(|(name, topic)| {
                let count = topic.partitions.len();
                vec![name.clone(), count.to_string(), replicas(topic).to_string()]
            })
            .collect();
        print(&table(&["NAME", "PARTITIONS", "REPLICAS"], &rows))
    }
}

impl Describe {
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        describe(&client, &self.common, &self.topics).await
    }
}

impl Alter {
    async fn run(self) -> Result<(), Failure> {
        say_understood(&self.set);
        let all = |settings: &[Setting], make: fn(String, String) -> ConfigChange| {
            pairs(settings).map(|(k, v)| make(k, v)).collect::<Vec<_>>()
        };
        let mut changes = all(&self.set, ConfigChange::Set);
        changes.extend(self.delete.iter().cloned().map(ConfigChange::Delete));
        changes.extend(all(&self.append, ConfigChange::Append));
        changes.extend(all(&self.subtract, ConfigChange::Subtract));
        if changes.is_empty() && self.replicas.is_none() {
            return Err(Failure::usage(
                "nothing to change: give --set KEY=VALUE, --delete KEY or --replicas N",
            ));
        }
        let client = self.common.client().await?;
        let mut results = Vec::new();
        for name in &self.topics {
            let resource = ConfigResource::Topic(name.clone());
            let mut altered = Ok(());
            if !changes.is_empty() {
                altered = client.alter_configs(&resource, &changes, self.dry).await;
            }
            if let (Ok(()), Some(replicas)) = (&altered, self.replicas) {
                altered = client.set_replicas(name, replicas).await;
            }
            results.push((name.clone(), altered.map(|()| json!({}))));
        }
        let done = if self.dry { "Could alter" } else { "Altered" };
        report(&self.common, results, ("alter", done))
    }
}

impl AddPartitions {
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let topics = topics_named(&client, &self.topics).await?;
        let mut results = Vec::new();
        for (name, topic) in &topics {
            let now = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            let count = now.saturating_add(self.num);
            let grown = client.create_partitions(name, count).await;
            results.push((name.clone(), grown.map(|()| json!({"partitions": count}))));
        }
        report(
            &self.common,
            results,
            ("add partitions to", "Added partitions to"),
        )
    }
}

impl Trim {
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let topics = topics_named(&client, std::slice::from_ref(&self.topic)).await?;
        let all = topics.values().flat_map(|t| t.partitions.keys().copied());
        let wanted = |index: &PartitionIndex| {
            self.partitions.is_empty() || self.partitions.contains(&index.0)
        };
        let partitions: Vec<TopicPartition> = all
            .filter(wanted)
            .map(|index| TopicPartition::new(&self.topic, index))
            .collect();
        if partitions.is_empty() {
            return Err(Failure::usage(format!(
                "topic {} has none of these partitions",
                self.topic
            )));
        }
        let places = self
            .offset
            .find(&client, &partitions, Isolation::Uncommitted)
            .await?;
        let mut failed = Vec::new();
        let (mut rows, mut values) = (Vec::new(), Vec::new());
        for (partition, result) in client.delete_records(places).await {
            let index = partition.partition.0;
            match result {
                Ok(cut) => {
                    rows.push(vec![
                        self.topic.clone(),
                        index.to_string(),
                        cut.start.0.to_string(),
                    ]);
                    values.push(json!({"partition": index, "log_start_offset": cut.start.0}));
                }
                Err(error) => {
                    values.push(json!({"partition": index, "error": error.to_string()}));
                    failed.push((partition.to_string(), error));
                }
            }
        }
        match self.common.is_json() {
            true => print_json(&json!(values))?,
            false => print(&table(&["TOPIC", "PARTITION", "LOG-START-OFFSET"], &rows))?,
        }
        outcomes(rows.len(), &failed, "trim")
    }
}

impl Delete {
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let names: Vec<&str> = self.topics.iter().map(String::as_str).collect();
        let deleted = client.delete_topics(&names).await?;
        let results = deleted.into_iter();
        let results = results.map(|(name, r)| (name, r.map(|()| json!({}))));
        report(&self.common, results.collect(), ("delete", "Deleted"))
    }
}
