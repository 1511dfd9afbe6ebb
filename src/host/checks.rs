//! Startup checks of the host: file descriptors, the data directory, CPUs, ports and free space.
//! Each error explains how to fix the problem.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_config::{CoreChoice, NodeSettings};
use corelog_data_dir::permissions::{create_private_dir, permissions_warning};
use corelog_node_error::{Context, Error};
use corelog_rt::{PortReservation, Runtime, probe_direct_io, raise_descriptor_limit};

use crate::peer_address::PeerAddress;

/// The number of file descriptors that a small broker needs. The node doesn't start with fewer.
const DESCRIPTORS_MIN: u64 = 1_024;
/// The file descriptor limit that the node requests. The host may grant less.
const DESCRIPTORS_WANTED: u64 = 1 << 20;
/// The file descriptor limit per core that is safe. A core keeps up to 12 open for its runtime,
/// listeners and journal, and those must fit into the eighth that sockets and segments leave.
const DESCRIPTORS_PER_CORE_SAFE: u64 = 12 * 8;
/// The lower bound for a core's limit on open segment files.
const OPEN_SEGMENT_FILES_MIN: u64 = 16;
/// The upper bound for a core's limit on open segment files.
const OPEN_SEGMENT_FILES_MAX: u64 = 16 << 10;
/// The time that startup waits for a port that is in use.
const PORT_WAIT_MAX: Duration = Duration::from_secs(3);
const PEERS_LISTEN_KEY: &str = "peers.listen";
const PORT_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Raises the file descriptor limit, creates the data directory, and checks its disk. Returns the
/// new descriptor limit.
///
/// # Errors
/// The first requirement that the host doesn't meet, and how to fix it.
pub fn check_host(settings: &NodeSettings) -> Result<u64, Error> {
    let descriptors = raise_descriptors()?;

    let dir = &settings.data_dir;
    create_private_dir(dir).with_context(|| format!("create the directory {}", dir.display()))?;
    if let Some(warning) = permissions_warning(dir) {
        tracing::warn!("{warning}");
    }

    probe_direct_io(dir).map_err(Error::new)?;
    if let Some(warning) = block_size_warning(dir) {
        tracing::warn!("{warning}");
    }

    Ok(descriptors)
}

/// Raises this process's file descriptor limit, and returns the new one.
///
/// # Errors
/// If the host grants too few for a small broker.
pub fn raise_descriptors() -> Result<u64, Error> {
    let descriptors = raise_descriptor_limit(DESCRIPTORS_WANTED);
    let descriptors = descriptors.context("raise the descriptor limit")?;
    if descriptors < DESCRIPTORS_MIN {
        return Err(Error::new(format!(
            "this process may open {descriptors} files and sockets, and needs {DESCRIPTORS_MIN}: \
             raise it with ulimit -n, or LimitNOFILE in the unit file. `corelog tune` checks this \
             host's other limits too"
        )));
    }
    Ok(descriptors)
}

/// Returns a warning if the disk of the existing directory `dir` may tear flushed records.
pub fn block_size_warning(dir: &Path) -> Option<String> {
    let bytes = corelog_rt::oversized_physical_block(dir)?;
    Some(format!(
        "{}: the disk has physical blocks of {} KiB, and corelog writes smaller ones. If the disk can tear a \
         block when power fails, acknowledged records are lost with it: use a disk with power-loss protection, \
         or a replication factor of 3",
        dir.display(),
        bytes >> 10
    ))
}

/// Returns a warning if this many cores may run out of file descriptors. It is no error, because a
/// node with few clients and partitions needs far fewer.
pub fn descriptors_warning(descriptors: u64, cores: u16) -> Option<String> {
    let safe = u64::from(cores) * DESCRIPTORS_PER_CORE_SAFE;
    if descriptors >= safe {
        return None;
    }

    Some(format!(
        "this process may open {descriptors} files and sockets, and {cores} cores can run out of \
         them: raise the limit to at least {safe} with ulimit -n, or LimitNOFILE in the unit file, \
         or take fewer --cores"
    ))
}

