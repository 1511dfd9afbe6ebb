//! `corelog consume`.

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
use super::start::{PLACE_HELP, Place, Range, parse_range};
use super::stop::Stop;
use super::template::{HELP, Template, parse_template};

/// Read records, from the start unless told otherwise, until it is stopped.
#[derive(Args)]
#[command(after_help = format!("{PLACE_HELP}\n\n{HELP}\n\n{COPY_HELP}"))]
pub(crate) struct Consume {
    #[command(flatten)]
    topics: Topics,
    /// Where to begin: start, end, N, +N after the start, -N before the end, @TIME. FROM:TO also
    /// says where to end, as in :end, 100:200 or @-2h:@-1h; the record at TO is not read.
    #[arg(short, long, value_name = "FROM[:TO]", default_value = "start", value_parser = parse_range, allow_hyphen_values = true)]
    offset: Range,
    /// The same as --offset start, as Kafka's console consumer writes it.
    #[arg(long, hide = true, conflicts_with = "offset")]
    from_beginning: bool,
    /// Read as a member of this consumer group, and commit each record once it is printed. In a partition
    /// without a committed offset, --offset says where to begin: start or end.
    #[arg(short, long, value_name = "GROUP", conflicts_with_all = ["partitions", "exit_at_end"])]
    group: Option<String>,
    /// Print only the records with exactly this key. All chosen partitions are read, because producers differ in where
    /// they put a key.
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
    /// Stop at the end that each partition has when the command starts.
    #[arg(short, long)]
    exit_at_end: bool,
    /// Leave out the records of open and aborted transactions.
    #[arg(long)]
    read_committed: bool,
    #[command(flatten)]
    common: Common,
}

/// What a member of a group writes at a time: it commits as far as whoever reads the output has come.
const PIECE_BYTES: usize = 32 << 10;
/// An output that takes longer for a piece is slow.
const SLOW_AFTER: Duration = Duration::from_millis(100);
/// How long the output may still take once the command was asked to stop.
const LAST_PIECE_WAIT: Duration = Duration::from_secs(1);

/// What became of a piece of the output.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Handed {
    Over,
    /// It is written, and the command was asked to stop.
    Last,
    /// The command was asked to stop, and nobody takes the piece.
    Stuck,
}

impl Consume {
    pub(crate) fn run(mut self) -> ExitCode {
        if self.from_beginning {
            self.offset.from = Place::Start;
        }
        run(self.consume())
    }

