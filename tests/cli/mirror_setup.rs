//! Two clusters of one node each, and `mirror run` between them.

use tempfile::NamedTempFile;

use super::until::{WAIT_MAX, until, until_it, until_json};
use super::*;

pub(super) struct Pair {
    pub(super) source: Broker,
    pub(super) destination: Broker,
    /// The path to give with `--source`.
    pub(super) file: String,
    dir: TempDir,
}

/// A `mirror run`. It is killed when dropped.
pub(super) struct Mirror {
    pub(super) process: Process,
    log: NamedTempFile,
}

impl Pair {
    pub(super) fn start() -> Self {
        Self::of(Broker::start(), Broker::start())
    }

    pub(super) fn of(source: Broker, destination: Broker) -> Self {
        let dir = scratch();
        let file = format!("{}/source.properties", dir.path().display());
        fs::write(&file, format!("bootstrap.servers={}\n", source.address)).unwrap();
        Self {
            source,
            destination,
            file,
            dir,
        }
    }

    /// Starts `mirror run` with more arguments, among them `--topics`.
    pub(super) fn mirror(&self, arguments: &[&str]) -> Mirror {
        self.mirror_to(&self.destination.address, arguments)
    }

    /// With another destination than that of the pair.
    pub(super) fn mirror_to(&self, brokers: &str, arguments: &[&str]) -> Mirror {
        let log = NamedTempFile::new_in(self.dir.path()).unwrap();
        let child = Command::new(BINARY)
            .args(["mirror", "run", "--source", &self.file, "-b", brokers])
            .args(arguments)
            .stderr(log.reopen().unwrap())
            .spawn();
        Mirror {
            process: child.unwrap().into(),
            log,
        }
    }

    /// Waits until the topic has the same partitions and ends on both sides.
    #[track_caller]
    pub(super) fn until_equal(&self, topic: &str) {
        let ends = |broker| offsets(broker, topic, "high_watermark");
        let deadline = Instant::now() + WAIT_MAX;
        while ends(&self.source) != ends(&self.destination) {
            assert!(
                Instant::now() < deadline,
                "{:?}",
                self.destination.run(&["mirror", "status"], "")
            );
            poll_pause();
        }
    }

    /// Waits until the topic's row of `mirror status` is as wanted, and gives it.
    #[track_caller]
    pub(super) fn until_status(&self, topic: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let row =
            |out: &str| serde_json::from_str::<Value>(out).unwrap_or_default()["topics"][0].clone();
        let command = ["mirror", "status", topic, "--format", "json"];
        row(
            &until_it(&self.destination.address, &command, |(_, out, _)| {
                holds(&row(out))
            })
            .1,
        )
    }
}

impl Mirror {
    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.log.path()).unwrap()
    }

    #[track_caller]
    pub(super) fn until_it_says(&self, words: &str) {
        let deadline = Instant::now() + WAIT_MAX;
        while !self.log().contains(words) {
            assert!(Instant::now() < deadline, "{words}: {}", self.log());
            poll_pause();
        }
    }
}

/// Runs a command that must succeed, and gives what it prints.
#[track_caller]
pub(super) fn ok(broker: &Broker, arguments: &[&str], input: &str) -> String {
    let (code, out, error) = broker.run(arguments, input);
    assert_eq!(code, 0, "{arguments:?}: {error}");
    out
}

/// Each partition's `high_watermark` or `log_start_offset`, once the topic exists.
#[track_caller]
pub(super) fn offsets(broker: &Broker, topic: &str, key: &str) -> Vec<i64> {
    let read = |described: &Value| -> Option<Vec<i64>> {
        let partitions = described[0]["partitions"].as_array()?;
        partitions.iter().map(|of| of[key].as_i64()).collect()
    };
    let command = ["topic", "describe", topic];
    read(&until_json(&broker.address, &command, |all| {
        read(all).is_some()
    }))
    .unwrap()
}

/// The committed records as `PARTITION/OFFSET VALUE`, sorted as text.
#[track_caller]
pub(super) fn records(broker: &Broker, topic: &str) -> Vec<String> {
    let command = [
        "consume",
        topic,
        "-e",
        "--read-committed",
        "-f",
        "%p/%o %v\\n",
    ];
    let mut lines = Vec::from_iter(until(&broker.address, &command).lines().map(str::to_owned));
    lines.sort();
    lines
}
