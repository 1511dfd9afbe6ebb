//! `corelog produce`.

use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use corelog_base::{PartitionIndex, TimestampMs};
use corelog_client::{Acks, Delivered, Kind, NewRecord, Options, Producer, ProducerOptions};
use corelog_record::Codec;
use serde_json::json;
use tokio::time::sleep;

use super::common::{Common, Failure, run, say};
use super::decoded::InputEncoding;
use super::input::{Input, Reader, read};
use super::json::{COPY_HELP, JsonReader, JsonRecord, is_printed_record};
use super::moment::parse_time;
use super::patience::Patience;
use super::selection::parse_index;
use super::start::now;
use super::tally::{Flying, Tally};
use super::template::{Field, HELP, InputRecord, Template, parse_template};
use super::timestamps::TimestampCheck;

/// Deliveries that are waited for at most before more input is read.
const IN_FLIGHT_MAX: usize = 10_000;
/// Once no more can be written, how long it waits for the next outcome of what is under way.
const SILENCE_MAX: Duration = Duration::from_secs(5);

const TOO_FEW_PARTITIONS: &str = "Give the topic as many partitions as the original has ('corelog topic \
    add-partitions'), or place records by their keys with --repartition.";
const JSON_AS_VALUES: &str = "corelog: warning: the input looks like the output of 'consume --format \
    json', and each line is stored as a value. To copy the records themselves, add -f json.";

/// Write records from standard input, one per line, and print where each went.
#[derive(Args)]
#[command(after_help = format!("{HELP}\n\n{COPY_HELP}"))]
pub(crate) struct Produce {
    /// Where records go whose topic the format does not give. With -f json, where all records go.
    topic: Option<String>,
    /// As Kafka's console producer names the topic.
    #[arg(
        long = "topic",
        value_name = "TOPIC",
        hide = true,
        conflicts_with = "topic"
    )]
    flagged: Option<String>,
    /// The key of every record; the format may give each its own.
    #[arg(short, long)]
    key: Option<String>,
    /// A header of every record, as KEY:VALUE or KEY=VALUE; may be repeated.
    #[arg(short = 'H', long = "header", value_name = "KEY:VALUE", value_parser = header)]
    headers: Vec<(String, String)>,
    /// The partition; by the key, or round-robin, if not given. With -f json, the one that each line names.
    #[arg(short, long, value_parser = parse_index)]
    partition: Option<PartitionIndex>,
    /// Place records by the key, or round-robin, whatever partition the input names: for copying to a topic
    /// with another number of partitions.
    #[arg(long, conflicts_with = "partition")]
    repartition: bool,
    /// The form of records in the input: a format, or json for what 'consume --format json' prints. Where
    /// they have several fields, empty lines are skipped, and one that lacks a field ends the command.
    #[arg(short, long = "input-format", value_name = "FORMAT", default_value = "%v\\n", value_parser = input_format)]
    f: InputFormat,
    /// How the input was saved. Lines may end with CRLF, and a byte order mark is not stored.
    #[arg(long, value_enum, default_value = "auto", ignore_case = true)]
    encoding: InputEncoding,
    /// How batches are compressed.
    #[arg(
        short = 'z',
        long,
        alias = "compression-codec",
        value_enum,
        default_value = "none"
    )]
    compression: Compression,
    /// Which replicas must have a record before it counts as written; -1 is all.
    #[arg(long, value_enum, default_value = "all", allow_negative_numbers = true)]
    acks: AcksArg,
    /// Records with an empty value become tombstones: their value is null.
    #[arg(short = 'Z', long)]
    tombstone: bool,
    /// Print nothing but errors.
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone)]
enum InputFormat {
    Template(Template),
    Json,
}

/// As a template, `json` has no field, and so could not be read.
fn input_format(text: &str) -> Result<InputFormat, String> {
    if text.eq_ignore_ascii_case("json") {
        Ok(InputFormat::Json)
    } else {
        parse_template(text).map(InputFormat::Template)
    }
}

