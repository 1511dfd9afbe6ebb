//! `corelog consume`: prints the records of selected partitions, or those that it gets as a member
//! of a group.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use corelog_base::Offset;
use corelog_client::{
    Assignment, Client, ConsumedRecord, Consumer, ConsumerOptions, Isolation, Options, OutOfRange,
    Start, TopicPartition,
};
use tokio::time::timeout;

use super::common::{Common, EXIT_PARTIAL, EXIT_REFUSED, Failure, run, say, topics_named};
use super::json::{COPY_HELP, json_of};
use super::member::Member;
use super::output::Output;
use super::selection::{Partitions, Topics};
use super::start::{OFFSET_HELP, Place, Range, parse_range};
use super::stop::Stop;
use super::template::{TEMPLATE_HELP, Template, parse_template};

/// Read records and print them. By default, it begins at the start and runs until it is stopped.
#[derive(Args)]
#[command(after_help = format!("{OFFSET_HELP}\n\n{TEMPLATE_HELP}\n\n{COPY_HELP}"))]
pub(crate) struct Consume/*>ConsumeArgs*/ {
    #[command(flatten)]
    topics: Topics,
    /// Where to begin: start, end, N, +N after the start, -N before the end, @TIME. FROM:TO also
    /// sets where to end, as in :end, 100:200 or @-2h:@-1h; the record at TO is not read.
    #[arg(short, long, value_name = "FROM[:TO]", default_value = "start", value_parser = parse_range, allow_hyphen_values = true)]
    offset: Range,
    /// The same as --offset start, as Kafka's console consumer writes it.
    #[arg(long, hide = true, conflicts_with = "offset")]
    from_beginning: bool,
    /// Read as a member of this consumer group, and commit each record once it is printed. In a
    /// partition without a committed offset, --offset sets where to begin: start or end.
    #[arg(short, long, value_name = "GROUP", conflicts_with_all = ["partitions", "exit_at_end"])]
    group: Option<String>,
    /// Print only the records with exactly this key. All selected partitions are read, because
    /// producers differ in how they map keys to partitions.
    #[arg(short, long, value_name = "KEY", conflicts_with = "group")]
    key: Option<OsString>,
    /// Stop after this many records.
    #[arg(short, long, alias = "max-messages", value_name = "N")]
    num: Option<u64>,
    #[command(flatten)]
    partitions: Partitions,
    /// How a record is printed.
    #[arg(short, long = "output-format", value_name = "FORMAT", default_value = "%v\\n", value_parser = parse_template)]
    f: Template,
    /// Stop at the end offset that each partition has when the command starts.
    #[arg(short, long)]
    exit_at_end: bool,
    /// Leave out the records of open and aborted transactions.
    #[arg(long)]
    read_committed: bool,
    #[command(flatten)]
    common: Common,
}

/// The size of the chunks in which a group member writes its output. It commits only the records of
/// chunks that were written.
const PIECE_BYTES/*>OUTPUT_CHUNK_BYTES*/: usize = 32 << 10;
/// How long the write of a chunk may take before the member sends heartbeats during the wait.
const SLOW_AFTER/*>SLOW_OUTPUT_THRESHOLD*/: Duration = Duration::from_millis(100);
/// How long the write of the current chunk may still take after a stop signal.
const LAST_PIECE_WAIT/*>LAST_CHUNK_TIMEOUT*/: Duration = Duration::from_secs(1);

/// The outcome of writing one chunk of records to standard output.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Handed/*>ChunkOutcome*/ {
    /// The chunk was written, and the command continues.
    Over/*>Written*/,
    /// A stop signal arrived, and the chunk was still written in time.
    Last/*>WrittenAfterStop*/,
    /// A stop signal arrived, and the reader of the output did not accept the chunk in time.
    Stuck/*>Abandoned*/,
}

impl Consume {
    pub(crate) fn run(mut self) -> ExitCode {
        if self.from_beginning {
            self.offset.from = Place::Start;
        }
        run(self.consume())
    }

    /// Splits the selected partitions into those with a leader and those that are offline, so that
    /// the latter don't block the others.
    async fn partitions/*>select_partitions*/(
        &self,
        client: &Client,
    ) -> Result<(Vec<TopicPartition>, Vec<TopicPartition>), Failure> {
        let topics = topics_named(client, &self.topics.names()).await?;
        let has_leader = |candidate: &TopicPartition| {
            let partition = &topics[&candidate.topic].partitions[&candidate.partition];
            partition.leader.is_some()
        };
        let selected = self.partitions.of_topics(&topics)?;
        Ok(selected.into_iter().partition(has_leader))
    }

