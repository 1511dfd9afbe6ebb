//! `corelog produce`: writes the records on standard input to topics.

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
use super::selection::parse_partition_index;
use super::start::now;
use super::tally::{Flying, Tally};
use super::template::{Field, TEMPLATE_HELP, InputRecord, Template, parse_template};
use super::timestamps::TimestampCheck;

/// The number of pending deliveries at which reading more input pauses.
const IN_FLIGHT_MAX: usize = 10_000;
/// How long to wait for the next pending delivery after a fatal error.
const SILENCE_MAX/*>FINAL_DELIVERY_TIMEOUT*/: Duration = Duration::from_secs(5);

/// The hint for input that names a partition which the topic doesn't have.
const TOO_FEW_PARTITIONS/*>TOO_FEW_PARTITIONS_HINT*/: &str = "Give the topic as many partitions as the original has ('corelog topic \
    add-partitions'), or place records by their keys with --repartition.";
/// The warning for JSON records that are piped in without `-f json`.
const JSON_AS_VALUES/*>JSON_AS_VALUES_WARNING*/: &str = "corelog: warning: the input looks like the output of 'consume --format \
    json', and each line is stored as a value. To copy the records themselves, add -f json.";

/// Write records from standard input, one per line, and print the partition and offset of each.
#[derive(Args)]
#[command(after_help = format!("{TEMPLATE_HELP}\n\n{COPY_HELP}"))]
pub(crate) struct Produce/*>ProduceArgs*/ {
    /// The topic for records whose format names none. With -f json, the topic for all records.
    topic: Option<String>,
    /// The topic as a flag, as Kafka's console producer takes it.
    #[arg(
        long = "topic",
        value_name = "TOPIC",
        hide = true,
        conflicts_with = "topic"
    )]
    flagged: Option<String>,
    /// The key for records that have none in the input.
    #[arg(short, long)]
    key: Option<String>,
    /// A header of every record, as KEY:VALUE or KEY=VALUE; may be repeated.
    #[arg(short = 'H', long = "header", value_name = "KEY:VALUE", value_parser = parse_header_flag)]
    headers: Vec<(String, String)>,
    /// The partition to write to. Default: chosen by key, or round-robin; with -f json, the one
    /// that each line names.
    #[arg(short, long, value_parser = parse_partition_index)]
    partition: Option<PartitionIndex>,
    /// Ignore the partitions in the input, and choose by key or round-robin. Use this to copy to a
    /// topic with another number of partitions.
    #[arg(long, conflicts_with = "partition")]
    repartition: bool,
    /// The format of the input records, or json for the output of 'consume --format json'. If the
    /// format has several fields, empty lines are skipped, and a line that lacks a field ends the
    /// command.
    #[arg(short, long = "input-format", value_name = "FORMAT", default_value = "%v\\n", value_parser = parse_input_format)]
    f: InputFormat,
    /// The encoding of the input. Lines may end with CRLF, and a byte order mark is not stored.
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

/// The value of `produce -f`: a template, or lines of JSON.
#[derive(Clone)]
enum InputFormat {
    Template(Template),
    Json,
}

/// Parses `json` or a template. The two can't be confused: as a template, `json` has no field and
/// would be invalid.
fn parse_input_format(text: &str) -> Result<InputFormat, String> {
    if text.eq_ignore_ascii_case("json") {
        Ok(InputFormat::Json)
    } else {
        parse_template(text).map(InputFormat::Template)
    }
}

