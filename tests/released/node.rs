//! A broker on a data directory that a released version wrote, and a client for it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, Instant};

use corelog_base::{NodeId, PartitionIndex};
use corelog_client::{
    AnyRequest, Client, ClientOptions, ConfigEntry, ConfigResource, ConfigSource, Error, Reply,
    Security, TopicFilter,
};
use corelog_faults::{ChildGuard, ServeCommand};
use corelog_wire::kafka::ErrorCode;
use serde_json::{Value, json};

use crate::raising::kill_first_starts;

pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_corelog");
/// How long a leader or a coordinator may take to become available.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// A client of one broker, or of a cluster.
pub(crate) struct NodeClient {
    pub(crate) client: Client,
}

/// The role of the node that a request is sent to.
#[derive(Clone, Copy)]
pub(crate) enum Recipient<'a> {
    /// The leader of this topic and partition.
    Leader(&'a str, i32),
    /// The coordinator of this consumer group.
    Coordinator(&'a str),
}

/// Starts a broker without waiting for it, with Kafka at `port` and HTTP at the next port.
/// `settings` is a JSON object of values for `--set`, or null.
pub(crate) fn spawn_node(
    dir: &Path,
    port: u16,
    settings: &Value,
    arguments: &[&str],
) -> ChildGuard {
    serve_command(dir, port, settings, arguments).spawn().unwrap()
}

/// Starts a single broker like [`spawn_node`]. In the variant `killed` of an archive, the first
/// start is killed several times before.
pub(crate) async fn spawn_single_node(
    dir: &Path,
    port: u16,
    settings: &Value,
    arguments: &[&str],
) -> ChildGuard {
    let spawn = || spawn_node(dir, port, settings, arguments);
    if dir.iter().any(|folder| folder == "killed") {
        kill_first_starts(dir, || [spawn()]).await;
    }
    spawn()
}

/// Returns the command that [`spawn_node`] runs.
pub(crate) fn serve_command(
    dir: &Path,
    port: u16,
    settings: &Value,
    arguments: &[&str],
) -> ServeCommand {
    let mut serve = ServeCommand::new(BINARY).listen_at("127.0.0.1", port).any_cores();
    for (key, value) in settings.as_object().into_iter().flatten() {
        serve = serve.set(key, value.as_str().unwrap());
    }
    serve.data(dir).args(arguments)
}

/// Stops a broker with SIGTERM, and asserts that it exits with code 0.
#[track_caller]
pub(crate) fn stop_node(mut process: ChildGuard) {
    assert!(process.stop());
}

impl NodeClient {
    /// Starts a single broker at free ports with the settings in `expected["file"]`, and connects
    /// to it.
    pub(crate) async fn start(dir: &Path, cores: &str, expected: &Value) -> (ChildGuard, Self) {
        let port = corelog_faults::free_ports();
        let mut process =
            spawn_single_node(dir, port, &expected["file"], &["--cores", cores]).await;
        assert!(process.wait_until_ready(), "the broker did not start on {}", dir.display());

        (process, Self::connect(port).await)
    }

    /// Connects to a local port in plaintext.
    pub(crate) async fn connect(port: u16) -> Self {
        let node = Self::connect_as(port, "corelog", Security::plaintext());
        node.await.unwrap()
    }

    /// Connects to a local port with this client id and these security settings.
    pub(crate) async fn connect_as(
        port: u16,
        client_id: &str,
        security: Security,
    ) -> Result<Self, Error> {
        let options = ClientOptions {
            client_id: client_id.to_owned(),
            connect_timeout: RESPONSE_TIMEOUT,
            retry_for: RESPONSE_TIMEOUT,
            ..ClientOptions::default()
        };
        let client =
            Client::connect_secure(&[format!("127.0.0.1:{port}")], options, security).await?;
        Ok(Self { client })
    }

    /// Sends a request to the only node, and returns its reply.
    pub(crate) async fn request(&self, request: &dyn AnyRequest) -> Reply {
        let wait = Duration::from_secs(1);
        let call = self.client.call_node(self.first_node_id(), 0..=i16::MAX, request, wait);
        call.await.unwrap()
    }

    /// Sends a request to a leader or coordinator. Retries while `code_of` finds an error in the
    /// reply which means that another node has the role, or none has it yet.
    pub(crate) async fn request_to(
        &self,
        recipient: Recipient<'_>,
        versions: RangeInclusive<i16>,
        request: &dyn AnyRequest,
        code_of: impl Fn(&Reply) -> ErrorCode,
    ) -> Reply {
        const RETRIABLE: [ErrorCode; 5] = [
            ErrorCode::LEADER_NOT_AVAILABLE,
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::NOT_COORDINATOR,
        ];

        let started = Instant::now();
        let wait = Duration::from_secs(30);
        loop {
            let node = self.find_recipient(recipient).await;
            let call = self.client.call_node(node, versions.clone(), request, wait);
            let reply = call.await.unwrap();
            if !RETRIABLE.contains(&code_of(&reply)) || started.elapsed() > RESPONSE_TIMEOUT {
                return reply;
            }

            corelog_faults::pause(Duration::from_millis(50)).await;
        }
    }

    /// Looks up the node that currently has the role.
    async fn find_recipient(&self, recipient: Recipient<'_>) -> NodeId {
        match recipient {
            Recipient::Coordinator(group) => self.client.group_coordinator(group).await.unwrap(),
            Recipient::Leader(topic, partition) => {
                let topics = self.client.topics(TopicFilter::Named(&[topic])).await;
                let partition = PartitionIndex(partition);
                topics.unwrap()[topic].partitions[&partition].leader.unwrap()
            }
        }
    }

    /// Returns the id of the first broker in the client's metadata.
    fn first_node_id(&self) -> NodeId {
        *self.client.cached_metadata().brokers.keys().next().unwrap()
    }

    /// Asserts that a single node has the expected cluster id, node id and broker settings.
    pub(crate) async fn check_identity(&self, name: &str, expected: &Value) {
        let cluster = self.client.describe_cluster().await.unwrap();
        assert_eq!(expected["cluster_id"], json!(cluster.cluster_id), "{name}");
        assert_eq!(expected["node_id"], json!(self.first_node_id().0), "{name}");
        let settings = self.settings_of(self.first_node_id()).await;
        assert_eq!(expected["broker_settings"], settings, "{name}");
    }

    /// Returns the settings that were set explicitly, for this broker or for all brokers.
    pub(crate) async fn settings_of(&self, node: NodeId) -> Value {
        let resource = ConfigResource::Broker(node);
        let configs = self.client.describe_configs(&resource).await.unwrap();
        json!(configs_from_sources(configs, &[ConfigSource::Broker, ConfigSource::AllBrokers]))
    }

    /// Asserts that the topic `plain` inherits the expected cluster settings.
    pub(crate) async fn check_inherited(&self, name: &str, expected: &Value) {
        let settings = expected["cluster_settings"].as_object();
        for (key, value) in settings.into_iter().flatten() {
            let resource = ConfigResource::Topic("plain".to_owned());
            let configs = self.client.describe_configs(&resource).await.unwrap();
            let inherited = configs.iter().find(|entry| entry.name == *key).unwrap();
            assert_eq!(inherited.value.as_deref(), value.as_str(), "{name} {key}");
        }
    }

    /// Asserts which topics exist, and checks their partition counts, ids and explicit settings.
    pub(crate) async fn check_topics(&self, name: &str, expected: &Value) {
        let metadata = self.client.metadata(TopicFilter::All).await.unwrap().topics;
        for absent in expected["absent"]["topics"].as_array().unwrap() {
            assert!(!metadata.contains_key(absent.as_str().unwrap()), "{absent}");
        }

        for (topic, expected) in expected["topics"].as_object().unwrap() {
            let actual = &metadata[topic];
            let partitions = expected["partitions"].as_array().unwrap().len();
            assert_eq!(actual.partitions.len(), partitions, "{name} {topic}");

            // The expected data has no id and no settings for the topics of the last load.
            if let Some(id) = expected["id"].as_str() {
                assert_eq!(actual.id.to_string(), id, "{name} {topic}");
                let resource = ConfigResource::Topic(topic.clone());
                let configs = self.client.describe_configs(&resource).await.unwrap();
                let settings = configs_from_sources(configs, &[ConfigSource::Topic]);
                assert_eq!(expected["settings"], json!(settings), "{name} {topic}");
            }
        }
    }
}

/// Returns the names and values of the configs that come from one of `sources`.
pub(crate) fn configs_from_sources(
    configs: Vec<ConfigEntry>,
    sources: &[ConfigSource],
) -> BTreeMap<String, Option<String>> {
    let matching = configs.into_iter().filter(|c| sources.contains(&c.source));
    matching.map(|entry| (entry.name, entry.value)).collect()
}
