//! `corelog topic`.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_base::{Unit, nearest};
use corelog_client::{
    Client, ConfigChange, ConfigResource, Error, NewTopic, TopicFilter, TopicMetadata,
};
use serde_json::json;

use super::common::{
    Common, Failure, has_code, outcomes, print, print_json, run, say, topics_named,
};
use super::quantity::with_unit;
use super::selection::Topics;
use super::terminal::{counted, visible};
use super::topic_details::describe;
use super::topic_list::{list, replicas};
use super::topic_trim::Trim;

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
    /// List topics, with the size of all their replicas and the bytes per second that clients write and read.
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
    #[command(flatten)]
    topics: Topics,
    /// Number of partitions; the broker's default if not given.
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replication factor; the broker's default if not given.
    #[arg(short, long, visible_alias = "replication-factor", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// A setting, such as retention.ms=7d; may be repeated.
    #[arg(short = 'c', long = "topic-config", alias = "config", value_name = "KEY=VALUE", value_parser = setting)]
    configs: Vec<Setting>,
    /// Only check that the topics could be created.
    #[arg(short, long, alias = "dry-run")]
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
    #[command(flatten)]
    topics: Topics,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct Alter {
    #[command(flatten)]
    topics: Topics,
    /// Give a setting a value; may be repeated.
    #[arg(short, long, visible_short_alias = 'c', aliases = ["config", "add-config"], value_name = "KEY=VALUE", value_parser = setting)]
    set: Vec<Setting>,
    /// Put a setting back to its default; may be repeated.
    #[arg(short, long, alias = "delete-config", value_name = "KEY")]
    delete: Vec<String>,
    /// Add to a setting that is a list.
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    append: Vec<Setting>,
    /// Take from a setting that is a list.
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    subtract: Vec<Setting>,
    /// Give each partition this many replicas. New replicas catch up in the background: 'corelog cluster moves'
    /// shows how far they are.
    #[arg(short, long, visible_alias = "replication-factor", alias = "replication", value_parser = clap::value_parser!(u16).range(1..))]
    replicas: Option<u16>,
    /// Only check that the change could be made.
    #[arg(long, alias = "dry-run", conflicts_with = "replicas")]
    dry: bool,
    /// Change cleanup.policy of an internal topic too.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct AddPartitions {
    #[command(flatten)]
    topics: Topics,
    /// How many to add.
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
    num: i32,
    /// Only check that the partitions could be added.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct Delete {
    #[command(flatten)]
    topics: Topics,
    /// Only show which topics would be deleted.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    /// Delete internal topics too, such as __consumer_offsets with the offsets of all groups.
    #[arg(long)]
    force: bool,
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
    let converted = unit.map_or(Ok(None), |unit| with_unit(unit, value))?;
    let reading = unit
        .zip(converted)
        .map(|(unit, number)| unit.reading(value).unwrap_or_else(|| number.to_string()));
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

/// What was done to a topic: a line for people, and the details for programs.
struct Done {
    line: String,
    result: serde_json::Value,
}

impl Done {
    fn new(verb: &str, name: &str, result: serde_json::Value) -> Self {
        let line = format!("{verb} topic {name}");
        Self { line, result }
    }
}

/// One outcome per topic. `what` goes before the name of a topic that has failed.
fn report(
    common: &Common,
    results: Vec<(String, Result<Done, Error>)>,
    what: &str,
) -> Result<(), Failure> {
    let mut lines = Vec::new();
    let mut values = Vec::new();
    let mut failed = Vec::new();
    for (name, result) in results {
        match result {
            Ok(Done { line, result }) => {
                lines.push(visible(&line) + "\n");
                values.push(json!({"topic": name, "status": "OK", "result": result}));
            }
            Err(error) => {
                values.push(json!({"topic": name, "status": error.to_string()}));
                failed.push((name, error));
            }
        }
    }
    if common.is_json() {
        print_json(&json!(values))?
    } else {
        print(&lines.concat())?
    }
    outcomes(lines.len(), &failed, what)
}

/// Refuses if one of these topics is internal. `harm` says what the command would do to it.
async fn spare_internal(client: &Client, names: &[String], harm: &str) -> Result<(), Failure> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let found = client.metadata(TopicFilter::Named(&names)).await?.topics;
    let is_internal = |topic: &TopicMetadata| topic.internal && topic.error.is_none();
    match found.iter().find(|(_, topic)| is_internal(topic)) {
        None => Ok(()),
        Some((name, _)) => Err(Failure {
            hint: Some("Nothing was changed. Add --force if you mean it.".to_owned()),
            ..Failure::refused(format!(
                "{name} is an internal topic: {harm} the state of groups or transactions"
            ))
        }),
    }
}

/// The line about a topic that was there before. It may differ from what was asked for.
async fn existing(client: &Client, name: &str) -> Done {
    let found = topics_named(client, &[name.to_owned()]).await;
    let topic = found.ok().and_then(|found| found.into_values().next());
    let shape = topic.map_or_else(String::new, |topic| {
        let partitions = counted(topic.partitions.len(), "partition");
        format!(
            " with {partitions} and replication factor {}",
            replicas(&topic)
        )
    });
    Done {
        line: format!("Topic {name} already exists{shape}: nothing was changed"),
        result: json!({"existed": true}),
    }
}

