//! What every command that speaks to a cluster takes, and how it ends.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, Write};
use std::pin::{Pin, pin};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};
use corelog_client::{Client, Error, Kind, Options, TopicFilter, TopicMetadata};

use super::address::KAFKA_PORT;
use super::credentials::{Brokers, Credentials};
use super::health::first_named;
use super::patience::explain_waits;
pub(crate) use super::terminal::table;
use super::terminal::{harmless, visible};

/// The cluster was reached, and refused.
pub(crate) const EXIT_REFUSED: u8 = 1;
/// The command line, or what was read from a file or a pipe, is wrong.
pub(crate) const EXIT_USAGE: u8 = 2;
/// No broker could be reached, or none answered in time.
pub const EXIT_UNREACHABLE: u8 = 3;
/// Some of several things were done, others were not.
pub const EXIT_PARTIAL: u8 = 4;

/// How long a command waits for offline partitions, before it goes on without them.
pub(crate) const LEADERS_WAIT: Duration = Duration::from_secs(3);

/// What the tools of Kafka and Redpanda call `--bootstrap`, beside `--bootstrap-server`.
pub(crate) const BOOTSTRAP_ALIASES: [&str; 3] = ["brokers", "bootstrap-servers", "broker-list"];

/// How results are printed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Format {
    /// Tables and lines for people.
    Text,
    /// JSON: one document, or one per line for output that has no end.
    Json,
}

#[derive(Args, Debug)]
pub(crate) struct Common {
    /// Bootstrap brokers, as HOST:PORT, separated by commas. Without it: bootstrap.servers of the client
    /// settings, or 127.0.0.1:9092.
    #[arg(
        short,
        long,
        visible_alias = "bootstrap-server",
        aliases = BOOTSTRAP_ALIASES,
        env = "CORELOG_BOOTSTRAP",
        value_delimiter = ',',
        value_name = "HOST:PORT"
    )]
    pub bootstrap: Vec<String>,
    #[command(flatten)]
    credentials: Credentials,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    pub format: Format,
}

impl Common {
    /// For a command that is expected to end: if it takes long, the cause is printed.
    pub(crate) async fn client(&self) -> Result<Client, Failure> {
        let client = self.client_with(Options::default()).await?;
        tokio::spawn(explain_waits(client.clone()));
        Ok(client)
    }

    pub(crate) async fn client_with(&self, options: Options) -> Result<Client, Failure> {
        let route = self.credentials.route(&Brokers {
            given: &self.bootstrap,
            port: KAFKA_PORT,
        })?;
        route.client(options).await
    }

    pub(crate) fn is_json(&self) -> bool {
        self.format == Format::Json
    }
}

/// Why a command failed, in words and as an exit code.
#[derive(Debug)]
pub struct Failure {
    pub code: u8,
    pub message: String,
    /// What to do next.
    pub hint: Option<String>,
}

impl Failure {
    pub fn usage(message: impl Display) -> Self {
        Self {
            code: EXIT_USAGE,
            message: message.to_string(),
            hint: None,
        }
    }

    pub fn refused(message: impl Display) -> Self {
        Self {
            code: EXIT_REFUSED,
            ..Self::usage(message)
        }
    }

    pub(crate) fn of(error: &Error) -> Self {
        let code = match error.kind {
            _ if error.mismatch().is_some() => EXIT_REFUSED,
            Kind::Connect | Kind::Disconnected | Kind::TimedOut => EXIT_UNREACHABLE,
            Kind::Invalid => EXIT_USAGE,
            _ => EXIT_REFUSED,
        };
        Self {
            code,
            message: visible(&error.to_string()),
            hint: hint(error),
        }
    }

    /// Of an output that cannot be written. A reader that went away is no failure.
    pub(crate) fn output(error: &io::Error) -> Self {
        let quiet = error.kind() == io::ErrorKind::BrokenPipe;
        Self {
            code: if quiet { 0 } else { EXIT_REFUSED },
            message: if quiet {
                String::new()
            } else {
                format!("write the output: {error}")
            },
            hint: None,
        }
    }

    /// Prints it, and gives the exit code.
    pub fn tell(&self) -> ExitCode {
        // Nobody is left to tell if this fails.
        let mut out = io::stderr().lock();
        if !self.message.is_empty() {
            let _ = writeln!(out, "corelog: {}", harmless(&self.message));
        }
        if let Some(hint) = &self.hint {
            let _ = writeln!(out, "{}", harmless(hint));
        }
        ExitCode::from(self.code)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::of(&error)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::output(&error)
    }
}

/// Whether the broker refused with one of these codes; a name may be cut short.
pub(crate) fn has_code(error: &Error, names: &[&str]) -> bool {
    let code = error.code().map(|code| code.to_string());
    code.is_some_and(|code| names.iter().any(|name| code.starts_with(name)))
}

fn hint(error: &Error) -> Option<String> {
    match error.mismatch() {
        Some(mismatch) => Some(mismatch.remedy().to_owned()),
        // The broker has named the setting or the command.
        None if ["max.decompressed", "corelog mirror"]
            .iter()
            .any(|name| error.context.contains(name)) =>
        {
            None
        }
        None => hint_for(&error.code()?.to_string()),
    }
}

