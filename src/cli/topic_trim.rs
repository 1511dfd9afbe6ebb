//! `corelog topic trim`: deletes the records before an offset.

use clap::Args;
use corelog_client::{Client, Error, Isolation, TopicPartition};
use serde_json::json;

use super::common::{Common, Failure, outcomes, print, print_json, say, table, topics_named};
use super::selection::Partitions;
use super::start::{Located, OFFSET_HELP, Place, parse_offset_arg};

/// The arguments of `corelog topic trim`.
#[derive(Args)]
#[command(after_help = OFFSET_HELP)]
pub(super) struct Trim/*>TrimTopicArgs*/ {
    /// The topic, by name.
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// The first record to keep: N, end, -N before the end, or @TIME.
    #[arg(short, long, value_parser = parse_offset_arg, allow_hyphen_values = true)]
    offset: Place,
    #[command(flatten)]
    partitions: Partitions,
    /// Only show where each partition would start.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: Common,
}

/// The new log start offset of each partition, or its error.
type Starts/*>TrimResults*/ = Vec<(TopicPartition, Result<i64, Error>)>;

impl Trim {
    /// Trims the selected partitions, and prints their new log start offsets.
    pub(super) async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let topics = topics_named(&client, std::slice::from_ref(&self.topic)).await?;
        let partitions = self.partitions.of_topics(&topics)?;
        let targets = self
            .offset
            .find(&client, &partitions, Isolation::Uncommitted);
        let starts = if self.dry {
            foresee(targets.await?)?
        } else {
            trim(&client, targets.await?).await
        };
        let mut rows = Vec::new();
        let mut values = Vec::new();
        let mut failed = Vec::new();
        for (partition, start) in starts {
            let index = partition.partition.0;
            match start {
                Ok(start) => {
                    rows.push(vec![
                        self.topic.clone(),
                        index.to_string(),
                        start.to_string(),
                    ]);
                    values.push(json!({"partition": index, "log_start_offset": start}));
                }
                Err(error) => {
                    values.push(json!({"partition": index, "error": error.to_string()}));
                    failed.push((partition.to_string(), error));
                }
            }
        }
        if self.common.is_json() {
            print_json(&json!(values))?
        } else {
            print(&table(&["TOPIC", "PARTITION", "LOG-START-OFFSET"], &rows))?
        }
        outcomes(rows.len(), &failed, "trim")
    }
}

/// Deletes the records before each target offset, with DeleteRecords.
async fn trim/*>trim_partitions*/(client: &Client, targets: Vec<Located>) -> Starts {
    let items = targets.into_iter().map(|target| (target.partition, Some(target.offset)));
    let trimmed = client.delete_records(items.collect()).await.into_iter();
    let start = |(partition, deleted): (_, Result<corelog_client::DeletedRecords, _>)| {
        (partition, deleted.map(|deleted| deleted.start.0))
    };
    trimmed.map(start).collect()
}

/// Computes the results of [`trim`] for `--dry`, and prints how many offsets it would delete. The
/// protocol has no request that only checks a trim.
fn foresee/*>preview_trim*/(targets: Vec<Located>) -> Result<Starts, Failure> {
    let mut beyond = targets.iter().filter(|target| target.offset > target.end);
    if let Some(outside) = beyond.find_map(Located::outside) {
        return Err(Failure::refused(outside));
    }
    let counts = targets.iter().map(|target| (target.offset.0 - target.start.0).max(0));
    say(&format!(
        "Nothing was changed. Offsets that would be deleted: {}",
        counts.sum::<i64>()
    ));
    let start = |target: Located| (target.partition, Ok(target.offset.max(target.start).0));
    Ok(targets.into_iter().map(start).collect())
}
