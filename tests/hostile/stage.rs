//! The broker under attack, with the healthy client and the checks that all scenarios share.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use corelog_faults::{Broker, Setup, pause, remove};
use corelog_wire::kafka::{CreateTopicsResponse, ErrorCode};

use crate::healthy::{TOPIC, fetched};
use crate::request::{CREATE, FETCH, create, fetch};
use crate::{Healthy, Latency, Plan, Process, Report, Socket, get};

/// How long the healthy client is measured before the attack.
const CALM/*>BASELINE_DURATION*/: Duration = Duration::from_millis(500);
/// How long an HTTP request may take, regardless of the load on the Kafka listener.
const HTTP_WAIT/*>HTTP_TIMEOUT*/: Duration = Duration::from_secs(5);

/// The keys and values that a broker gets with `--set`.
pub(crate) type Settings/*>BrokerSettings*/ = Vec<(&'static str, String)>;

/// A running broker with its healthy client, and the report of the attack on it.
pub struct Stage/*>Testbed*/ {
    pub report: Report,
    pub setup: Setup,
    pub(crate) broker: Broker,
    healthy: Healthy,
    /// The healthy client's latencies before the attack.
    calm/*>baseline*/: Latency,
}

/// Empties the plan's directory, and returns the setup of a broker in it. The broker has one core,
/// which the healthy client must share with the attack.
pub(crate) fn setup/*>prepare_broker*/(plan: &Plan, settings: Settings) -> Result<Setup, String> {
    remove(&plan.dir)?;
    fs::create_dir_all(&plan.dir).map_err(|e| format!("create {}: {e}", plan.dir.display()))?;
    let mut all_settings: Settings = vec![
        ("log.journal_file_bytes", "16MiB".into()),
        ("log.disk_reserve_bytes", "64MiB".into()),
        ("native.listen", format!("127.0.0.1:{}", plan.port + 2)),
    ];
    all_settings.extend(crate::tls::prepare(plan)?);
    all_settings.extend(settings);
    Ok(Setup {
        binary: plan.binary.clone(),
        data: plan.dir.join("data"),
        host: "127.0.0.1".into(),
        port: plan.port,
        join: None,
        namespace: None,
        cores: 1,
        settings: all_settings,
        environment: Vec::new(),
        log: plan.dir.join("log"),
    })
}

/// Creates a topic with a single replica on the local broker at `port`.
pub(crate) async fn create_topic(
    port: u16,
    name: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> Result<(), String> {
    let failed = |e: std::io::Error| format!("create {name}: {e}");
    let mut socket = Socket::connect(port).await.map_err(failed)?;
    let request = create(name, partitions, configs);
    let body = socket.ask(CREATE, &request).await.map_err(failed)?;
    let response = CreateTopicsResponse::decode(CREATE, &body);
    let response = response.map_err(|e| format!("create {name}: {e}"))?;
    match response.topics.first().map(|topic| topic.error_code) {
        Some(ErrorCode::NONE) => Ok(()),
        other => Err(format!("create {name}: {other:?}")),
    }
}

impl Stage {
    /// Starts the broker and the healthy client.
    ///
    /// # Errors
    /// If the broker does not start or does not work before it is attacked.
    pub(crate) async fn open/*>start*/(plan: &Plan, name: &str, settings: Settings) -> Result<Self, String> {
        Self::open_with(setup(plan, settings)?, name).await
    }

    /// Starts a broker from `setup` and the healthy client, and measures the baseline latency.
    pub(crate) async fn open_with/*>start_with*/(setup: Setup, name: &str) -> Result<Self, String> {
        let (broker, _) = setup.serve().await?;
        create_topic(setup.port, TOPIC, 1, &[]).await?;
        let healthy = Healthy::start(setup.port);
        pause(CALM).await;
        let baseline = healthy.take();
        if let Some(error) = &baseline.error {
            return Err(format!("before the attack: {error}"));
        }
        let testbed = Self {
            report: Report::new(name),
            setup,
            broker,
            healthy,
            calm: baseline,
        };
        testbed.process().forget_peak()?;
        Ok(testbed)
    }

    pub fn port/*>kafka_port*/(&self) -> u16 {
        self.setup.port
    }

    pub fn http_port(&self) -> u16 {
        self.setup.port + 1
    }

    pub fn native_port(&self) -> u16 {
        self.setup.port + 2
    }

    /// Returns a monitor for the resource usage of the broker's process.
    pub fn process(&self) -> Process {
        Process(self.broker.id())
    }

    /// Requests `/live`, `/ready` and `/metrics`. Returns the metrics, and the longest latency.
    ///
    /// # Errors
    /// If a response is late, or its status is not 200.
    pub async fn ask_http/*>probe_http*/(&self) -> Result<(String, Duration), String> {
        let mut slowest = Duration::ZERO;
        let mut text = String::new();
        for path in ["/live", "/ready", "/metrics"] {
            let started = Instant::now();
            let (status, body) = get(self.http_port(), path, HTTP_WAIT).await?;
            if status != 200 {
                return Err(format!("HTTP {path} returned {status}: {body}"));
            }
            slowest = slowest.max(started.elapsed());
            text = body;
        }
        Ok((text, slowest))
    }

    /// Returns the sum of the metric `corelog_{name}` over all cores.
    ///
    /// # Errors
    /// If the HTTP listener does not respond.
    pub async fn metric(&self, name: &str) -> Result<u64, String> {
        let (text, _) = self.ask_http().await?;
        let prefix = format!("corelog_{name}{{");
        let lines = text.lines().filter(|line| line.starts_with(&prefix));
        let values = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
        Ok(values.sum())
    }

    /// Polls a metric until `is_reached` accepts it, and returns its value. The broker refreshes
    /// its metrics once per second.
    ///
    /// # Errors
    /// If that does not happen within `wait`.
    pub(crate) async fn until_metric(
        &self,
        name: &str,
        is_reached: impl Fn(u64) -> bool,
        wait: Duration,
    ) -> Result<u64, String> {
        let deadline = Instant::now() + wait;
        loop {
            let value = self.metric(name).await?;
            if is_reached(value) {
                return Ok(value);
            }
            if Instant::now() > deadline {
                return Err(format!("{name} is still {value} after {wait:?}"));
            }
            pause(Duration::from_millis(100)).await;
        }
    }

    /// Checks that no request of the healthy client since the last call has failed or exceeded
    /// `latency_max`, and returns the measurements. If other programs take most of the CPU time,
    /// the limit grows in proportion.
    pub(crate) fn judge/*>check_latency*/(&mut self, latency_max: Duration) -> Latency {
        let (ran, waited) = self.process().turns().unwrap_or_default();
        let latency_max = if waited > ran {
            latency_max.mul_f64(1.0 + waited.as_secs_f64() / ran.as_secs_f64().max(0.001))
        } else {
            latency_max
        };
        let stats = self.healthy.take();
        let report = &mut self.report;
        let baseline = self.calm.produce.per_mille(990);
        report.figure("produce p99 before", format_args!("{baseline:.1?}"));
        let kinds = [
            ("produce", &stats.produce),
            ("fetch", &stats.fetch),
            ("metadata", &stats.metadata),
        ];
        for (name, samples) in kinds {
            let p99 = samples.per_mille(990);
            let max = samples.per_mille(1000);
            let summary = format!("p99 {p99:.1?} max {max:.1?} of {}", samples.count());
            report.figure(name, summary);
            report.require(max <= latency_max, format_args!("{name} took {max:?}"));
            // A short attack may end before the first metadata request.
            let has_samples = samples.count() > 0 || name == "metadata";
            report.require(has_samples, format_args!("no {name} request completed"));
        }
        let failed = stats.failed;
        let error = stats.error.clone().unwrap_or_default();
        report.require(
            failed == 0,
            format_args!("{failed} requests failed: {error}"),
        );
        stats
    }

    /// Checks that the broker's peak resident size since the last reset is at most `bytes_max`.
    /// Adds the peak and the number of file descriptors to the report.
    ///
    /// # Errors
    /// If the process is gone.
    pub(crate) fn judge_memory/*>check_memory*/(&mut self, bytes_max: u64) -> Result<(), String> {
        let memory = self.process().memory()?;
        let descriptors = self.process().descriptors()?;
        self.report.bytes("peak RSS", memory.peak);
        self.report.figure("descriptors", descriptors);
        let peak_mib = memory.peak >> 20;
        self.report.require(
            memory.peak <= bytes_max,
            format_args!("RSS reached {peak_mib} MiB"),
        );
        Ok(())
    }

    /// Stops the healthy client, and kills the broker.
    ///
    /// # Errors
    /// If a check has failed so far.
    pub(crate) async fn kill(self) -> Result<(), String> {
        self.healthy.stop().await?;
        self.broker.kill();
        if self.report.is_clean() {
            Ok(())
        } else {
            Err(self.report.to_string())
        }
    }

    /// Stops the healthy client and the broker, runs the final checks, and returns the report.
    ///
    /// # Errors
    /// If the broker cannot be reached or drained, or its log cannot be read.
    pub async fn close/*>finish*/(self) -> Result<Report, String> {
        let report_so_far = self.report.to_string();
        let result = self.look_and_drain().await;
        // The report so far explains more than the mere fact that the broker is gone.
        result.map_err(|error| format!("{error}\n{report_so_far}"))
    }

    /// Checks that the broker still runs and that its high watermark covers all acknowledged
    /// records. Then drains the broker, and checks that its log has no errors.
    async fn look_and_drain/*>check_and_drain*/(mut self) -> Result<Report, String> {
        let acknowledged = self.healthy.stop().await?;
        let running = self.broker.is_running();
        self.report.require(running, "the broker has exited");
        let failed = |e: std::io::Error| format!("after the attack: {e}");
        let mut socket = Socket::connect(self.setup.port).await.map_err(failed)?;
        let request = fetch(TOPIC, 0, 0, 4096);
        let body = socket.ask(FETCH, &request).await.map_err(failed)?;
        let (code, _, high_watermark) = fetched(&body).map_err(failed)?;
        let stored = u64::try_from(high_watermark).unwrap_or(0);
        self.report.require(
            code == ErrorCode::NONE && stored >= acknowledged,
            format_args!("{acknowledged} records were acknowledged, {stored} are stored: {code:?}"),
        );
        drop(socket);
        self.broker.drain().await?;
        let alarms = alarms(&self.setup.log)?;
        self.report.require(
            alarms.is_empty(),
            format_args!("the broker's log has {alarms:?}"),
        );
        Ok(self.report)
    }
}

/// Returns the first three lines of the log that report an error or a panic.
fn alarms/*>error_lines*/(log: &PathBuf) -> Result<Vec<String>, String> {
    let text = fs::read_to_string(log).map_err(|e| format!("{}: {e}", log.display()))?;
    let alarms = text
        .lines()
        .filter(|line| line.contains("ERROR") || line.contains("panicked"));
    Ok(alarms.take(3).map(str::to_owned).collect())
}
