//! `corelog config check`: finds the errors and warnings of a start that can be predicted on this
//! machine, with the functions that the start uses.
//!
//! It writes nothing, binds no port and contacts no other node, so it can run beside a broker. It
//! sees the limits of its own process, which may differ from those of a service.

use std::path::Path;

use corelog_config::NodeSettings;
use corelog_data_dir::identity::{
    StoredState, has_placement_file, read_identity, read_member, read_stored_state,
};
use corelog_data_dir::kafka_dir::check_not_kafka_dir;
use corelog_data_dir::member::LocalMember;
use corelog_data_dir::permissions::permissions_warning;
use corelog_data_dir::removal;
use corelog_enrolment::find_authority_source;
use corelog_host::checks::{
    assign_cpus, block_size_warning, check_ports, descriptors_warning, raise_descriptors,
};
use corelog_host::default_budgets::{describe_lowered_defaults, limits_requests};
use corelog_host::latency::CpuLatencyGuard;
use corelog_host::memory::{FittedLimits, ProcessLimits};
use corelog_host::memory_files::{memory_limit_bytes, preferred_memory_bytes};
use corelog_host::peer_address::{JoinListMatch, find_in_join_list};
use corelog_host::runtime::select_runtime;
use corelog_host::volume::check_volume;
use corelog_membership::bootstrap::peer_count;
use corelog_node_error::Error;
use corelog_rt::Runtime;
use tokio::task::LocalSet;

use crate::certificates::CertificateWatcher;
use crate::disk_space::find_lack_of_space;
use crate::logins::LoginConfig;

/// Checks whether `serve` would pass its startup checks with these settings. Returns the lines that
/// it would log about this machine. A warning begins with `warning:`.
///
/// # Errors
/// One message per failed check.
pub async fn check_start(settings: &NodeSettings) -> Result<Vec<String>, Vec<String>> {
    collect_report(async |report, rt| {
        let cores = report.check_configuration(rt, settings).await;
        report.check_host(rt, settings, cores).await;
    })
    .await
}

/// Runs only the checks of [`check_start`] that concern the settings and the files that they name.
/// The outcome doesn't depend on this machine's memory, limits or disk space.
///
/// # Errors
/// One message per failed check.
pub async fn check_configuration(settings: &NodeSettings) -> Result<(), Vec<String>> {
    let lines = collect_report(async |report, rt| {
        report.check_configuration(rt, settings).await;
    });
    lines.await.map(drop)
}

/// Runs `checks`, and returns their errors if there are any, or else their notices.
async fn collect_report(
    checks: impl AsyncFnOnce(&mut StartReport, &Runtime),
) -> Result<Vec<String>, Vec<String>> {
    let mut report = StartReport::default();
    LocalSet::new().run_until(async { checks(&mut report, &Runtime::housekeeping()).await }).await;

    if report.errors.is_empty() { Ok(report.notices) } else { Err(report.errors) }
}

/// The results of the checks so far.
#[derive(Default)]
struct StartReport {
    errors: Vec<String>,
    /// The warnings and notes, as they are printed.
    notices: Vec<String>,
}

impl StartReport {
    /// Checks the data directory's owner, the logins, certificates, cores and ports, even after one
    /// check has failed. Returns the number of cores.
    async fn check_configuration(&mut self, rt: &Runtime, settings: &NodeSettings) -> u16 {
        let data = &settings.data_dir;
        let mut member = None;
        if self.record(check_data_path(data)).is_some() {
            self.record(check_not_kafka_dir(data));
            self.record(read_identity(rt, data, settings.node_id).await);
            member = self.record(read_member(rt, data).await).flatten();
        }

        self.record(LoginConfig::check(settings).await);
        if let Some(certificates) = self.record(CertificateWatcher::load(&mut settings.clone())) {
            self.warn(certificates.configuration_warnings(settings));
        }
        if let Some(dir) = settings.security_dir() {
            self.record(find_authority_source(settings, &dir));
        }

        let allowed = corelog_rt::allowed_cpus();
        let cpus = assign_cpus(&settings.cores, &allowed, corelog_rt::effective_cpu_count());
        let cores = self.record(cpus).map_or(1, |cpus| cpus.len());
        let cores = u16::try_from(cores).unwrap_or(u16::MAX);
        self.record(check_addresses(rt, settings.clone(), member.as_ref(), cores).await);
        cores
    }

