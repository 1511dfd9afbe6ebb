//! A broker on a released data directory, and a client of it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, Instant};

use corelog_base::{NodeId, PartitionIndex};
use corelog_client::{
    AnyRequest, Client, ConfigEntry, ConfigResource, ConfigSource, Error, Options, Reply, Security,
    TopicFilter,
};
use corelog_faults::Serve;
use corelog_wire::kafka::ErrorCode;
use serde_json::{Value, json};

pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_corelog");
/// How long a leader or a coordinator may take to be there.
pub(crate) const ANSWERED_WITHIN: Duration = Duration::from_secs(120);

/// A running broker. Dropped, it is killed.
pub(crate) struct Process(corelog_faults::Process);

/// A client of one broker, or of a cluster.
pub(crate) struct Node {
    pub(crate) client: Client,
}

/// Who answers a request.
#[derive(Clone, Copy)]
pub(crate) enum To<'a> {
    Leader(&'a str, i32),
    Coordinator(&'a str),
}

impl Process {
    /// Starts a broker with Kafka's protocol at `port` and HTTP at the next one, and does not wait for it.
    /// `file` has settings to start with, or is null.
    pub(crate) fn start(dir: &Path, port: u16, file: &Value, more: &[&str]) -> Self {
        let mut serve = Serve::new(BINARY).at("127.0.0.1", port).any_cores();
        for (key, value) in file.as_object().into_iter().flatten() {
            serve = serve.args(["-s", &format!("{key}={}", value.as_str().unwrap())]);
        }
        Self(serve.data(dir).args(more).spawn().unwrap())
    }

    /// Waits until it serves. False if it ends before.
    pub(crate) fn is_started(&mut self) -> bool {
        self.0.is_started()
    }

    /// The exit code, once it has ended by itself.
    pub(crate) fn code(&mut self) -> Option<i32> {
        self.0
            .try_wait()
            .unwrap()
            .map(|status| status.code().unwrap())
    }

    /// By SIGTERM, as a user does it.
    pub(crate) fn stop(mut self) {
        assert!(self.0.stop());
    }
}

impl Node {
    /// A single broker, at free ports.
    pub(crate) async fn start(dir: &Path, cores: &str, expected: &Value) -> (Process, Self) {
        let port = corelog_faults::free_ports();
        let mut process = Process::start(dir, port, &expected["file"], &["--cores", cores]);
        assert!(process.is_started(), "{} opens", dir.display());
        (process, Self::connect(port).await)
    }

    pub(crate) async fn connect(port: u16) -> Self {
        let node = Self::connect_as(port, "corelog", Security::plaintext());
        node.await.unwrap()
    }

    pub(crate) async fn connect_as(
        port: u16,
        client_id: &str,
        security: Security,
    ) -> Result<Self, Error> {
        let options = Options {
            client_id: client_id.to_owned(),
            connect_timeout: ANSWERED_WITHIN,
            retry_for: ANSWERED_WITHIN,
            ..Options::default()
        };
        let client =
            Client::connect_secure(&[format!("127.0.0.1:{port}")], options, security).await?;
        Ok(Self { client })
    }

    /// Asks the only node.
    pub(crate) async fn ask(&self, request: &dyn AnyRequest) -> Reply {
        let wait = Duration::from_secs(1);
        let asked = self
            .client
            .call_node(self.node(), 0..=i16::MAX, request, wait);
        asked.await.unwrap()
    }

    /// Asks again while the code of the answer says that another node is in charge, or none is yet.
    pub(crate) async fn ask_at(
        &self,
        to: To<'_>,
        versions: RangeInclusive<i16>,
        request: &dyn AnyRequest,
        code_of: impl Fn(&Reply) -> ErrorCode,
    ) -> Reply {
        const LATER: [ErrorCode; 5] = [
            ErrorCode::LEADER_NOT_AVAILABLE,
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::NOT_COORDINATOR,
        ];
        let since = Instant::now();
        let wait = Duration::from_secs(30);
        loop {
            let node = self.find(to).await;
            let asked = self.client.call_node(node, versions.clone(), request, wait);
            let reply = asked.await.unwrap();
            if !LATER.contains(&code_of(&reply)) || since.elapsed() > ANSWERED_WITHIN {
                return reply;
            }
            corelog_faults::pause(Duration::from_millis(50)).await;
        }
    }

    async fn find(&self, to: To<'_>) -> NodeId {
        match to {
            To::Coordinator(group) => self.client.group_coordinator(group).await.unwrap(),
            To::Leader(topic, partition) => {
                let topics = self.client.topics(TopicFilter::Named(&[topic])).await;
                let partition = PartitionIndex(partition);
                topics.unwrap()[topic].partitions[&partition]
                    .leader
                    .unwrap()
            }
        }
    }

    fn node(&self) -> NodeId {
        *self.client.known().brokers.keys().next().unwrap()
    }

    /// Who a single node is, and its settings.
    pub(crate) async fn check_identity(&self, name: &str, expected: &Value) {
        let cluster = self.client.describe_cluster().await.unwrap();
        assert_eq!(expected["cluster_id"], json!(cluster.cluster_id), "{name}");
        assert_eq!(expected["node_id"], json!(self.node().0), "{name}");
        let made = self.settings_of(self.node()).await;
        assert_eq!(expected["broker_settings"], made, "{name}");
    }

    /// The settings that somebody made for this broker, or for all.
    pub(crate) async fn settings_of(&self, node: NodeId) -> Value {
        let resource = ConfigResource::Broker(node);
        let configs = self.client.describe_configs(&resource).await.unwrap();
        json!(made(
            configs,
            &[ConfigSource::Broker, ConfigSource::AllBrokers]
        ))
    }

    /// The topic `plain` inherits the settings of the cluster.
    pub(crate) async fn check_inherited(&self, name: &str, expected: &Value) {
        let settings = expected["cluster_settings"].as_object();
        for (key, value) in settings.into_iter().flatten() {
            let resource = ConfigResource::Topic("plain".to_owned());
            let configs = self.client.describe_configs(&resource).await.unwrap();
            let found = configs.iter().find(|entry| entry.name == *key).unwrap();
            assert_eq!(found.value.as_deref(), value.as_str(), "{name} {key}");
        }
    }

    /// Which topics there are, and all settings that somebody made for them.
    pub(crate) async fn check_topics(&self, name: &str, expected: &Value) {
        let metadata = self.client.metadata(TopicFilter::All).await.unwrap().topics;
        for absent in expected["absent"]["topics"].as_array().unwrap() {
            assert!(!metadata.contains_key(absent.as_str().unwrap()), "{absent}");
        }
        for (topic, expected) in expected["topics"].as_object().unwrap() {
            let found = &metadata[topic];
            let partitions = expected["partitions"].as_array().unwrap().len();
            assert_eq!(found.partitions.len(), partitions, "{name} {topic}");
            // Topics of the last load are told without these.
            if let Some(id) = expected["id"].as_str() {
                assert_eq!(found.id.to_string(), id, "{name} {topic}");
                let resource = ConfigResource::Topic(topic.clone());
                let configs = self.client.describe_configs(&resource).await.unwrap();
                let made = made(configs, &[ConfigSource::Topic]);
                assert_eq!(expected["settings"], json!(made), "{name} {topic}");
            }
        }
    }
}

fn made(configs: Vec<ConfigEntry>, by: &[ConfigSource]) -> BTreeMap<String, Option<String>> {
    let made = configs.into_iter().filter(|c| by.contains(&c.source));
    made.map(|entry| (entry.name, entry.value)).collect()
}
