//! The flags of `corelog serve` and `corelog config`.

use std::path::Path;

use clap::Args;

use super::SettingsLoader;

/// The command-line flags for settings. They override the file and the environment.
#[derive(Args)]
pub struct SettingFlags {
    /// Also read environment variables as Kafka's Docker images do: KAFKA_LOG_DIRS and
    /// KAFKA_CFG_LOG_DIRS set log.dirs.
    #[arg(long)]
    kafka_env: bool,
    /// Data directory.
    #[arg(long, value_name = "DIR")]
    data: Option<String>,
    /// Nodes that form the cluster, including this one, such as a:9292,b:9292,c:9292. Use the same
    /// list on each node. After the first start, a node rejoins its cluster without this flag.
    #[arg(long, value_name = "HOST:PORT,…")]
    join: Option<String>,
    /// Address to listen on for other nodes: core 0 uses this port, and the other cores the
    /// following ones. Needed if --join names several nodes on this machine.
    #[arg(long, value_name = "ADDR")]
    listen_peers: Option<String>,
    /// The name of this node in --join, if that name does not resolve to this machine.
    #[arg(long, value_name = "HOST:PORT")]
    advertise_peers: Option<String>,
    /// Directory with this node's certificate and the cluster's authority, if not /etc/corelog: see
    /// `corelog security init`.
    #[arg(long, value_name = "DIR")]
    security_dir: Option<String>,
    /// Join token from `corelog security token`. The node uses it once, to get its certificate.
    /// Other users of this machine can see a flag, so prefer --token-file.
    #[arg(long, value_name = "TOKEN")]
    token: Option<String>,
    /// A file that holds the join token.
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<String>,
    /// The rack of this node: replicas of a partition go to different racks.
    #[arg(long, value_name = "NAME")]
    rack: Option<String>,
    /// Address for Kafka's protocol; or several, as NAME://HOST:PORT,NAME://HOST:PORT.
    #[arg(long, value_name = "ADDR")]
    listen_kafka: Option<String>,
    /// Address advertised to Kafka clients; needed when listening on every address. With several
    /// listeners, NAME://HOST:PORT for each.
    #[arg(long, value_name = "HOST:PORT")]
    advertise_kafka: Option<String>,
    /// Address for corelog's native protocol, or off: core 0 uses this port, and the other cores
    /// the following ones.
    #[arg(long, value_name = "ADDR")]
    listen_native: Option<String>,
    /// Host advertised to native clients; needed when listening on every address.
    #[arg(long, value_name = "HOST")]
    advertise_native: Option<String>,
    /// Address for the status page, /live, /ready and /metrics.
    #[arg(long, value_name = "ADDR")]
    listen_http: Option<String>,
    /// Security protocol of all listeners: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL.
    #[arg(long)]
    protocol: Option<String>,
    /// CPU numbers such as 0,2-3, or a number of cores.
    #[arg(long, value_name = "LIST|N")]
    cores: Option<String>,
    /// The I/O runtime: ring, glommio or epoll. The default is ring, or epoll where io_uring is
    /// refused.
    #[arg(long)]
    runtime: Option<String>,
    /// This broker's id; fixed at the first start.
    #[arg(long, value_name = "N")]
    node_id: Option<String>,
    /// Never park an idle core, for hosts that run nothing else.
    #[arg(long)]
    spin: bool,
    /// Serve other hosts even without TLS and authentication.
    #[arg(long)]
    insecure: bool,
    /// Any other setting, such as -s log.journal_file_bytes=64MiB or -s broker.num.partitions=3.
    #[arg(short, long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl SettingFlags {
    /// Loads the settings from the file, the environment and these flags. Each overrides the ones
    /// before it.
    pub fn load_sources(
        &self,
        config: Option<&Path>,
        environment: &[(String, String)],
    ) -> SettingsLoader {
        let variables = || environment.iter().cloned();
        let mut sources = SettingsLoader::default();
        if let Some(path) = config {
            sources.load_file(path);
        }
        if self.kafka_env {
            sources.load_kafka_env(variables())
        } else {
            sources.record_unread_kafka_env(variables())
        }
        sources.load_env(variables());

        let flags = [
            ("--data", "data", &self.data),
            ("--join", "join", &self.join),
            ("--listen-peers", "peers.listen", &self.listen_peers),
            ("--advertise-peers", "peers.advertise", &self.advertise_peers),
            ("--security-dir", "security.dir", &self.security_dir),
            ("--token", "security.token", &self.token),
            ("--token-file", "security.token_file", &self.token_file),
            ("--rack", "rack", &self.rack),
            ("--listen-kafka", "kafka.listen", &self.listen_kafka),
            ("--advertise-kafka", "kafka.advertise", &self.advertise_kafka),
            ("--listen-native", "native.listen", &self.listen_native),
            ("--advertise-native", "native.advertise", &self.advertise_native),
            ("--listen-http", "http.listen", &self.listen_http),
            ("--protocol", "protocol", &self.protocol),
            ("--cores", "cores", &self.cores),
            ("--runtime", "runtime", &self.runtime),
            ("--node-id", "node_id", &self.node_id),
        ];
        for (flag, name, value) in flags {
            if let Some(value) = value {
                sources.load_flag(flag, name, value);
            }
        }

        for (flag, name, is_set) in
            [("--spin", "spin", self.spin), ("--insecure", "insecure", self.insecure)]
        {
            if is_set {
                sources.load_flag(flag, name, "true");
            }
        }

        for assignment in &self.set {
            sources.load_assignment(assignment);
        }
        sources
    }
}