#[derive(Clone, Copy, ValueEnum)]
enum Compression {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

#[derive(Clone, Copy, ValueEnum)]
enum AcksArg {
    #[value(name = "0")]
    None,
    #[value(name = "1")]
    Leader,
    #[value(name = "all", alias = "-1")]
    All,
}

fn header(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once([':', '=']).ok_or("give it as KEY:VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

impl Produce {
    pub(crate) fn run(mut self) -> ExitCode {
        self.topic = self.topic.or(self.flagged.take());
        run(self.produce())
    }

    fn options(&self) -> ProducerOptions {
        let acks = match self.acks {
            AcksArg::None => Acks::None,
            AcksArg::Leader => Acks::Leader,
            AcksArg::All => Acks::All,
        };
        ProducerOptions {
            acks,
            codec: match self.compression {
                Compression::None => Codec::None,
                Compression::Gzip => Codec::Gzip,
                Compression::Snappy => Codec::Snappy,
                Compression::Lz4 => Codec::Lz4,
                Compression::Zstd => Codec::Zstd,
            },
            idempotent: acks == Acks::All,
            create_topics: true,
            ..ProducerOptions::default()
        }
    }

    async fn produce(self) -> Result<(), Failure> {
        let reader = match &self.f {
            InputFormat::Template(f) => Reader::Template(f.reader().map_err(Failure::usage)?),
            InputFormat::Json => Reader::Json(JsonReader::default()),
        };
        let client = self.common.client_with(Options::default()).await?;
        let producer = Producer::new(&client, self.options())?;
        let mut input = read(reader, self.encoding);
        let mut flying = Flying::default();
        let mut tally = Tally::new(self.quiet);
        let mut reads = true;
        let mut timestamps = TimestampCheck::new(client.clone());
        let patience = Patience::start(client);
        while reads || !flying.is_empty() {
            patience.waits(!flying.is_empty());
            let may_read = reads && flying.len() < IN_FLIGHT_MAX;
            tokio::select! {
                biased;
                (line, outcome) = flying.next() => {
                    patience.news();
                    match outcome {
                        Ok(delivered) => tally.delivered(|| self.line(&delivered)),
                        Err(error) => tally.failed(line, &error),
                    }
                    reads &= !tally.is_over();
                }
                group = input.recv(), if may_read => match group {
                    Some(Ok(records)) => {
                        patience.waits(true);
                        let sent = self.send(&producer, records, &mut flying, &mut tally, &mut timestamps);
                        reads = sent.await;
                    }
                    // What was read before is delivered all the same.
                    Some(Err(wrong)) => {
                        tally.wrong = Some(Failure::usage(wrong));
                        reads = false;
                    }
                    None => reads = false,
                },
                () = sleep(SILENCE_MAX), if tally.is_over() => break,
            }
        }
        tally.end(flying.len() as u64)
    }

    /// Whether more may be read.
    async fn send(
        &self,
        producer: &Producer,
        records: Vec<Input>,
        flying: &mut Flying,
        tally: &mut Tally,
        timestamps: &mut TimestampCheck,
    ) -> bool {
        for input in records {
            let (line, record) = match self.record(input) {
                Ok(found) => found,
                Err(wrong) => {
                    tally.wrong = Some(wrong);
                    return false;
                }
            };
            let stamped = record.timestamp.map(|at| (record.topic.clone(), at));
            let names_partition = record.partition.is_some() && self.partition.is_none();
            match producer.send(record).await {
                Ok(delivery) => {
                    flying.push(line, delivery);
                    if let Some((topic, timestamp)) = stamped {
                        timestamps.check(topic, timestamp, line).await;
                    }
                }
                Err(error) => {
                    tally.failed(line, &error);
                    let lacks_partition = error.kind == Kind::Invalid
                        && error.to_string().contains("has no partition");
                    if names_partition && lacks_partition {
                        say(TOO_FEW_PARTITIONS);
                    }
                }
            }
            if tally.is_over() {
                return false;
            }
        }
        true
    }

    /// The record to write, and its line in the input.
    fn record(&self, input: Input) -> Result<(u64, NewRecord), Failure> {
        let (line, mut record) = match input {
            Input::Template(InputRecord { line, fields }) => (line, self.of_fields(fields, line)?),
            Input::Json(json) => (json.line, self.of_json(json)),
        };
        if self.repartition {
            record.partition = None;
        }
        if self.tombstone && record.value.as_ref().is_some_and(Bytes::is_empty) {
            record.value = None;
        }
        if record.topic.is_empty() {
            return Err(Failure::usage(match self.f {
                InputFormat::Template(_) => {
                    "name a topic: corelog produce TOPIC, or %t in the format".to_owned()
                }
                InputFormat::Json => {
                    format!(
                        "line {line} of the input has no topic: name one, as in corelog produce TOPIC"
                    )
                }
            }));
        }
        Ok((line, record))
    }

    /// What the command line says of every record.
    fn of_flags(&self) -> NewRecord {
        NewRecord {
            topic: self.topic.clone().unwrap_or_default(),
            partition: self.partition,
            key: self.key.clone().map(Bytes::from),
            headers: self
                .headers
                .iter()
                .map(|(k, v)| (Bytes::from(k.clone()), Some(Bytes::from(v.clone()))))
                .collect(),
            value: Some(Bytes::new()),
            timestamp: None,
        }
    }

    /// A line says where its record came from, so the command line decides where it goes.
    fn of_json(&self, json: JsonRecord) -> NewRecord {
        let flags = self.of_flags();
        NewRecord {
            topic: self.topic.clone().or(json.topic).unwrap_or_default(),
            partition: flags.partition.or(json.partition),
            key: json.key.or(flags.key),
            value: json.value,
            headers: flags.headers.into_iter().chain(json.headers).collect(),
            timestamp: json.timestamp,
        }
    }

    fn of_fields(&self, fields: Vec<(Field, Bytes)>, line: u64) -> Result<NewRecord, Failure> {
        let wrong = |why| Failure::usage(format!("line {line} of the input: {why}"));
        let mut record = self.of_flags();
        for (field, bytes) in fields {
            match field {
                Field::Topic => record.topic = String::from_utf8_lossy(&bytes).into_owned(),
                Field::Key => record.key = Some(bytes),
                Field::Value => record.value = Some(bytes),
                Field::Timestamp => record.timestamp = Some(timestamp(&bytes).map_err(wrong)?),
                Field::Partition => {
                    let index = parse_index(&String::from_utf8_lossy(&bytes));
                    record.partition = Some(index.map_err(wrong)?);
                }
                _ => record.headers.extend(headers(&bytes)),
            }
        }
        if line == 1 && record.value.as_deref().is_some_and(is_printed_record) {
            say(JSON_AS_VALUES);
        }
        Ok(record)
    }

    fn line(&self, delivered: &Delivered) -> String {
        let partition = delivered.partition.partition.0;
        let offset = delivered.offset.map(|o| o.0);
        let timestamp = delivered.timestamp.0;
        if self.common.is_json() {
            let topic = &delivered.partition.topic;
            let value = json!({
                "topic": topic,
                "partition": partition,
                "offset": offset,
                "timestamp": timestamp,
            });
            return value.to_string();
        }
        let offset = offset.map_or("unknown".to_owned(), |o| o.to_string());
        format!("Produced to partition {partition} at offset {offset} with timestamp {timestamp}.")
    }
}

/// A number is always milliseconds here, as `consume` prints it; -1 stands for none.
fn timestamp(bytes: &[u8]) -> Result<TimestampMs, String> {
    let text = String::from_utf8_lossy(bytes);
    let millis = text.trim().parse().map(TimestampMs);
    millis.or_else(|_| parse_time(&text, now()))
}

/// k=v,k=v.
fn headers(bytes: &Bytes) -> Vec<(Bytes, Option<Bytes>)> {
    let pairs = bytes.split(|b| *b == b',').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| match pair.iter().position(|b| *b == b'=') {
            Some(at) => {
                let value = bytes.slice_ref(&pair[at + 1..]);
                (bytes.slice_ref(&pair[..at]), Some(value))
            }
            None => (bytes.slice_ref(pair), None),
        })
        .collect()
}
