//! The native client against broker processes.

mod bench;
mod bytes;
mod cluster;
#[path = "../../src/native/examples/exactly_once/copier.rs"]
mod copier;
mod exactly_once;
mod groups;
mod groups_faults;
mod groups_setup;
mod kill;
mod ledger;
mod many_topics;
mod nodes;
mod partitioners;
mod released_api;
#[path = "../../src/native/examples/round_trip/scenario.rs"]
mod round_trip;
mod tail;
mod transactions;

use corelog_faults::{Process, Serve};
use corelog_native::{Builder, Client, NewTopic};
use tempfile::TempDir;

const BINARY: &str = env!("CARGO_BIN_EXE_corelog");
const TOPIC: &str = "events";

struct Broker {
    process: Process,
    kafka: String,
    native: String,
    dir: TempDir,
}

/// Its neighbour is free too: the native door has one a core.
fn free_address() -> String {
    format!("127.0.0.1:{}", corelog_faults::free_ports())
}

impl Broker {
    fn start() -> Self {
        let kafka = free_address();
        let native = free_address();
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        Self {
            process: serve(&dir, &kafka, &native, "2"),
            kafka,
            native,
            dir,
        }
    }

    /// As SIGKILL does it.
    fn kill(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    fn restart(&mut self, cores: &str) {
        self.process = serve(&self.dir, &self.kafka, &self.native, cores);
    }

    fn builder(&self) -> Builder {
        Client::builder().bootstrap(&self.native)
    }

    /// A client, and the topic with so many partitions.
    async fn client(&self, partitions: i32) -> Client {
        let client = self.builder().connect().await.unwrap();
        let topic = NewTopic::new().partitions(partitions);
        client.create_topic(TOPIC, topic).await.unwrap();
        client
    }
}

fn serve(dir: &TempDir, kafka: &str, native: &str, cores: &str) -> Process {
    let serve = Serve::new(BINARY).kafka(kafka).native(native);
    serve.cores(cores).data(dir.path()).start()
}

#[tokio::test]
async fn the_example_does_what_it_says() {
    let broker = Broker::start();
    let said = round_trip::run(&broker.native).await.unwrap();
    assert_eq!(
        said,
        [
            "1 partition",
            "last offset 19",
            "hour 0",
            "hour 7",
            "next offset 8",
            "now",
            "end 21",
            "topic 'round-trip': UNKNOWN_TOPIC_OR_PARTITION (3)"
        ]
    );
}
