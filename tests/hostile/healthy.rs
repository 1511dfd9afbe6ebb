//! A well-behaved client that measures its latency during an attack.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use corelog_faults::pause;
use corelog_record::Codec;
use corelog_wire::kafka::{
    ErrorCode, FetchResponse, MetadataRequest, MetadataResponse, ProduceResponse,
};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::Socket;
use crate::request::{FETCH, PRODUCE, batch, fetch, produce};

/// The topic of the healthy client.
pub(crate) const TOPIC/*>HEALTHY_TOPIC*/: &str = "healthy";
const METADATA/*>METADATA_VERSION*/: i16 = 9;
/// The pause after each round of requests.
const BETWEEN/*>ROUND_PAUSE*/: Duration = Duration::from_millis(2);
const METADATA_EVERY/*>RECORDS_PER_METADATA_REQUEST*/: u64 = 4;

/// The measured latencies of one kind of request.
#[derive(Clone, Default, Debug)]
pub struct Waits/*>LatencySamples*/(Vec<Duration>);

/// The latencies and failures of the healthy client's requests.
#[derive(Clone, Default, Debug)]
pub struct Latency/*>ClientStats*/ {
    pub produce: Waits,
    pub fetch: Waits,
    pub metadata: Waits,
    pub failed/*>failed_requests*/: u64,
    pub error/*>first_error*/: Option<String>,
}

impl Waits {
    /// Records the time that has passed since `started`.
    fn add/*>record_since*/(&mut self, started: Instant) {
        self.0.push(started.elapsed());
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns a quantile, such as the p99 for 990. Returns zero if there are no samples.
    pub fn per_mille(&self, per_mille: usize) -> Duration {
        let mut sorted = self.0.clone();
        sorted.sort_unstable();
        let index = (sorted.len() * per_mille).div_ceil(1000).saturating_sub(1);
        sorted.get(index).copied().unwrap_or_default()
    }
}

/// A background client that produces to and fetches from its own topic, `healthy`.
pub struct Healthy/*>HealthyClient*/ {
    seen/*>stats*/: Arc<Mutex<Latency>>,
    stop: watch::Sender<bool>,
    /// The client's task, which returns the number of acknowledged records.
    task: JoinHandle<u64>,
}

impl Healthy {
    /// Starts the client against the local Kafka port. The kernel decides which core of the broker
    /// gets the connection.
    pub fn start(port: u16) -> Self {
        let stats = Arc::new(Mutex::new(Latency::default()));
        let (stop, stopped) = watch::channel(false);
        let worker = Worker {
            port,
            seen: Arc::clone(&stats),
            acknowledged: 0,
        };
        Self {
            seen: stats,
            stop,
            task: tokio::spawn(worker.run(stopped)),
        }
    }