    /// Connects and prints records. If offline partitions were skipped, fails after reading the
    /// others.
    async fn consume(self) -> Result<(), Failure> {
        let client = self.common.client_with(Options::default()).await?;
        if self.group.is_some() {
            return self.consume_in_group(client).await;
        }
        let (partitions, offline) = self.partitions(&client).await?;
        for partition in &offline {
            say(&format!("corelog: {partition} is offline: it is not read"));
        }
        self.consume_from(&client, &partitions).await?;
        let code = match (offline.is_empty(), partitions.is_empty()) {
            (true, _) => return Ok(()),
            (false, true) => EXIT_REFUSED,
            (false, false) => EXIT_PARTIAL,
        };
        // The offline partitions were reported above.
        Err(Failure {
            code,
            ..Failure::usage("")
        })
    }

    /// Resolves `--offset` in each partition, and prints the records in that range, without a
    /// group.
    async fn consume_from/*>consume_partitions*/(
        &self,
        client: &Client,
        partitions: &[TopicPartition],
    ) -> Result<(), Failure> {
        let starts = self
            .offset
            .from
            .find(client, partitions, self.isolation())
            .await?;
        let to = match (self.offset.to, self.exit_at_end) {
            (Some(to), _) => Some(to),
            (None, true) => Some(Place::End),
            (None, false) => None,
        };
        let mut ends: Option<BTreeMap<TopicPartition, Offset>> = None;
        if let Some(to) = to {
            let resolved = to.find(client, partitions, self.isolation()).await?;
            ends = Some(
                resolved
                    .into_iter()
                    .map(|to| (to.partition, to.offset))
                    .collect(),
            );
        }
        let mut assignments = Vec::new();
        for from in starts {
            let outside = from.outside();
            let partition = from.partition;
            let offset = from.offset;
            // Skip a partition whose range is empty.
            if let Some(ends) = &mut ends
                && ends.get(&partition).is_none_or(|end| offset >= *end)
            {
                if let Some(outside) = outside {
                    say(&format!("corelog: warning: {outside}"));
                }
                ends.remove(&partition);
                continue;
            }
            let start = Start::Offset(offset);
            assignments.push(Assignment { partition, start });
        }
        if assignments.is_empty() || self.num == Some(0) {
            return Ok(());
        }
        let consumer = Consumer::assign(client, self.options(), assignments).await?;
        self.read(consumer, ends).await
    }

    fn isolation(&self) -> Isolation {
        if self.read_committed {
            Isolation::Committed
        } else {
            Isolation::Uncommitted
        }
    }

    fn options/*>consumer_options*/(&self) -> ConsumerOptions {
        ConsumerOptions {
            isolation: self.isolation(),
            ..ConsumerOptions::default()
        }
    }

    /// Joins the group, prints records until it is stopped, and then commits and leaves.
    async fn consume_in_group(&self, client: Client) -> Result<(), Failure> {
        let (default_start, out_of_range) = match (self.offset.from, self.offset.to) {
            (Place::Start, None) => (Start::Earliest, OutOfRange::Earliest),
            (Place::End, None) => (Start::Latest, OutOfRange::Latest),
            _ => return Err(Failure::usage("with --group, --offset must be start or end")),
        };
        let group = self.group.clone().unwrap_or_default();
        let topics = self.topics.names();
        let options = ConsumerOptions {
            // Retention may have deleted what the group would read next.
            out_of_range,
            ..self.options()
        };
        let mut member = Member::new(client, group, topics, options, default_start);
        // Signals are not caught yet: there is nothing to clean up before the member joins.
        member.learn().await?;
        let mut stop = Stop::listen()?;
        let read_result = self.read_as(&mut member, &mut stop).await;
        // Commit and leave on every path. Otherwise the next member waits for this one's session to
        // time out.
        let leave_result = tokio::select! {
            leave_result = member.leave() => leave_result,
            _ = stop.asked() => Err(Failure::refused(
                "stopped before leaving the group: the last records may be read again",
            )),
        };
        read_result.and(leave_result)
    }

