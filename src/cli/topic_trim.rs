//! `corelog topic trim`.

use clap::Args;
use corelog_client::{Client, Error, Isolation, TopicPartition};
use serde_json::json;

use super::common::{Common, Failure, outcomes, print, print_json, say, table, topics_named};
use super::selection::Partitions;
use super::start::{Located, PLACE_HELP, Place, parse_place};

#[derive(Args)]
#[command(after_help = PLACE_HELP)]
pub(super) struct Trim {
    /// The topic, by name.
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// The first record to keep: N, end, -N before the end, or @TIME.
    #[arg(short, long, value_parser = parse_place, allow_hyphen_values = true)]
    offset: Place,
    #[command(flatten)]
    partitions: Partitions,
    /// Only show where each partition would start.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: Common,
}

/// The new start of each partition.
type Starts = Vec<(TopicPartition, Result<i64, Error>)>;

impl Trim {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let topics = topics_named(&client, std::slice::from_ref(&self.topic)).await?;
        let partitions = self.partitions.of_topics(&topics)?;
        let places = self
            .offset
            .find(&client, &partitions, Isolation::Uncommitted);
        let starts = if self.dry {
            foresee(places.await?)?
        } else {
            trim(&client, places.await?).await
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

async fn trim(client: &Client, places: Vec<Located>) -> Starts {
    let items = places.into_iter().map(|at| (at.partition, Some(at.offset)));
    let trimmed = client.delete_records(items.collect()).await.into_iter();
    let start = |(partition, cut): (_, Result<corelog_client::DeletedRecords, _>)| {
        (partition, cut.map(|cut| cut.start.0))
    };
    trimmed.map(start).collect()
}

/// What [`trim`] would give. The protocol has no request that only checks a trim.
fn foresee(places: Vec<Located>) -> Result<Starts, Failure> {
    let mut beyond = places.iter().filter(|at| at.offset > at.end);
    if let Some(outside) = beyond.find_map(Located::outside) {
        return Err(Failure::refused(outside));
    }
    let counts = places.iter().map(|at| (at.offset.0 - at.start.0).max(0));
    say(&format!(
        "Nothing was changed. Offsets that would be deleted: {}",
        counts.sum::<i64>()
    ));
    let start = |at: Located| (at.partition, Ok(at.offset.max(at.start).0));
    Ok(places.into_iter().map(start).collect())
}