    /// Returns the measurements since the last call, and resets them.
    pub fn take/*>take_stats*/(&self) -> Latency {
        std::mem::take(&mut self.seen.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Stops the client, and returns the number of acknowledged records.
    ///
    /// # Errors
    /// If the client's task has panicked.
    pub async fn stop(self) -> Result<u64, String> {
        let _ = self.stop.send(true);
        self.task.await.map_err(|e| format!("healthy client: {e}"))
    }
}

/// The state of the healthy client's task.
struct Worker/*>HealthyWorker*/ {
    port: u16,
    seen/*>stats*/: Arc<Mutex<Latency>>,
    acknowledged/*>acknowledged_records*/: u64,
}

impl Worker {
    /// Sends requests until `stopped` holds true, and reconnects after each error. Returns the
    /// number of acknowledged records.
    async fn run(mut self, stopped: watch::Receiver<bool>) -> u64 {
        while !*stopped.borrow() {
            if let Err(error) = self.work(&stopped).await {
                self.note(|stats| {
                    stats.failed += 1;
                    stats.error.get_or_insert(error.to_string());
                });
                pause(BETWEEN * 10).await;
            }
        }
        self.acknowledged
    }

    fn note/*>update_stats*/(&self, update: impl FnOnce(&mut Latency)) {
        update(&mut self.seen.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Produces, fetches and requests metadata over one connection, until an error or the stop.
    async fn work/*>run_connection*/(&mut self, stopped: &watch::Receiver<bool>) -> io::Result<()> {
        let mut socket = Socket::connect(self.port).await?;
        while !*stopped.borrow() {
            let started = Instant::now();
            let offset = self.produce(&mut socket).await?;
            self.note(|stats| stats.produce.add(started));
            self.acknowledged += 1;
            let started = Instant::now();
            read_back(&mut socket, offset).await?;
            self.note(|stats| stats.fetch.add(started));
            if self.acknowledged.is_multiple_of(METADATA_EVERY) {
                let started = Instant::now();
                metadata(&mut socket).await?;
                self.note(|stats| stats.metadata.add(started));
            }
            pause(BETWEEN).await;
        }
        Ok(())
    }

    /// Produces one record, and returns its offset.
    async fn produce(&self, socket: &mut Socket) -> io::Result<i64> {
        let request = produce(TOPIC, 0, batch(Codec::None, &value(self.acknowledged)));
        let body = socket.ask(PRODUCE, &request).await?;
        let (code, offset) = produced(&body)?;
        match code {
            ErrorCode::NONE => Ok(offset),
            code => Err(io::Error::other(format!("produce: {code:?}"))),
        }
    }
}

/// Returns 256 bytes of filler, followed by `number`.
fn value/*>record_value*/(number: u64) -> Bytes {
    let mut value = vec![7; 256];
    value.extend_from_slice(&number.to_be_bytes());
    value.into()
}

/// Returns the error code and the base offset of the only partition in a produce response.
pub(crate) fn produced/*>decode_produce_response*/(body: &Bytes) -> io::Result<(ErrorCode, i64)> {
    let response = ProduceResponse::decode(PRODUCE, body).map_err(io::Error::other)?;
    let topic = response.responses.first();
    let partition = topic.and_then(|topic| topic.partition_responses.first());
    let partition = partition.ok_or_else(|| io::Error::other("the response has no partition"))?;
    Ok((partition.error_code, partition.base_offset))
}

/// Fetches at `offset`, and fails unless the response has records.
async fn read_back(socket: &mut Socket, offset: i64) -> io::Result<()> {
    let request = fetch(TOPIC, 0, offset, 4096);
    let body = socket.ask(FETCH, &request).await?;
    let (code, bytes, _) = fetched(&body)?;
    if code != ErrorCode::NONE || bytes == 0 {
        return Err(io::Error::other(format!(
            "fetch at {offset}: {code:?}, {bytes} bytes"
        )));
    }
    Ok(())
}

/// Returns the error code, the size of the records and the high watermark of the only partition in
/// a fetch response.
pub(crate) fn fetched/*>decode_fetch_response*/(body: &Bytes) -> io::Result<(ErrorCode, usize, i64)> {
    let response = FetchResponse::decode(FETCH, body).map_err(io::Error::other)?;
    let topic = response.responses.first();
    let partition = topic.and_then(|topic| topic.partitions.first());
    let partition = partition.ok_or_else(|| io::Error::other("the response has no partition"))?;
    let bytes = partition.records.bytes().unwrap_or_default().len();
    Ok((partition.error_code, bytes, partition.high_watermark))
}

/// Requests metadata, and fails unless the response lists a broker.
async fn metadata/*>request_metadata*/(socket: &mut Socket) -> io::Result<()> {
    // An empty list of topics requests only the brokers.
    let request = MetadataRequest {
        topics: Some(Vec::new().into()),
        ..Default::default()
    };
    let body = socket.ask(METADATA, &request).await?;
    let response = MetadataResponse::decode(METADATA, &body).map_err(io::Error::other)?;
    match response.brokers.len() {
        0 => Err(io::Error::other("the metadata lists no broker")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_times_that_were_seen() {
        let waits = Waits((1..=200).map(Duration::from_millis).collect());
        assert_eq!(waits.per_mille(500), Duration::from_millis(100));
        assert_eq!(waits.per_mille(990), Duration::from_millis(198));
        assert_eq!(waits.per_mille(1000), Duration::from_millis(200));
        assert_eq!(Waits::default().per_mille(990), Duration::ZERO);
    }
}