    /// Checks the state of the data directory, and this machine's runtime, limits and disk.
    async fn check_host(&mut self, rt: &Runtime, settings: &NodeSettings, cores: u16) {
        let member = self.check_data_dir(rt, settings).await;

        // The rings of a running broker count against the same limit, so only one more is tried.
        if let Some((_, warning)) = self.record(select_runtime(settings, 1)) {
            self.warn(warning);
        }
        self.record(CpuLatencyGuard::check(settings.latency));
        self.check_limits(settings, cores, peer_count(settings, member.as_ref()));
        self.check_disk(rt, settings, cores).await;
    }

    /// Checks that a node may start from the data directory. Returns the membership that it stores.
    async fn check_data_dir(
        &mut self,
        rt: &Runtime,
        settings: &NodeSettings,
    ) -> Option<LocalMember> {
        let data = &settings.data_dir;
        if !data.is_dir() {
            return None;
        }

        let StoredState { identity, member } =
            self.record(read_stored_state(rt, data, settings.node_id).await)?;
        if let Some((_, identity)) = identity {
            // A start makes a new directory private itself.
            self.warn(permissions_warning(data));
            if removal::has_marker(rt, data, identity).await {
                self.errors.push(removal::exit_message(identity));
            }
        }
        member
    }

    /// Checks the limits on file descriptors and memory. Like a start, it assumes that each other
    /// node has as many cores as this one.
    fn check_limits(&mut self, settings: &NodeSettings, cores: u16, peer_count: usize) {
        // A limit that is refused here must not be reported again below.
        let descriptors = self.record(raise_descriptors()).unwrap_or(u64::MAX);
        self.warn(descriptors_warning(descriptors, cores));

        let limits = ProcessLimits {
            memory_bytes: memory_limit_bytes(Path::new("/")),
            preferred_memory_bytes: preferred_memory_bytes(Path::new("/")),
            descriptors,
        };
        let fitted = limits.fit(&mut settings.clone(), cores, &vec![cores; peer_count]);
        let Some(FittedLimits { lowered, warning, .. }) = self.record(fitted) else {
            return;
        };
        self.warn(warning);

        let message = describe_lowered_defaults(&lowered);
        if limits_requests(&lowered) {
            self.warn(message);
        } else {
            self.notices.extend(message);
        }
    }

    /// Checks the disk that has the data directory, or would get it.
    async fn check_disk(&mut self, rt: &Runtime, settings: &NodeSettings, cores: u16) {
        let mut ancestors = settings.data_dir.ancestors();
        // The last ancestor of a relative path is empty, and stands for the working directory.
        let dir = ancestors.find(|path| path.is_dir()).unwrap_or(Path::new("."));
        self.warn(block_size_warning(dir));
        if let Some(warnings) = self.record(check_volume(settings)) {
            self.warn(warnings);
        }

        if !has_placement_file(rt, &settings.data_dir).await {
            let lack = self.record(find_lack_of_space(rt, settings, dir, cores).await);
            self.warn(lack.flatten().map(|lack| format!("the start waits for space: {lack}")));
        }
    }

    /// Returns the value of a check that has passed, and keeps the error of one that has failed.
    fn record<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        // Two checks that read the same file fail with the same message.
        if let Err(error) = &result
            && !self.errors.contains(&error.to_string())
        {
            self.errors.push(error.to_string());
        }
        result.ok()
    }

    fn warn(&mut self, warnings: impl IntoIterator<Item = String>) {
        let lines = warnings.into_iter().map(|text| format!("warning: {text}"));
        self.notices.extend(lines);
    }
}

/// Fails if the data directory or one of its ancestors is a file. Startup creates missing
/// directories.
fn check_data_path(data: &Path) -> Result<(), Error> {
    match data.ancestors().find(|path| path.exists()) {
        Some(path) if !path.is_dir() => Err(Error::new(format!(
            "data is {}, and {} is not a directory",
            data.display(),
            path.display()
        ))),
        _ => Ok(()),
    }
}

/// Determines this node's peer address, and checks the ports of all listeners.
async fn check_addresses(
    rt: &Runtime,
    mut settings: NodeSettings,
    member: Option<&LocalMember>,
    cores: u16,
) -> Result<(), Error> {
    let join = settings.join.clone();
    let mut peers_listen = settings.peers_listen;
    // A member has stored its own name, and doesn't search for it in `join`.
    if !join.is_empty()
        && member.is_none_or(|member| member.voters.is_empty())
        && let JoinListMatch::Listed(peer_address) =
            find_in_join_list(rt, &mut settings, &join).await?
    {
        peers_listen = Some(peer_address.listen);
    }

    check_ports(&settings, peers_listen, cores)
}
