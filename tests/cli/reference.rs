//! The pages under `docs/reference` are made from the code's tables, and must be current. To write
//! them again: `CORELOG_REWRITE=1 cargo test --test cli reference::`.

mod findings;
mod kinds;

use corelog_admin::KAFKA_APIS;
use corelog_base::NodeId;
use corelog_client::{Client, ClientOptions};
use corelog_cluster::{
    ConfigAccess, ConfigDefinition, ConfigType, ConfigValidator, ResourceType, StaticBrokerConfig,
    broker_definitions, group_definitions, topic_definitions,
};
use corelog_config::SETTING_KEYS;
use corelog_wire::kafka::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};

use super::*;

const REWRITE: &str = "CORELOG_REWRITE=1 cargo test --test cli reference::";

#[track_caller]
fn check(name: &str, text: &str) {
    let page = format!("<!-- Generated. To update this page, run: {REWRITE} -->\n{text}");
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference");

    if std::env::var_os("CORELOG_REWRITE").is_some() {
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(name), &page).unwrap();
    }

    let found = fs::read_to_string(folder.join(name)).unwrap_or_default();
    let differs = found.lines().zip(page.lines()).find(|(old, new)| old != new);
    assert!(
        found == page,
        "docs/reference/{name} is out of date: run {REWRITE}\nfirst difference: {differs:?}"
    );
}

fn table(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut text = format!("| {} |\n|{}\n", head.join(" | "), "---|".repeat(head.len()));
    for row in rows {
        let cells: Vec<String> = row.iter().map(|cell| cell.replace('|', "\\|")).collect();
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text
}

fn codes<T: std::fmt::Display>(words: impl IntoIterator<Item = T>) -> String {
    let codes: Vec<String> = words.into_iter().map(|word| code(&word.to_string())).collect();
    codes.join(", ")
}

fn code(text: &str) -> String {
    match text {
        "" => "empty".to_owned(),
        _ => format!("`{text}`"),
    }
}

#[test]
fn commands() {
    let (code, page, error) = run("", &["reference"], "");
    assert_eq!(code, 0, "{error}");
    let undescribed = page.lines().find(|line| line.ends_with("|  |"));
    assert_eq!(undescribed, None, "each command and option has a help text");
    check("commands.md", &page);
}

fn values(definition: &ConfigDefinition) -> String {
    let is_unbounded = |max| max >= i64::from(i32::MAX);
    match (definition.validator, definition.kind) {
        (ConfigValidator::Range(min, max), _) if is_unbounded(max) => format!("{min} or more"),
        (ConfigValidator::Range(min, max), _) => format!("{min} to {max}"),
        (ConfigValidator::Limit(max), _) if is_unbounded(max) => {
            "1 or more; -1 is no limit".to_owned()
        }
        (ConfigValidator::Limit(max), _) => format!("1 to {max}; -1 is no limit"),
        (ConfigValidator::Fraction, _) => "0 to 1".to_owned(),
        (ConfigValidator::OneOf(words), _) => codes(words),
        (ConfigValidator::ListOf(words), _) => format!("a list of {}", codes(words)),
        (ConfigValidator::Only(word, why), _) => format!("only {}: {why}", code(word)),
        (ConfigValidator::ThrottledReplicas, _) => {
            "`*`, or a list of `PARTITION:BROKER`".to_owned()
        }
        (ConfigValidator::AddressCounts, _) => "a list of `ADDRESS:COUNT`".to_owned(),
        (ConfigValidator::ShareOffsetReset, _) => {
            "`latest`, `earliest`, `by_duration:PT1H`".to_owned()
        }
        (_, ConfigType::Boolean) => codes([true, false]),
        (_, ConfigType::List) => "a list".to_owned(),
        (_, ConfigType::String | ConfigType::Password) => "text".to_owned(),
        _ => "a number".to_owned(),
    }
}

/// Returns the default, with its condition if it depends on the cluster.
fn default(definition: &ConfigDefinition) -> String {
    let value = definition.default.map_or("not set".to_owned(), code);
    match definition.name {
        "default.replication.factor"
        | "offsets.topic.replication.factor"
        | "transaction.state.log.replication.factor" => {
            format!("`3`; {value} until there are three nodes")
        }
        "auto.create.topics.enable" => format!("`false`; {value} on loopback"),
        _ => value,
    }
}

/// Returns what the page adds to the text that DescribeConfigs reports for a setting.
fn setting_note(definition: &ConfigDefinition) -> &'static str {
    match definition.name {
        "min.insync.replicas" => {
            " A majority of the replicas always must, also with acks=1. So with three replicas, \
             Kafka's usual 2 is no safer than 1, and 3 refuses acks=all while any replica is out \
             of sync."
        }
        _ => "",
    }
}