/// What to do about a refusal whose text has the name of one of Kafka's error codes.
pub(crate) fn hint_for(refusal: &str) -> Option<String> {
    let text = match refusal {
        n if n.contains("TOPIC_AUTHORIZATION_FAILED") => {
            "No ACL allows this on the topic. An administrator adds one with 'corelog acl allow USER' and \
             --read, --write or --manage TOPIC."
        }
        n if n.contains("GROUP_AUTHORIZATION_FAILED") => {
            "No ACL allows this on the group. An administrator adds one with 'corelog acl allow USER --group GROUP'."
        }
        n if n.contains("TRANSACTIONAL_ID_AUTHORIZATION_FAILED") => {
            "No ACL allows this transactional id. An administrator adds one with 'corelog acl allow USER \
             --transactional-id ID'."
        }
        n if n.contains("CLUSTER_AUTHORIZATION_FAILED") => {
            "No ACL allows this on the cluster. An administrator adds one with 'corelog acl allow USER' and \
             --monitor or --admin. A producer needs only --write TOPIC."
        }
        n if n.contains("THROTTLING_QUOTA_EXCEEDED") => "'corelog quota list' shows the quotas.",
        n if n.contains("UNKNOWN_TOPIC") => {
            "'corelog topic list' shows the topics; 'corelog topic create NAME' makes one."
        }
        n if n.contains("TOPIC_ALREADY_EXISTS") => {
            "'corelog topic describe NAME' shows it; 'corelog topic alter' changes its settings."
        }
        n if n.contains("INVALID_REPLICATION_FACTOR") => {
            "Ask for at most as many replicas as 'corelog cluster info' shows brokers."
        }
        n if n.contains("OFFSET_OUT_OF_RANGE") => {
            "'corelog topic describe NAME' shows the first and the next offset of each partition."
        }
        n if n.contains("KAFKA_STORAGE_ERROR") => {
            "The broker's disk is full or has failed, or the log is corrupt there: the broker's log says \
             which. 'corelog consume -o OFFSET' reads the records after a corrupt range."
        }
        n if n.contains("INVALID_TOPIC") => {
            "A topic's name has ASCII letters, digits, '.', '_' and '-'. Internal topics can't be \
             written, trimmed or given more partitions."
        }
        n if n.contains("MESSAGE_TOO_LARGE") && !n.contains("max.decompressed") => {
            "The topic's setting max.message.bytes bounds a batch: 'corelog topic alter NAME --set \
             max.message.bytes=N'."
        }
        _ => return None,
    };
    Some(text.to_owned())
}

/// Runs a command on a runtime of its own.
pub fn run(command: impl Future<Output = Result<(), Failure>>) -> ExitCode {
    run_pinned(pin!(command))
}

/// Apart, so that tokio's runtime is built into the program once and not with every command.
fn run_pinned(command: Pin<&mut dyn Future<Output = Result<(), Failure>>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    let ended = match runtime {
        Ok(runtime) => runtime.block_on(command),
        Err(error) => Err(Failure::refused(format!("start threads: {error}"))),
    };
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.tell(),
    }
}

/// Topics by name. An offline partition holds up no other.
pub(crate) async fn topics_named(
    client: &Client,
    names: &[String],
) -> Result<BTreeMap<String, TopicMetadata>, Error> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let filter = TopicFilter::Named(&names);
    client.topics_led(filter, LEADERS_WAIT).await
}

/// Fails if one of several things has failed, with a line for each. `failed` has their names, and `what` is the
/// verb phrase that goes before a name.
pub(crate) fn outcomes(done: usize, failed: &[(String, Error)], what: &str) -> Result<(), Failure> {
    let Some((_, first)) = failed.first() else {
        return Ok(());
    };
    let line = |(name, error): &(String, Error)| {
        if error.names(name) {
            visible(&error.to_string())
        } else {
            visible(&format!("{what} {name}: {error}"))
        }
    };
    let lines: Vec<String> = failed.iter().map(line).collect();
    let failure = Failure::of(first);
    Err(Failure {
        code: if done > 0 { EXIT_PARTIAL } else { failure.code },
        message: lines.join("\ncorelog: "),
        hint: failure.hint,
    })
}

/// Fails if a result lacks something, because these partitions are offline. `lack` says what.
pub(crate) fn despite_offline(lack: &str, offline: &[String]) -> Result<(), Failure> {
    let verb = match offline.len() {
        0 => return Ok(()),
        1 => "is",
        _ => "are",
    };
    Err(Failure {
        code: EXIT_PARTIAL,
        message: format!("{lack}: {} {verb} offline", first_named(offline, 0)),
        hint: Some("'corelog cluster health' says which nodes can't be reached.".to_owned()),
    })
}

/// Prints a line for people beside the results. The command goes on if nobody is left to read it.
pub(crate) fn say(line: &str) {
    let _ = writeln!(io::stderr().lock(), "{}", visible(line));
}

/// Prints all of it, or fails as a reader that went away does.
pub fn print(text: &str) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(harmless(text).as_bytes())?;
    Ok(out.flush()?)
}

/// Prints one JSON document.
pub fn print_json(value: &serde_json::Value) -> Result<(), Failure> {
    print(&format!("{value:#}\n"))
}
