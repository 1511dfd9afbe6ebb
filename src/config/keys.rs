//! The table of corelog's settings, with the help text and the parser of each.

use super::*;

/// The longest name of a machine, which the cluster's metadata stores per node.
const MACHINE_NAME_BYTES_MAX: usize = 255;

/// A function that parses a value and stores it in the settings.
type Setter = fn(&mut NodeSettings, &str) -> Result<(), String>;

/// The definition of one setting.
pub struct SettingKey {
    pub name: &'static str,
    /// The description for users. It ends with the default in parentheses.
    pub help: &'static str,
    pub(super) set: Setter,
}

impl SettingKey {
    /// Returns the help text without the default.
    pub fn description(&self) -> &'static str {
        let (meaning, _) = self.help.rsplit_once('(').unwrap_or((self.help, ""));
        meaning.trim_end()
    }

    /// Returns the default as the help text describes it, in its final parentheses.
    pub fn default(&self) -> &'static str {
        let (_, default) = self.help.rsplit_once('(').unwrap_or_default();
        default.trim_end_matches(')')
    }
}

/// Creates a row of [`SETTING_KEYS`].
const fn key(name: &'static str, help: &'static str, set: Setter) -> SettingKey {
    SettingKey { name, help, set }
}

/// Defines a size setting of the storage layer, with its minimum.
macro_rules! log_bytes {
    ($name:expr, $help:literal, $($field:ident).+ >= $min:expr) => {
        key($name, $help, |s, v| {
            s.log.$($field).+ = parse_bytes(v, $min)?;
            Ok(())
        })
    };
}

/// Defines a TLS setting, which may also have the prefix `listener.name.NAME.`.
macro_rules! ssl {
    ($name:literal, $help:literal) => {
        key($name, $help, |s, v| s.tls.set(None, $name, v))
    };
}

/// Defines a SASL setting for all listeners.
macro_rules! sasl_key {
    ($name:expr, $help:literal) => {
        key($name, $help, |s, v| s.sasl.global.set($name, v))
    };
}