/// Returns whether a setting changes anything. The others are accepted for Kafka's tools.
fn has_effect(definition: &ConfigDefinition) -> bool {
    let text = definition.description();
    let phrases = ["Accepted without effect", "Accepted;", "has no effect here"];
    !phrases.iter().any(|phrase| text.contains(phrase))
}

/// Lists each setting without effect once. A broker setting shares the row of the setting whose
/// default it is.
fn ineffective_settings_table() -> String {
    let mut listed = Vec::new();
    let mut rows = Vec::new();
    for (owner, definitions) in [
        ("topic", topic_definitions()),
        ("group", group_definitions()),
        ("broker", broker_definitions()),
    ] {
        for definition in definitions {
            if has_effect(definition) || listed.contains(&definition.name) {
                continue;
            }

            let synonyms = definition.synonyms.iter().map(|(name, _)| *name);
            listed.extend(synonyms.clone());

            let text = definition.description();
            let reason = text.split_once([':', ';']).map_or(text, |(_, reason)| reason);
            rows.push(vec![
                code(definition.name),
                owner.to_owned(),
                codes(synonyms),
                reason.trim_matches([' ', '.']).to_owned(),
            ]);
        }
    }

    table(&["setting", "of a", "broker setting", "why"], rows)
}

/// Lists the settings of topics or of groups that have an effect.
fn settings_table(definitions: &[ConfigDefinition]) -> String {
    let rows = definitions.iter().filter(|d| has_effect(d)).map(|d| {
        let inherited = codes(d.synonyms.iter().map(|(name, _)| name));
        vec![
            code(d.name),
            default(d),
            values(d),
            inherited,
            d.documentation.to_owned() + setting_note(d),
        ]
    });

    table(&["setting", "default", "values", "broker setting", "meaning"], rows)
}

/// The headings of the cells that [`broker_row`] returns.
const BROKER_COLUMNS: [&str; 5] = ["setting", "default", "values", "scope, changed at", "meaning"];

fn broker_row(definition: &ConfigDefinition) -> Vec<String> {
    let mut file = StaticBrokerConfig::new(NodeId(0));
    let mut values_to_try = definition.default.into_iter().chain(["1"]);
    let is_set = values_to_try.any(|value| file.set(definition.name, value).is_ok());
    let scope = if is_set && !file.cluster_wide_values().is_empty() { "cluster" } else { "node" };

    let when = if definition.access == ConfigAccess::Dynamic { "any time" } else { "start" };

    let mut meaning = definition.description().to_owned() + setting_note(definition);
    let inherits =
        |other: &&ConfigDefinition| other.synonyms.iter().any(|(name, _)| *name == definition.name);
    for (kind, definitions) in [("topic", topic_definitions()), ("group", group_definitions())] {
        if let Some(other) = definitions.iter().find(inherits) {
            meaning += &format!(" It is the default of the {kind} setting `{}`.", other.name);
        }
    }

    let name = code(definition.name);
    let changes = format!("{scope}, {when}");
    vec![name, default(definition), values(definition), changes, meaning]
}