impl Create {
    async fn run(self) -> Result<(), Failure> {
        say_understood(&self.configs);
        let client = self.common.client().await?;
        let topics: Vec<NewTopic> = self
            .topics
            .names()
            .iter()
            .map(|name| NewTopic {
                name: name.clone(),
                partitions: self.partitions,
                replicas: self.replicas,
                configs: pairs(&self.configs).collect(),
            })
            .collect();
        let created = client.create_topics(&topics, self.dry).await?;
        let verb = if self.dry { "Could create" } else { "Created" };
        let mut results = Vec::new();
        for (name, result) in created {
            let result = match result {
                Ok(topic) => {
                    if topic.replicas == Some(2) {
                        warn_of_two_replicas(&client, &name).await;
                    }
                    let result = json!({
                        "id": topic.id.to_string(),
                        "partitions": topic.partitions,
                        "replicas": topic.replicas,
                    });
                    Ok(Done::new(verb, &name, result))
                }
                Err(error) if self.if_not_exists && has_code(&error, &["TOPIC_ALREADY_EXISTS"]) => {
                    Ok(existing(&client, &name).await)
                }
                Err(error) => Err(error),
            };
            results.push((name, result));
        }
        report(&self.common, results, "create topic")
    }
}

/// Apache Kafka goes on with one of two replicas, so its users expect that, and get no warning there.
async fn warn_of_two_replicas(client: &Client, topic: &str) {
    if is_corelog(client).await {
        say(&format!(
            "warning: a partition with two replicas needs both for a quorum, so topic {topic} is offline in part while \
             one of its nodes is stopped. Three replicas tolerate that: 'corelog topic alter {topic} --replicas 3'"
        ));
    }
}

async fn is_corelog(client: &Client) -> bool {
    let metadata = client.metadata(TopicFilter::None).await;
    let Some(node) = metadata.ok().and_then(|metadata| metadata.controller) else {
        return false;
    };
    matches!(client.feature(node, "corelog.version").await, Ok(Some(_)))
}

impl List {
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let all = self.topics.is_empty();
        let found = if all {
            client.metadata(TopicFilter::All).await?.topics
        } else {
            topics_named(&client, &self.topics).await?
        };
        let shown = found
            .iter()
            .filter(|(_, topic)| self.internal || !topic.internal || !all);
        list(&client, &self.common, &shown.collect::<Vec<_>>()).await
    }
}

impl Describe {
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        describe(&client, &self.common, &self.topics.names()).await
    }
}

impl Alter {
    async fn run(self) -> Result<(), Failure> {
        say_understood(&self.set);
        let names = self.topics.names();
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
        self.check_deleted(&client, &names).await?;
        let lists = [&self.set, &self.append, &self.subtract]
            .into_iter()
            .flatten();
        let mut keys = lists.map(|setting| &setting.key).chain(&self.delete);
        if !self.force && keys.any(|key| key == "cleanup.policy") {
            spare_internal(&client, &names, "another cleanup.policy may delete").await?;
        }
        let verb = if self.dry { "Could alter" } else { "Altered" };
        let mut results = Vec::new();
        for name in &names {
            let resource = ConfigResource::Topic(name.clone());
            let mut altered = Ok(());
            if !changes.is_empty() {
                altered = client.alter_configs(&resource, &changes, self.dry).await;
            }
            if let (Ok(()), Some(replicas)) = (&altered, self.replicas) {
                altered = client.set_replicas(name, replicas).await;
                if altered.is_ok() && replicas == 2 {
                    warn_of_two_replicas(&client, name).await;
                }
            }
            let done = altered.map(|()| Done::new(verb, name, json!({})));
            results.push((name.clone(), done));
        }
        report(&self.common, results, "alter topic")
    }

    /// Brokers accept the deletion of any key, as Kafka does. So a misspelt one would pass for a change.
    async fn check_deleted(&self, client: &Client, names: &[String]) -> Result<(), Failure> {
        if self.delete.is_empty() {
            return Ok(());
        }
        let mut known = Vec::new();
        for name in names {
            // The change itself tells what is wrong with a topic.
            let configs = client
                .describe_configs(&ConfigResource::Topic(name.clone()))
                .await;
            known.extend(configs.into_iter().flatten().map(|config| config.name));
        }
        let is_unknown = |key: &&String| !known.is_empty() && !known.contains(key);
        let Some(key) = self.delete.iter().find(is_unknown) else {
            return Ok(());
        };
        let hint = match nearest(key, known.iter().map(String::as_str)) {
            Some(near) => format!("did you mean {near}?"),
            None => "'corelog topic describe NAME' lists them".to_owned(),
        };
        Err(Failure::usage(format!(
            "{key} is not a setting of topics: {hint}"
        )))
    }
}

impl AddPartitions {
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let topics = topics_named(&client, &self.topics.names()).await?;
        let verb = if self.dry {
            "Could add partitions to"
        } else {
            "Added partitions to"
        };
        let mut results = Vec::new();
        for (name, topic) in &topics {
            let now = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            let count = now.saturating_add(self.num);
            let grown = client.create_partitions(name, count, self.dry).await;
            let done = grown.map(|()| Done::new(verb, name, json!({"partitions": count})));
            results.push((name.clone(), done));
        }
        report(&self.common, results, "add partitions to topic")
    }
}

impl Delete {
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let names = self.topics.names();
        if !self.force {
            spare_internal(&client, &names, "deleting it deletes").await?;
        }
        let verb = if self.dry { "Would delete" } else { "Deleted" };
        let mut outcomes = Vec::new();
        if self.dry {
            for name in names {
                let found = topics_named(&client, std::slice::from_ref(&name)).await;
                outcomes.push((name, found.map(drop)));
            }
        } else {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            outcomes = client.delete_topics(&names).await?;
        }
        let results = outcomes.into_iter().map(|(name, outcome)| {
            let done = outcome.map(|()| Done::new(verb, &name, json!({})));
            (name, done)
        });
        report(&self.common, results.collect(), "delete topic")
    }
}