    /// The partitions to read, and those that are offline: they hold up no other.
    async fn partitions(
        &self,
        client: &Client,
    ) -> Result<(Vec<TopicPartition>, Vec<TopicPartition>), Failure> {
        let topics = topics_named(client, &self.topics.names()).await?;
        let is_led = |one: &TopicPartition| {
            let partition = &topics[&one.topic].partitions[&one.partition];
            partition.leader.is_some()
        };
        let chosen = self.partitions.of_topics(&topics)?;
        Ok(chosen.into_iter().partition(is_led))
    }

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
        // It was told before.
        Err(Failure {
            code,
            ..Failure::usage("")
        })
    }

    async fn consume_from(
        &self,
        client: &Client,
        partitions: &[TopicPartition],
    ) -> Result<(), Failure> {
        let from = self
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
            let found = to.find(client, partitions, self.isolation()).await?;
            ends = Some(
                found
                    .into_iter()
                    .map(|to| (to.partition, to.offset))
                    .collect(),
            );
        }
        let mut assignments = Vec::new();
        for from in from {
            let outside = from.outside();
            let partition = from.partition;
            let offset = from.offset;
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

    fn options(&self) -> ConsumerOptions {
        ConsumerOptions {
            isolation: self.isolation(),
            ..ConsumerOptions::default()
        }
    }

    async fn consume_in_group(&self, client: Client) -> Result<(), Failure> {
        let (first, out_of_range) = match (self.offset.from, self.offset.to) {
            (Place::Start, None) => (Start::Earliest, OutOfRange::Earliest),
            (Place::End, None) => (Start::Latest, OutOfRange::Latest),
            _ => return Err(Failure::usage("a group begins at --offset start or end")),
        };
        let group = self.group.clone().unwrap_or_default();
        let topics = self.topics.names();
        let options = ConsumerOptions {
            // Retention may have deleted what the group would read next.
            out_of_range,
            ..self.options()
        };
        let mut member = Member::new(client, group, topics, options, first);
        // Until it joins, a signal just ends it.
        member.learn().await?;
        let mut stop = Stop::listen()?;
        let ended = self.read_as(&mut member, &mut stop).await;
        // Every way out commits and leaves: else the next member waits for this one's session.
        let left = tokio::select! {
            left = member.leave() => left,
            _ = stop.asked() => Err(Failure::refused(
                "stopped before the group was left: what was read last may be read again",
            )),
        };
        ended.and(left)
    }

    /// Until it was asked to stop, or has as many records as it is to read.
    async fn read_as(&self, member: &mut Member, stop: &mut Stop) -> Result<(), Failure> {
        let mut output = Output::start();
        let mut left = self.num.unwrap_or(u64::MAX);
        while left > 0 {
            let records = tokio::select! {
                records = member.poll() => records?,
                _ = stop.asked() => break,
            };
            let wanted = usize::try_from(left).unwrap_or(usize::MAX);
            let mut rest = &records[..records.len().min(wanted)];
            // A partition that is reassigned while the output is slow is read again, perhaps by another member.
            while rest.first().is_some_and(|next| member.has(&next.partition)) {
                let (piece, later) = rest.split_at(self.put_piece(rest, &output));
                let handed = hand_over(&mut output, member, stop).await?;
                if handed == Handed::Stuck {
                    return Ok(());
                }
                // Not before they are written: whoever reads the output may have gone.
                piece.iter().for_each(|record| member.done(record));
                if handed == Handed::Last {
                    return Ok(());
                }
                left -= piece.len() as u64;
                rest = later;
            }
        }
        Ok(())
    }

    /// Hands some of these records to the output; at least one. How many.
    fn put_piece(&self, records: &[ConsumedRecord], output: &Output) -> usize {
        let mut piece = Vec::new();
        let mut count = 0;
        for record in records {
            self.write(record, &mut piece);
            count += 1;
            if piece.len() >= PIECE_BYTES {
                break;
            }
        }
        output.write(piece);
        count
    }

    async fn read(
        &self,
        mut consumer: Consumer,
        mut ends: Option<BTreeMap<TopicPartition, Offset>>,
    ) -> Result<(), Failure> {
        let mut left = self.num.unwrap_or(u64::MAX);
        let mut out = Vec::new();
        loop {
            let records = consumer.poll().await?;
            for record in records.iter().filter(|record| self.has_key(record)) {
                let end = ends.as_ref().and_then(|e| e.get(&*record.partition));
                if ends.is_some() && end.is_none_or(|end| record.offset >= *end) {
                    continue;
                }
                self.write(record, &mut out);
                left -= 1;
                if left == 0 {
                    break;
                }
            }
            let mut stdout = io::stdout().lock();
            stdout.write_all(&out)?;
            stdout.flush()?;
            out.clear();
            if let Some(ends) = &mut ends {
                // Control records and gaps move the position without a record.
                let reached = |p: &TopicPartition, end: &Offset| {
                    consumer.position(p).is_some_and(|at| at >= *end)
                };
                let done: Vec<TopicPartition> = ends
                    .iter()
                    .filter(|(p, end)| reached(p, end))
                    .map(|(p, _)| p.clone())
                    .collect();
                for partition in done {
                    ends.remove(&partition);
                    consumer.unassign(&partition);
                }
            }
            if left == 0 || ends.as_ref().is_some_and(BTreeMap::is_empty) {
                return Ok(());
            }
        }
    }

    fn has_key(&self, record: &ConsumedRecord) -> bool {
        let wanted = self.key.as_deref().map(OsStrExt::as_bytes);
        wanted.is_none() || wanted == record.key.as_deref()
    }

    fn write(&self, record: &ConsumedRecord, out: &mut Vec<u8>) {
        if self.common.is_json() {
            out.extend_from_slice(json_of(record).to_string().as_bytes());
            out.push(b'\n');
        } else {
            self.f.write(record, out);
        }
    }
}

/// Until a piece is with whoever reads the output, however slowly. The member stays in its group.
async fn hand_over(
    output: &mut Output,
    member: &mut Member,
    stop: &mut Stop,
) -> Result<Handed, Failure> {
    // Usually that takes no time: no heartbeat is begun, and broken off, for each piece.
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