#[test]
fn settings() {
    let node = SETTING_KEYS
        .iter()
        .map(|key| vec![code(key.name), key.default().into(), key.description().into()]);
    let node = table(&["setting", "default", "meaning"], node);

    let (told, set): (Vec<_>, Vec<_>) = broker_definitions()
        .iter()
        .filter(|d| has_effect(d))
        .partition(|d| d.access == ConfigAccess::Informational);
    let broker = table(&BROKER_COLUMNS, set.into_iter().map(broker_row));
    let told = told.into_iter().map(|d| vec![code(d.name), d.documentation.to_owned()]);
    let told = table(&["setting", "meaning"], told);

    let topic = settings_table(topic_definitions());
    let group = settings_table(group_definitions());
    let ineffective = ineffective_settings_table();

    let page = format!(
        "# Settings

There are settings of the [node](#node), the [broker](#broker), a [topic](#topic) and a [group](#group). Times and sizes
take units, such as `7d` or `64MiB`. `corelog config explain` shows the values that a node would start with, and names
each of Kafka's settings that has [no effect](#without-effect).

## Node

corelog's own settings, read at the start. `kafka.listen` is `listen` in the section `[kafka]` of the file,
`CORELOG_KAFKA__LISTEN` in the environment, and `-s kafka.listen=VALUE` on the command line.
A flag beats the environment, which beats the file.

{node}
## Broker

These have Kafka's names. Write them in the section `[broker]` of the file, in a `server.properties`, as
`CORELOG_BROKER__NUM_PARTITIONS`, or as `-s broker.num.partitions=3`. `corelog cluster config set KEY VALUE` changes those
marked \"any time\" while the cluster runs. A setting whose scope is \"cluster\" has one value for all nodes.

{broker}
### Read-only

DescribeConfigs lists these for Kafka's tools. They report what the node does.

{told}
## Topic

Set them with `corelog topic create TOPIC -c KEY=VALUE` or `corelog topic alter TOPIC --set KEY=VALUE`. A topic without its own value
takes that of the broker setting, and else the default.

{topic}
## Group

Set them with `corelog group config set GROUP KEY=VALUE`. A group without its own value takes that of the broker setting,
and else the default.

{group}
## Without effect

These are accepted, so that tools and files written for Kafka keep working.

{ineffective}"
    );
    check("settings.md", &page);
}

#[test]
fn kafka_apis() {
    let broker = Broker::start();
    let reply = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(&[&broker.address], ClientOptions::default()).await.unwrap();
        let node = client.describe_cluster().await.unwrap().nodes[0].broker.node;
        let request = ApiVersionsRequest {
            client_software_name: "reference",
            client_software_version: "1",
            ..Default::default()
        };
        client.call_node(node, 3..=4, &request, Duration::ZERO).await.unwrap()
    });
    let told: ApiVersionsResponse<'_> = reply.decode().unwrap();

    let range = |min, max| {
        if min == max { format!("{min}") } else { format!("{min} to {max}") }
    };

    let apis = told.api_keys.iter().map(|api| {
        let name = format!("{:?}", ApiKey::from_number(api.api_key).unwrap());
        vec![api.api_key.to_string(), name, range(api.min_version, api.max_version)]
    });

    let features = told.supported_features.iter().map(|feature| {
        let finalized = told.finalized_features.iter().find(|one| one.name == feature.name);
        let level = finalized.map_or(0, |one| one.max_version_level).to_string();
        vec![code(feature.name), range(feature.min_version, feature.max_version), level]
    });

    let page = format!(
        "# Kafka APIs

The APIs and versions that a broker lists in its answer to ApiVersions. It serves no other API. Produce is listed from
version 0, because older librdkafka chooses its codecs by that; versions 0 to 2 are refused. The keys from 20000 on are
corelog's own, for `corelog mirror` and `corelog tier`.

{}
## Features

{}",
        table(&["key", "API", "versions"], apis),
        table(&["feature", "supported", "finalized in a new cluster"], features),
    );
    check("kafka-apis.md", &page);
}