/// Returns how many segment files each core may keep open. Segments get a quarter of the
/// descriptors, and the rest is for connections and journals.
pub fn segment_files_max(descriptors: u64, cores: u16) -> u32 {
    let share = descriptors / 4 / u64::from(cores.max(1));
    share.clamp(OPEN_SEGMENT_FILES_MIN, OPEN_SEGMENT_FILES_MAX) as u32
}

/// Returns one entry per core: the CPU to pin it to, or `None` to leave it unpinned.
///
/// `allowed` lists the CPUs that the process may run on, in ascending order, and is empty if they
/// are unknown. Cores beyond that list are unpinned.
///
/// `quota_cpus` is the CPU time quota, in CPUs. A smaller quota limits the default number of cores,
/// because more cores would only share the same time. These cores are unpinned, or every container
/// on the host would use the same first CPUs.
///
/// # Errors
/// If `choice` names a CPU that is not allowed. Its core would run unpinned, and compete for
/// another core's CPU.
pub fn assign_cpus(
    choice: &CoreChoice,
    allowed: &[usize],
    quota_cpus: Option<usize>,
) -> Result<Vec<Option<usize>>, Error> {
    let cpus = match choice {
        CoreChoice::All if allowed.is_empty() => return Ok(vec![None]),
        CoreChoice::All if quota_cpus.is_some_and(|count| count < allowed.len()) => {
            let cores = quota_cpus.unwrap_or(1).max(1);
            tracing::info!(
                cores,
                "a CPU quota gives less time than the {} CPUs that this process may use",
                allowed.len()
            );
            return Ok(vec![None; cores]);
        }
        CoreChoice::All => allowed,
        CoreChoice::Count(count) => {
            let cores = 0..usize::from(*count);
            return Ok(cores.map(|core| allowed.get(core).copied()).collect());
        }
        CoreChoice::Cpus(cpus) => cpus,
    };

    let refused: Vec<usize> =
        cpus.iter().copied().filter(|cpu| !allowed.is_empty() && !allowed.contains(cpu)).collect();
    if refused.is_empty() {
        return Ok(cpus.iter().copied().map(Some).collect());
    }

    Err(Error::new(format!(
        "cores names CPU {}, and this process may run on {}: choose from these, or give a number of \
         cores, such as --cores {}. `corelog tune` proposes a list. For CPUs of isolcpus, start the node with \
         taskset, or set CPUAffinity in its unit",
        format_cpu_ranges(&refused),
        format_cpu_ranges(allowed),
        allowed.len().min(cpus.len()),
    )))
}

/// Formats ascending CPU numbers as `--cores` takes them: `0,2-3`.
fn format_cpu_ranges(cpus: &[usize]) -> String {
    let runs = cpus.chunk_by(|before, next| before + 1 == *next);
    let texts = runs.map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        [only] => only.to_string(),
        [] => String::new(),
    });
    texts.collect::<Vec<_>>().join(",")
}

/// Reserves every port on which the cores listen for clients and peers, so that no other broker can
/// share it. The ports stay reserved until the result is dropped. The HTTP port is not included,
/// because its single listener binds it.
///
/// Waits briefly for ports that are in use. After SIGKILL, the kernel tears down the old process's
/// rings asynchronously, and their listeners keep the ports until then. A supervisor that restarts
/// the node at once would otherwise fail.
///
/// # Errors
/// If two listeners need the same port, or a port is still in use after `PORT_WAIT_MAX`.
pub async fn reserve_ports(
    rt: &Runtime,
    settings: &NodeSettings,
    peers: Option<SocketAddr>,
    cores: u16,
) -> Result<Vec<PortReservation>, Error> {
    let deadline = rt.now() + PORT_WAIT_MAX;
    let ports = core_listener_ports(settings, peers, cores)?;
    check_port_conflicts(&with_optional_ports(&ports, settings), settings.http_listen)?;

    let mut reserved = Vec::with_capacity(ports.len());
    for (setting, address) in ports {
        reserved.push(reserve_port(rt, setting, address, deadline).await?);
    }
    Ok(reserved)
}