/// All of corelog's settings. Kafka's configs, in the section `broker`, are not listed here.
pub const SETTING_KEYS: &[SettingKey] = &[
    key("data", "data directory (corelog-data)", |s, v| {
        s.data_dir = parse_path(v)?;
        Ok(())
    }),
    key("node_id", "this broker's id, fixed at the first start (1)", |s, v| {
        s.node_id = Some(NodeId(parse_number(v, 0, i32::MAX)?));
        Ok(())
    }),
    key("cores", "CPU numbers such as 0,2-3, or a count (all)", |s, v| {
        s.cores = parse_core_choice(v)?;
        Ok(())
    }),
    key("runtime", "ring, glommio or epoll (ring, or epoll where io_uring is refused)", |s, v| {
        s.runtime = Some(parse_runtime_kind(v)?);
        Ok(())
    }),
    key("spin", "never park an idle core (false)", |s, v| {
        s.spin = parse_bool(v)?;
        Ok(())
    }),
    key("latency", "low keeps CPUs out of deep sleep; or normal (normal)", |s, v| {
        s.latency = match v.to_lowercase().as_str() {
            "normal" => LatencyChoice::Normal,
            "low" => LatencyChoice::Low,
            _ => return Err("must be low or normal".into()),
        };
        Ok(())
    }),
    key("insecure", "serve other hosts even without TLS and authentication (false)", |s, v| {
        s.insecure = parse_bool(v)?;
        Ok(())
    }),
    key(
        "join",
        "nodes that form a cluster, including this one, or any members of a cluster to join: HOST:PORT,… (none, a cluster of one)",
        |s, v| {
            s.join = parse_peer_names(v)?;
            Ok(())
        },
    ),
    key(
        "peers.listen",
        "address on which core 0 listens for other nodes; further cores use the following ports (this node's in join; alone, beside kafka.listen at 9292 if that is free)",
        |s, v| {
            s.peers_listen = Some(HostPort::parse_and_resolve(v)?);
            Ok(())
        },
    ),
    key("peers.advertise", "HOST:PORT advertised to other nodes (this node's in join)", |s, v| {
        s.peers_advertise = Some(v.parse()?);
        Ok(())
    }),
    key("rack", "this node's rack; replicas go to different racks (none)", |s, v| {
        s.rack = Some(v.to_owned());
        Ok(())
    }),
    key(
        "machine",
        "name of this node's server; replicas go to different ones (by host name and machine id)",
        |s, v| {
            if !(1..=MACHINE_NAME_BYTES_MAX).contains(&v.len()) {
                return Err(format!("a machine's name has 1 to {MACHINE_NAME_BYTES_MAX} bytes"));
            }
            s.machine = Some(v.to_owned());
            Ok(())
        },
    ),
    key(
        CLUSTER_SECRET_KEY,
        "shared secret of the cluster's nodes; the same on each, in a file or the environment (none)",
        |s, v| {
            s.secret = Some(ClusterSecret::new(v));
            Ok(())
        },
    ),
    key(
        "security.dir",
        "directory with this node's certificate and its cluster's authority, or off (the folder security in the data directory, or /etc/corelog, if it has an authority)",
        |s, v| s.security.set_dir(v),
    ),
    key(
        JOIN_TOKEN_KEY,
        "lets this node get its certificate, from `corelog security token`; needed once (none)",
        |s, v| s.security.set_token(v),
    ),
    key("security.token_file", "a file that holds the token (none)", |s, v| {
        s.security.set_token_file(v)
    }),
    key(
        "security.names",
        "more hosts for this node's certificate, such as a load balancer's: HOST,… (none)",
        |s, v| s.security.set_names(v),
    ),
    key(
        "security.certificate_seconds",
        "lifetime of this node's certificate; it is renewed after half of it (90d)",
        |s, v| s.security.set_lifetime(v),
    ),
    key(
        "sasl.admin_password_file",
        "file with the password of the user admin, who is created if the cluster has never had a user (admin.password in security.dir, if it is there)",
        |s, v| {
            s.sasl.admin_password_file = Some(parse_path(v)?);
            Ok(())
        },
    ),
    sasl_key!(
        sasl::MECHANISMS,
        "how clients may log in: SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER (both of SCRAM; PLAIN with TLS; OAUTHBEARER with a key set)"
    ),
    sasl_key!(sasl::SESSION_MAX, "a client must log in again within this time, 0 for never (0)"),
    sasl_key!(sasl::FAILURE_DELAY, "delay before the response to a failed login (100)"),
    sasl_key!(sasl::JWKS_URL, "the key set that checks tokens: https://… or file:… (none)"),
    sasl_key!(sasl::JWKS_REFRESH, "interval at which the key set is reloaded (3600000)"),
    sasl_key!(sasl::JWKS_AUTHORITY, "certificate authorities of the key set's server (the host's)"),
    sasl_key!(sasl::ISSUER, "the iss claim that every token must have (none)"),
    sasl_key!(sasl::AUDIENCE, "a token must have one of these in aud (none)"),
    sasl_key!(sasl::PRINCIPAL_CLAIM, "the claim of a token that names the user (sub)"),
    sasl_key!(sasl::CLOCK_SKEW, "how far the clock of a token's issuer may differ (30)"),
    key(
        "kafka.listen",
        "address, or several as NAME://HOST:PORT,… (127.0.0.1:9092; with join, this node's address there)",
        |s, v| {
            s.kafka_listen = HostPort::parse_list(v)?;
            Ok(())
        },
    ),
    key(
        "kafka.advertise",
        "HOST:PORT advertised to clients, or one for each listener as NAME://HOST:PORT,… (the listen address)",
        |s, v| {
            s.kafka_advertise = HostPort::parse_advertised_list(v)?;
            Ok(())
        },
    ),
    key(
        "native.listen",
        "address of core 0, or off; further cores use the following ports (127.0.0.1, Kafka's port + 100)",
        |s, v| s.set_native_listen(v),
    ),
    key("native.advertise", "host advertised to native clients (the listen address)", |s, v| {
        s.native_advertise = Some(parse_host(v)?);
        Ok(())
    }),
    key(
        "kafka.connections_max",
        "connections per core, fewer if memory or descriptors are short (16384)",
        |s, v| {
            s.connections_max = parse_number(v, 1, 1_000_000)?;
            Ok(())
        },
    ),
    key(
        "kafka.memory_bytes",
        "memory for requests and responses, per core (256 MiB, more for a larger socket.request.max.bytes, less if memory is short)",
        |s, v| {
            s.request_memory_bytes = Some(parse_bytes(v, 16 << 20)?);
            Ok(())
        },
    ),
    key(
        "kafka.request_wait_seconds",
        "a client must log in within this time, and may send a request this far behind 16 KiB/s (30)",
        |s, v| {
            s.request_wait = parse_seconds(v)?;
            Ok(())
        },
    ),
    key(
        "kafka.response_wait_seconds",
        "a client may read a response this far behind 16 KiB/s (30)",
        |s, v| {
            s.response_wait = parse_seconds(v)?;
            Ok(())
        },
    ),
    key(
        "http.wait_seconds",
        "a connection without a response is closed after this time (60)",
        |s, v| {
            s.http_wait = parse_seconds(v)?;
            Ok(())
        },
    ),
    key(
        "http.listen",
        "address of the status page, /live, /ready and /metrics (127.0.0.1:9644)",
        |s, v| {
            s.http_listen = HostPort::parse_and_resolve(v)?;
            Ok(())
        },
    ),
    key(
        "log.level",
        "level of the log on standard error: error, warn, info, debug or trace (info)",
        |s, v| v.parse().map(|level| s.log_level = level),
    ),
    key("log.format", "format of log lines: text or json (text)", |s, v| {
        v.parse().map(|format| s.log_format = format)
    }),
    key(
        "metrics.listen",
        "a further address that serves only /metrics, without TLS or a login, or `off` (off)",
        |s, v| {
            s.metrics_listen = (v != "off").then(|| HostPort::parse_and_resolve(v)).transpose()?;
            Ok(())
        },
    ),
    key(
        "registry.listen",
        "address of the schema registry, usually with port 8081, or `off` (off)",
        |s, v| {
            s.registry_listen = (v != "off").then(|| HostPort::parse_and_resolve(v)).transpose()?;
            Ok(())
        },
    ),
    key(
        "protocol",
        "security protocol of all listeners: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL (PLAINTEXT; a secured node has SASL_SSL, and SSL for HTTP beyond loopback)",
        |s, v| v.parse().map(|protocol| s.protocols.global = Some(protocol)),
    ),
    key(
        "kafka.protocol",
        "security protocol of Kafka's listeners; or NAME:PROTOCOL,… for each (a listener's name if that is a protocol, else as protocol)",
        |s, v| s.protocols.set_kafka(v),
    ),
    key("native.protocol", "security protocol of the native listener (as protocol)", |s, v| {
        v.parse().map(|protocol| s.protocols.native = Some(protocol))
    }),
    key(
        "http.protocol",
        "security protocol of the HTTP listener; /live and /ready also answer without TLS (as protocol)",
        |s, v| v.parse().map(|protocol| s.protocols.http = Some(protocol)),
    ),
    ssl!(
        "ssl.keystore.location",
        "file with the key and its certificates: PEM, PKCS12 or JKS (the node's own)"
    ),
    ssl!("ssl.keystore.password", "password of the key store (none)"),
    ssl!("ssl.keystore.type", "PEM, PKCS12 or JKS; the content decides (any)"),
    ssl!(
        "ssl.key.location",
        "file with the key in PEM, if the key store has only certificates (none)"
    ),
    ssl!("ssl.key.password", "password of the key (that of the key store)"),
    ssl!("ssl.keystore.key", "the key itself, in PEM (none)"),
    ssl!("ssl.keystore.certificate.chain", "the key's certificates, in PEM (none)"),
    ssl!("ssl.client.auth", "client certificates: none, requested or required (none)"),
    ssl!(
        "ssl.truststore.location",
        "file with the authorities of clients: PEM, PKCS12 or JKS (the cluster's)"
    ),
    ssl!("ssl.truststore.password", "password of the trust store (none)"),
    ssl!("ssl.truststore.type", "PEM, PKCS12 or JKS; the content decides (any)"),
    ssl!("ssl.truststore.certificates", "the authorities themselves, in PEM (none)"),
    ssl!(
        "ssl.principal.mapping.rules",
        "from a certificate's subject to a user: RULE:pattern/replacement/,… (DEFAULT, the whole subject)"
    ),
    ssl!("ssl.enabled.protocols", "versions of TLS (TLSv1.2,TLSv1.3)"),
    ssl!(
        "ssl.keystore.filename",
        "the key store, within /etc/kafka/secrets as in Kafka's images (none)"
    ),
    ssl!("ssl.truststore.filename", "the trust store, likewise (none)"),
    ssl!(
        "ssl.keystore.credentials",
        "file with ssl.keystore.password: an absolute path, or within /etc/kafka/secrets (none)"
    ),
    ssl!("ssl.key.credentials", "file with ssl.key.password, likewise (none)"),
    ssl!("ssl.truststore.credentials", "file with ssl.truststore.password, likewise (none)"),
    key(
        "acl.enforce",
        "allow nothing without an ACL, even if no listener authenticates (true if a listener authenticates)",
        |s, v| {
            s.authorization.enforce = Some(parse_bool(v)?);
            Ok(())
        },
    ),
    key(
        "acl.super_users",
        "principals that need no ACL: User:NAME;User:NAME;… (none)",
        |s, v| {
            s.authorization.super_users = authorization::parse_super_users(v)?;
            Ok(())
        },
    ),
    key(
        "audit.file",
        "the audit log, or off (audit.log in the data directory if ACLs are enforced, else off)",
        |s, v| {
            s.authorization.audit_file = authorization::parse_audit_file(v)?;
            Ok(())
        },
    ),
    key(
        "audit.file_bytes",
        "the audit log is rotated at this size, and 4 older files are kept (64 MiB)",
        |s, v| {
            s.authorization.audit_file_bytes_max = parse_bytes(v, 1 << 20)?;
            Ok(())
        },
    ),
    key("log.journal_file_bytes", "size of a journal file (256 MiB)", |s, v| {
        s.log.journal.file_bytes = parse_bytes(v, 1 << 20)?;
        s.log.journal.prewrite_bytes = s.log.journal.prewrite_bytes.min(s.log.journal.file_bytes);
        Ok(())
    }),
    key("log.journal_files_max", "journal files per core (4)", |s, v| {
        s.log.journal.files_max = parse_number(v, 2, 1024)?;
        Ok(())
    }),
    log_bytes!(
        "log.unsettled_bytes",
        "memory for records not yet in segments (192 MiB, less if memory is short)",
        unsettled_bytes_max >= 8 << 20
    ),
    log_bytes!(
        "log.tail_cache_bytes",
        "memory for recent records (64 MiB, less if memory is short)",
        tail_cache_bytes_max >= 0
    ),
    log_bytes!(
        "log.block_cache_bytes",
        "memory for older records, which grows into free memory unless this or log.tail_cache_bytes is set (64 MiB, less if memory is short)",
        block_cache_bytes_max >= 1 << 20
    ),
    log_bytes!(
        "log.compaction_bytes",
        "memory for keys while a partition is compacted (32 MiB, less if memory is short)",
        compaction_bytes_max >= 1 << 16
    ),
    log_bytes!(
        "log.scrub_bytes_per_second",
        "rate at which each core scrubs its disk for corrupt data, 0 for no scrubbing (8 MiB)",
        scrub.bytes_per_second >= 0
    ),
    log_bytes!(
        "log.bulk_bytes_per_second",
        "above this rate per core, large batches that queue up are written once; with 0, lone ones too (2 MiB)",
        bulk.bytes_per_second_min >= 0
    ),
    log_bytes!(
        "log.disk_reserve_bytes",
        "appends stop below this much free space (256 MiB)",
        disk_reserve_bytes >= 0
    ),
    key(
        tier::CREDENTIALS_KEY,
        "the source of the keys for the bucket: file:PATH, environment, web-identity, container or instance (none)",
        |s, v| {
            s.tier.client.credentials = Some(tier::parse_credentials(v)?);
            Ok(())
        },
    ),
    key(
        "tier.ca_file",
        "the certificate authorities of the bucket's server (those of the host)",
        |s, v| {
            s.tier.client.ca_file = Some(parse_path(v)?);
            Ok(())
        },
    ),
    key(
        "tier.encryption",
        "the server-side encryption that uploads request: AES256, aws:kms, aws:kms:dsse, or none for the bucket's default (none)",
        |s, v| s.tier.client.encryption.set_algorithm(v),
    ),
    key(
        "tier.kms_key_id",
        "the key for tier.encryption=aws:kms or aws:kms:dsse (Amazon's key aws/s3, not the bucket's default key)",
        |s, v| s.tier.client.encryption.set_kms_key_id(v),
    ),
    key(
        "tier.read_only",
        "neither write to the bucket nor drop local records early, for a broker that runs on a backup (false)",
        |s, v| {
            s.tier.options.is_read_only = parse_bool(v)?;
            Ok(())
        },
    ),
    key(
        "tier.memory_bytes",
        "memory per core for tiered storage: half for uploads, half for downloads (256 MiB, less if memory is short)",
        |s, v| {
            s.tier.options.memory_bytes = parse_bytes(v, 2 << 10)?;
            Ok(())
        },
    ),
    key(
        "tier.object_bytes_max",
        "records are uploaded in objects of this size (32 MiB)",
        |s, v| {
            s.tier.options.object_bytes_max = parse_bytes(v, 1 << 10)?;
            Ok(())
        },
    ),
    key(
        "tier.upload_delay_ms_max",
        "a smaller object is uploaded after this time; the other intervals of tiered storage scale with it (1h)",
        |s, v| {
            s.tier.options.upload_delay_max = tier::parse_upload_delay(v)?;
            Ok(())
        },
    ),
];