/// The conditions that handlers add to their row of the table.
fn acl_note(key: ApiKey) -> &'static str {
    match key {
        ApiKey::Produce => "The transactional id only if a batch is transactional.",
        ApiKey::Fetch => {
            "The cluster only with a replica id. Unlike in Kafka, Read is still needed."
        }
        ApiKey::Metadata | ApiKey::StreamsGroupHeartbeat => "To create a topic, as CreateTopics.",
        ApiKey::FindCoordinator => "The cluster only for a share partition.",
        ApiKey::InitProducerId => "The cluster only without an id. Write on any topic also does.",
        ApiKey::AddPartitionsToTxn => "The cluster only from version 4 on, and then nothing else.",
        ApiKey::DescribeConfigs | ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs => {
            "The cluster only for brokers and log levels."
        }
        ApiKey::DescribeCluster => "Only for corelog's health, status and `may-stop`.",
        ApiKey::MirrorAppend => "To trim the log, also AlterConfigs or Delete on the topic.",
        ApiKey::AlterMirror => {
            "To create a topic, also ClusterAction, and as CreateTopics. To change a role, Alter on the cluster."
        }
        ApiKey::MirrorPair => {
            "To store a pattern, also ClusterAction. For settings, that and AlterConfigs on the topic. Other changes need Alter on the cluster."
        }
        ApiKey::DescribeTransactions | ApiKey::DescribeTier => {
            "Topics without Describe are left out."
        }
        ApiKey::ConsumerGroupDescribe
        | ApiKey::ShareGroupDescribe
        | ApiKey::StreamsGroupDescribe => {
            "All of the group's topics. Unlike in Kafka, also those that are only subscribed to."
        }
        _ => "",
    }
}

#[test]
fn acls() {
    use ResourceType::{Cluster, Group, Topic, TransactionalId};
    let head = [
        "request",
        "transactional id",
        "group",
        "topic",
        "cluster",
        "or only, on the cluster",
        "note",
    ];

    let rows = KAFKA_APIS.rows().iter().map(|api| {
        let on = |kind| api.needs.action_for(kind, "").map(|want| want.operation);
        let operations =
            [on(TransactionalId), on(Group), on(Topic), on(Cluster), api.needs.cluster_alternative];

        let mut row = vec![format!("{:?}", api.key)];
        row.extend(operations.map(|one| one.map(|one| format!("{one:?}")).unwrap_or_default()));
        row.push(acl_note(api.key).to_owned());
        row
    });

    let page = format!(
        "# ACLs of each request

A request needs these [operations](../authorization.md) on each resource that it names. Lists leave out what the client
may not describe. An allow of Read, Write, Delete or Alter includes Describe, and one of AlterConfigs includes
DescribeConfigs. A deny includes nothing.

{}
Unlike in Kafka, naming a share group's dead-letter topic needs Write on that topic, and Create if it doesn't exist.

`corelog cluster drain`, `undrain`, `remove`, `recover` and `upgrade` need Alter on the cluster.

A native call needs the same as Kafka's request. Subscribe is a Fetch, DescribeTopic a DescribeConfigs, GroupHeartbeat a
ConsumerGroupHeartbeat, InitTransactions an InitProducerId, and EndTransaction an EndTxn.
",
        table(&head, rows),
    );
    check("acls.md", &page);
}

#[test]
fn metrics() {
    let rows = corelog_node::metric_descriptions().into_iter().map(|metric| {
        let kind = metric.kind.name().to_owned();
        let help = format!("{}.", metric.help);
        vec![code(&metric.name), kind, codes(metric.labels), help]
    });
    let page = format!(
        "# Metrics

Each node serves these at `/metrics`, in Prometheus' text format. [Monitor](../monitor.md#metrics) says how to read them. A
metric with the label `core` has one series per core: sum them for the node.

{}",
        table(&["metric", "type", "labels", "meaning"], rows)
    );
    check("metrics.md", &page);
}