    /// Prints the member's records until a stop signal arrives or `--num` is reached.
    async fn read_as/*>print_group_records*/(&self, member: &mut Member, stop: &mut Stop) -> Result<(), Failure> {
        let mut output = Output::start();
        let mut remaining = self.num.unwrap_or(u64::MAX);
        while remaining > 0 {
            let records = tokio::select! {
                records = member.poll() => records?,
                _ = stop.asked() => break,
            };
            let limit = usize::try_from(remaining).unwrap_or(usize::MAX);
            let mut rest = &records[..records.len().min(limit)];
            // A partition that is reassigned while the output is slow is read again, perhaps by another member.
            while rest.first().is_some_and(|next| member.has(&next.partition)) {
                let (chunk, later) = rest.split_at(self.put_piece(rest, &output));
                let outcome = hand_over(&mut output, member, stop).await?;
                if outcome == Handed::Stuck {
                    return Ok(());
                }
                // Mark records only after they are written: the reader of the output may have
                // exited.
                chunk.iter().for_each(|record| member.done(record));
                if outcome == Handed::Last {
                    return Ok(());
                }
                remaining -= chunk.len() as u64;
                rest = later;
            }
        }
        Ok(())
    }

    /// Formats the first records into one chunk, and submits it to `output`. Returns their number,
    /// which is at least one.
    fn put_piece/*>submit_chunk*/(&self, records: &[ConsumedRecord], output: &Output) -> usize {
        let mut chunk = Vec::new();
        let mut count = 0;
        for record in records {
            self.write(record, &mut chunk);
            count += 1;
            if chunk.len() >= PIECE_BYTES {
                break;
            }
        }
        output.write(chunk);
        count
    }

    /// Prints records until `--num` is reached, or each partition has reached its exclusive end
    /// offset in `ends`.
    async fn read/*>print_records*/(
        &self,
        mut consumer: Consumer,
        mut ends: Option<BTreeMap<TopicPartition, Offset>>,
    ) -> Result<(), Failure> {
        let mut remaining = self.num.unwrap_or(u64::MAX);
        let mut buffer = Vec::new();
        loop {
            let records = consumer.poll().await?;
            for record in records.iter().filter(|record| self.has_key(record)) {
                let end = ends.as_ref().and_then(|e| e.get(&*record.partition));
                if ends.is_some() && end.is_none_or(|end| record.offset >= *end) {
                    continue;
                }
                self.write(record, &mut buffer);
                remaining -= 1;
                if remaining == 0 {
                    break;
                }
            }
            let mut stdout = io::stdout().lock();
            stdout.write_all(&buffer)?;
            stdout.flush()?;
            buffer.clear();
            if let Some(ends) = &mut ends {
                // Control records and gaps move the position without a record.
                let reached = |p: &TopicPartition, end: &Offset| {
                    consumer.position(p).is_some_and(|position| position >= *end)
                };
                let finished: Vec<TopicPartition> = ends
                    .iter()
                    .filter(|(p, end)| reached(p, end))
                    .map(|(p, _)| p.clone())
                    .collect();
                for partition in finished {
                    ends.remove(&partition);
                    consumer.unassign(&partition);
                }
            }
            if remaining == 0 || ends.as_ref().is_some_and(BTreeMap::is_empty) {
                return Ok(());
            }
        }
    }

    /// Returns whether the record has the key of `--key`. True without that flag.
    fn has_key/*>matches_key_filter*/(&self, record: &ConsumedRecord) -> bool {
        let wanted = self.key.as_deref().map(OsStrExt::as_bytes);
        wanted.is_none() || wanted == record.key.as_deref()
    }

    /// Appends the record to `out`, as a line of JSON or by the output template.
    fn write/*>format_record*/(&self, record: &ConsumedRecord, out: &mut Vec<u8>) {
        if self.common.is_json() {
            out.extend_from_slice(json_of(record).to_string().as_bytes());
            out.push(b'\n');
        } else {
            self.f.write(record, out);
        }
    }
}

/// Waits until the submitted chunk is written, and keeps the member in its group meanwhile. After a
/// stop signal, waits at most [`LAST_PIECE_WAIT`].
async fn hand_over/*>wait_for_chunk*/(
    output: &mut Output,
    member: &mut Member,
    stop: &mut Stop,
) -> Result<Handed, Failure> {
    // The write usually completes at once. This first wait avoids starting and cancelling a
    // heartbeat for each chunk.
    if let Ok(written) = timeout(SLOW_AFTER, output.written()).await {
        return Ok(written.map(|()| Handed::Over)?);
    }
    tokio::select! {
        written = output.written() => return Ok(written.map(|()| Handed::Over)?),
        failed = member.stay() => match failed? {},
        _ = stop.asked() => {}
    }
    match timeout(LAST_PIECE_WAIT, output.written()).await {
        Ok(written) => Ok(written.map(|()| Handed::Last)?),
        Err(_) => Ok(Handed::Stuck),
    }
}