/// Checks for the errors that [`reserve_ports`] would return even if every port were free. Binds
/// none of the ports, because the broker may be running.
///
/// # Errors
/// If two listeners need the same port, or an address doesn't belong to this machine.
pub fn check_ports(
    settings: &NodeSettings,
    peers: Option<SocketAddr>,
    cores: u16,
) -> Result<(), Error> {
    let mut ports = with_optional_ports(&core_listener_ports(settings, peers, cores)?, settings);
    check_port_conflicts(&ports, settings.http_listen)?;

    ports.push(("http.listen", settings.http_listen));
    let is_foreign = |address: &SocketAddr| {
        let bound = UdpSocket::bind((address.ip(), 0));
        bound.is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    match ports.iter().find(|(_, address)| is_foreign(address)) {
        Some((setting, address)) => Err(Error::new(format!(
            "{setting} is {address}, and {} is not an address of this machine",
            address.ip()
        ))),
        None => Ok(()),
    }
}

/// Waits until the HTTP port is free, for the same reason as [`reserve_ports`].
///
/// # Errors
/// If the port is still in use after `PORT_WAIT_MAX`.
pub async fn wait_for_http_port(rt: &Runtime, settings: &NodeSettings) -> Result<(), Error> {
    let deadline = rt.now() + PORT_WAIT_MAX;
    let reserved = reserve_port(rt, "http.listen", settings.http_listen, deadline).await;
    reserved.map(drop)
}

/// Waits up to `PORT_WAIT_MAX` until the port of an optional HTTP listener is free.
pub async fn wait_for_port(
    rt: &Runtime,
    setting: &'static str,
    address: SocketAddr,
) -> Result<(), Error> {
    let reserved = reserve_port(rt, setting, address, rt.now() + PORT_WAIT_MAX).await;
    reserved.map(drop)
}

/// Returns `ports` plus the addresses of `metrics.listen` and `registry.listen`, where set.
fn with_optional_ports(
    ports: &[(&'static str, SocketAddr)],
    settings: &NodeSettings,
) -> Vec<(&'static str, SocketAddr)> {
    let metrics = settings.metrics_listen.map(|address| ("metrics.listen", address));
    let registry = settings.registry_listen.map(|address| ("registry.listen", address));
    ports.iter().copied().chain(metrics).chain(registry).collect()
}

/// Returns all addresses on which the cores listen, each with the name of its setting.
fn core_listener_ports(
    settings: &NodeSettings,
    peers: Option<SocketAddr>,
    cores: u16,
) -> Result<Vec<(&'static str, SocketAddr)>, Error> {
    let kafka = settings.listeners()?.into_iter();
    let mut ports: Vec<_> = kafka.map(|listener| ("kafka.listen", listener.bind_address)).collect();

    let per_core = [("native.listen", settings.native_listen()?), (PEERS_LISTEN_KEY, peers)];
    for (setting, first) in per_core {
        if let Some(first) = first {
            let addresses = core_ports(first, cores)?.into_iter();
            ports.extend(addresses.map(|port| (setting, port)));
        }
    }
    Ok(ports)
}

/// Reserves the default peer ports of a single node, so that other nodes can join it. Returns
/// `None` if one of them is unavailable.
///
/// `wait_max` should be the time that reserving the required ports took, because all ports of the
/// node's previous process become free together.
pub async fn try_reserve_default_peer_ports(
    rt: &Runtime,
    settings: &NodeSettings,
    peer_address: PeerAddress,
    cores: u16,
    wait_max: Duration,
) -> Option<(PeerAddress, Vec<PortReservation>)> {
    let deadline = rt.now() + wait_max;
    let ports = core_ports(peer_address.listen, cores).ok()?;
    let mut all_ports = core_listener_ports(settings, None, cores).ok()?;
    all_ports.extend(ports.iter().map(|port| (PEERS_LISTEN_KEY, *port)));
    check_port_conflicts(&with_optional_ports(&all_ports, settings), settings.http_listen).ok()?;

    let mut reserved = Vec::with_capacity(ports.len());
    for port in ports {
        match reserve_port(rt, PEERS_LISTEN_KEY, port, deadline).await {
            Ok(reservation) => reserved.push(reservation),
            Err(_) => {
                tracing::info!("no other node can join this one: {port} is taken");
                return None;
            }
        }
    }

    Some((peer_address, reserved))
}

/// Checks that no two listeners need the same port. A setting that takes one port per core can
/// overlap with another one.
fn check_port_conflicts(ports: &[(&str, SocketAddr)], http: SocketAddr) -> Result<(), Error> {
    let all_ports = || ports.iter().copied().chain([("http.listen", http)]);
    for (index, (setting, first)) in all_ports().enumerate() {
        let clashes = |(_, second): &(&str, SocketAddr)| {
            let has_wildcard = first.ip().is_unspecified() || second.ip().is_unspecified();
            // Port 0 selects any free port, so it never conflicts.
            first.port() == second.port()
                && first.port() > 0
                && (has_wildcard || first.ip() == second.ip())
        };

        if let Some((other, second)) = all_ports().skip(index + 1).find(clashes) {
            return Err(Error::new(format!(
                "{setting} and {other} both need port {}: choose another {other}. native.listen and \
                 peers.listen take one port for each core",
                second.port()
            )));
        }
    }
    Ok(())
}

/// Reserves one port, and retries until `deadline`. The error message refers to `setting`.
async fn reserve_port(
    rt: &Runtime,
    setting: &str,
    address: SocketAddr,
    deadline: Monotonic,
) -> Result<PortReservation, Error> {
    loop {
        match PortReservation::reserve(address) {
            Ok(reserved) => return Ok(reserved),
            Err(error) if rt.now() >= deadline => {
                let remedy = match error.kind() {
                    ErrorKind::AddrNotAvailable => "Give this machine that address",
                    _ => "Stop what uses it",
                };
                let flag = match setting.strip_suffix(".listen") {
                    Some(name @ ("kafka" | "native" | "peers" | "http")) => {
                        format!(" (--listen-{name})")
                    }
                    _ => String::new(),
                };

                return Err(Error::new(error)
                    .context(format!("cannot listen on {address}"))
                    .hint(format!(". {remedy}, or choose another {setting}{flag}")));
            }
            Err(_) => rt.sleep(PORT_RETRY_INTERVAL).await,
        }
    }
}

/// Returns the listen address of each core: consecutive ports, starting with `first` for core 0.
///
/// # Errors
/// If the ports would exceed 65535.
pub fn core_ports(first: SocketAddr, cores: u16) -> Result<Vec<SocketAddr>, Error> {
    let address_of = |core| Some(SocketAddr::new(first.ip(), first.port().checked_add(core)?));
    let addresses: Option<Vec<_>> = (0..cores).map(address_of).collect();
    addresses.ok_or_else(|| {
        Error::new(format!(
            "{first} and the ports after it are too few for {cores} cores: choose a lower one"
        ))
    })
}

/// Checks that a new data directory has enough free space for the journals and the disk reserve.
///
/// # Errors
/// If there is too little. The message states how much is needed.
pub fn check_space(settings: &NodeSettings, cores: u16, free_bytes: u64) -> Result<(), Error> {
    let log = &settings.log;
    let journals = u64::from(cores) * log.journal.prewrite_bytes;
    let needed = journals + log.disk_reserve_bytes;
    if free_bytes < needed {
        return Err(Error::new(format!(
            "{} has {} MiB free, and {} MiB are needed: journals of {} MiB and a reserve of {} \
             MiB (log.disk_reserve_bytes). Free space, or choose another --data DIR",
            settings.data_dir.display(),
            free_bytes >> 20,
            needed >> 20,
            journals >> 20,
            log.disk_reserve_bytes >> 20,
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn each_core_has_a_port() {
        let first = "127.0.0.1:65534".parse().unwrap();
        let ports = core_ports(first, 2).unwrap();
        assert_eq!(ports.iter().map(SocketAddr::port).collect::<Vec<_>>(), [65534, 65535]);
        assert!(core_ports(first, 3).unwrap_err().to_string().contains("3 cores"));
    }

    #[tokio::test(flavor = "local")]
    async fn a_taken_port_is_reported_with_its_setting() {
        let rt = &Runtime::housekeeping();
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();

        let refused = reserve_port(rt, "kafka.listen", address, rt.now()).await;
        let refused = refused.err().unwrap().to_string();
        assert!(refused.contains("choose another kafka.listen (--listen-kafka)"), "{refused}");
    }

    #[tokio::test(flavor = "local")]
    async fn a_node_alone_needs_no_port_for_others() {
        let rt = &Runtime::housekeeping();
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();

        let mut settings = NodeSettings::default();
        settings.native = corelog_config::NativeListen::Off;
        let peer_address = PeerAddress {
            name: format!("127.0.0.1:{port}").parse().unwrap(),
            listen: taken.local_addr().unwrap(),
        };
        let reserve = async || {
            try_reserve_default_peer_ports(rt, &settings, peer_address.clone(), 1, Duration::ZERO)
                .await
        };

        assert!(reserve().await.is_none());

        drop(taken);
        assert!(reserve().await.is_some_and(|(reserved, _)| reserved == peer_address));
    }

    #[test]
    fn settings_that_need_the_same_port_are_named() {
        let http = "127.0.0.1:9644".parse().unwrap();
        let check = |ports: &[(&'static str, &str)]| {
            let parse = |(name, text): &(&'static str, &str)| (*name, text.parse().unwrap());
            check_port_conflicts(&ports.iter().map(parse).collect::<Vec<_>>(), http)
        };

        let native = ("native.listen", "127.0.0.1:9193");
        assert_eq!(check(&[native, ("peers.listen", "10.0.0.1:9193")]), Ok(()));

        for peers in ["127.0.0.1:9193", "0.0.0.0:9193"] {
            let refused = check(&[native, ("peers.listen", peers)]).unwrap_err().to_string();
            assert!(refused.contains("choose another peers.listen"), "{refused}");
        }

        let refused = check(&[("peers.listen", "127.0.0.1:9644")]).unwrap_err().to_string();
        assert!(refused.contains("peers.listen and http.listen"), "{refused}");
    }

    #[test]
    fn many_cores_with_few_descriptors_get_a_warning() {
        assert_eq!(descriptors_warning(DESCRIPTORS_MIN, 8), None);
        assert_eq!(descriptors_warning(12_288, 128), None);

        let warning = descriptors_warning(4096, 128).unwrap();
        assert!(warning.contains("at least 12288"), "{warning}");
    }

    #[test]
    fn a_full_disk_is_reported() {
        let settings = NodeSettings::default();
        let refused = check_space(&settings, 2, 1 << 20).unwrap_err().to_string();
        assert!(refused.contains("has 1 MiB free"), "{refused}");
        assert!(check_space(&settings, 2, 1 << 40).is_ok());
    }

    #[test]
    fn a_quota_of_time_bounds_the_cores() {
        let assign = |choice, quota_cpus| assign_cpus(&choice, &[0, 1, 2, 3], quota_cpus).unwrap();
        assert_eq!(assign(CoreChoice::All, Some(2)), [None, None]);
        assert_eq!(assign(CoreChoice::All, Some(4)), [0, 1, 2, 3].map(Some));
        // An explicit count overrides the quota.
        assert_eq!(assign(CoreChoice::Count(3), Some(2)), [0, 1, 2].map(Some));
    }

    #[test]
    fn only_cpus_that_the_process_may_use_are_taken() {
        use CoreChoice::{All, Count, Cpus};
        let assign = |choice: CoreChoice, allowed: &[usize]| assign_cpus(&choice, allowed, None);
        assert_eq!(assign(All, &[1, 2]), Ok(vec![Some(1), Some(2)]));
        assert_eq!(assign(All, &[]), Ok(vec![None]));
        assert_eq!(assign(Count(2), &[3]), Ok(vec![Some(3), None]));
        assert_eq!(assign(Cpus(vec![2]), &[1, 2]), Ok(vec![Some(2)]));

        // If the allowed CPUs are unknown, any CPU is tried.
        assert_eq!(assign(Cpus(vec![7]), &[]), Ok(vec![Some(7)]));

        let refused = assign(Cpus(vec![0, 2, 8, 9]), &[0, 1, 2, 4]).unwrap_err().to_string();
        assert_eq!(
            refused,
            "cores names CPU 8-9, and this process may run on 0-2,4: choose from these, or give a number \
             of cores, such as --cores 4. `corelog tune` proposes a list. For CPUs of isolcpus, start the node \
             with taskset, or set CPUAffinity in its unit"
        );
    }
}