/// The values of `--compression`.
#[derive(Clone, Copy, ValueEnum)]
enum Compression/*>CompressionArg*/ {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// The values of `--acks`.
#[derive(Clone, Copy, ValueEnum)]
enum AcksArg {
    #[value(name = "0")]
    None,
    #[value(name = "1")]
    Leader,
    #[value(name = "all", alias = "-1")]
    All,
}

/// Parses the `KEY:VALUE` or `KEY=VALUE` of `--header`.
fn parse_header_flag(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once([':', '=']).ok_or("give it as KEY:VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

impl Produce {
    pub(crate) fn run(mut self) -> ExitCode {
        self.topic = self.topic.or(self.flagged.take());
        run(self.produce())
    }

    /// Returns the producer's options. It creates missing topics, and is idempotent with
    /// `acks=all`.
    fn options/*>producer_options*/(&self) -> ProducerOptions {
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

    /// Sends records until the input ends or a fatal error occurs, and reports the deliveries in
    /// input order.
    async fn produce(self) -> Result<(), Failure> {
        let reader = match &self.f {
            InputFormat::Template(template) => Reader::Template(template.reader().map_err(Failure::usage)?),
            InputFormat::Json => Reader::Json(JsonReader::default()),
        };
        let client = self.common.client_with(Options::default()).await?;
        let producer = Producer::new(&client, self.options())?;
        let mut input = read(reader, self.encoding);
        let mut in_flight = Flying::default();
        let mut tally = Tally::new(self.quiet);
        let mut is_reading = true;
        let mut timestamps = TimestampCheck::new(client.clone());
        let stall_reporter = Patience::start(client);
        while is_reading || !in_flight.is_empty() {
            stall_reporter.waits(!in_flight.is_empty());
            let may_read = is_reading && in_flight.len() < IN_FLIGHT_MAX;
            tokio::select! {
                biased;
                (line, outcome) = in_flight.next() => {
                    stall_reporter.news();
                    match outcome {
                        Ok(delivered) => tally.delivered(|| self.line(&delivered)),
                        Err(error) => tally.failed(line, &error),
                    }
                    is_reading &= !tally.is_over();
                }
                batch = input.recv(), if may_read => match batch {
                    Some(Ok(records)) => {
                        stall_reporter.waits(true);
                        let sent = self.send(&producer, records, &mut in_flight, &mut tally, &mut timestamps);
                        is_reading = sent.await;
                    }
                    // The records before the invalid line are still delivered.
                    Some(Err(message)) => {
                        tally.wrong = Some(Failure::usage(message));
                        is_reading = false;
                    }
                    None => is_reading = false,
                },
                () = sleep(SILENCE_MAX), if tally.is_over() => break,
            }
        }
        tally.end(in_flight.len() as u64)
    }

    /// Passes the records to the producer. Returns false if an invalid record or a fatal error must
    /// end the reading.
    async fn send/*>send_records*/(
        &self,
        producer: &Producer,
        records: Vec<Input>,
        in_flight: &mut Flying,
        tally: &mut Tally,
        timestamps: &mut TimestampCheck,
    ) -> bool {
        for input in records {
            let (line, record) = match self.record(input) {
                Ok(built) => built,
                Err(failure) => {
                    tally.wrong = Some(failure);
                    return false;
                }
            };
            let to_check = record.timestamp.map(|time| (record.topic.clone(), time));
            let names_partition = record.partition.is_some() && self.partition.is_none();
            match producer.send(record).await {
                Ok(delivery) => {
                    in_flight.push(line, delivery);
                    if let Some((topic, timestamp)) = to_check {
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

    /// Combines a parsed record with the flags. Returns its line number, and the record to produce.
    fn record/*>build_record*/(&self, input: Input) -> Result<(u64, NewRecord), Failure> {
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

    /// Returns a record with an empty value, and the topic, partition, key and headers of the
    /// command line.
    fn of_flags/*>record_from_flags*/(&self) -> NewRecord {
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

    /// Builds a record from a line of JSON. The flags override its topic and partition, because
    /// these name where the record came from.
    fn of_json/*>record_from_json*/(&self, json: JsonRecord) -> NewRecord {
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

    /// Builds a record from the fields of a template, with the flags as defaults.
    fn of_fields/*>record_from_fields*/(&self, fields: Vec<(Field, Bytes)>, line: u64) -> Result<NewRecord, Failure> {
        let invalid = |reason| Failure::usage(format!("line {line} of the input: {reason}"));
        let mut record = self.of_flags();
        for (field, bytes) in fields {
            match field {
                Field::Topic => record.topic = String::from_utf8_lossy(&bytes).into_owned(),
                Field::Key => record.key = Some(bytes),
                Field::Value => record.value = Some(bytes),
                Field::Timestamp => record.timestamp = Some(timestamp(&bytes).map_err(invalid)?),
                Field::Partition => {
                    let index = parse_partition_index(&String::from_utf8_lossy(&bytes));
                    record.partition = Some(index.map_err(invalid)?);
                }
                // `Headers` is the only other field that an input template may have.
                _ => record.headers.extend(headers(&bytes)),
            }
        }
        if line == 1 && record.value.as_deref().is_some_and(is_printed_record) {
            say(JSON_AS_VALUES);
        }
        Ok(record)
    }

    /// Formats the partition, offset and timestamp of a delivered record, as text or JSON.
    fn line/*>format_delivery*/(&self, delivered: &Delivered) -> String {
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

/// Parses the field `%d`. A number is always milliseconds here, as `consume` prints it; -1 stands
/// for none.
fn timestamp/*>parse_timestamp_field*/(bytes: &[u8]) -> Result<TimestampMs, String> {
    let text = String::from_utf8_lossy(bytes);
    let millis = text.trim().parse().map(TimestampMs);
    millis.or_else(|_| parse_time(&text, now()))
}

/// Parses the field `%h`, as in `k=v,k=v`. A header without `=` has a null value.
fn headers/*>parse_headers_field*/(bytes: &Bytes) -> Vec<(Bytes, Option<Bytes>)> {
    let pairs = bytes.split(|b| *b == b',').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| match pair.iter().position(|b| *b == b'=') {
            Some(position) => {
                let value = bytes.slice_ref(&pair[position + 1..]);
                (bytes.slice_ref(&pair[..position]), Some(value))
            }
            None => (bytes.slice_ref(pair), None),
        })
        .collect()
}
