//! Looks at the host before anything is started, and says in plain words what is missing.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::{HeldPort, Runtime, probe_direct_io, raise_descriptor_limit};
use corelog_tune::{Host, dropped_flushes};

use crate::config::Settings;
use crate::config::settings::CoreChoice;
use crate::data_dir::permissions::{make_private, openness};
use crate::error::{Context, Error};
use crate::host::peer_address::PeerAddress;

/// Descriptors that a small broker needs; more are asked for, and the host may give fewer.
const DESCRIPTORS_MIN: u64 = 1_024;
const DESCRIPTORS_WANTED: u64 = 1 << 20;
/// Of segments, open in a core.
const SEGMENT_FILES_LEAST: u64 = 16;
const SEGMENT_FILES_MOST: u64 = 16 << 10;
const PORT_WAIT_MAX: Duration = Duration::from_secs(3);
const PEERS: &str = "peers.listen";
const PORT_LOOK_EVERY: Duration = Duration::from_millis(10);

/// Checks the limit of descriptors and the data directory. The directory exists afterwards.
/// Gives how many descriptors this process may have.
///
/// # Errors
/// The first thing that is missing, and how to allow it.
pub(crate) fn check_host(settings: &Settings) -> Result<u64, Error> {
    let descriptors = raise_descriptor_limit(DESCRIPTORS_WANTED);
    let descriptors = descriptors.context("look at the descriptor limit")?;
    if descriptors < DESCRIPTORS_MIN {
        return Err(Error::new(format!(
            "this process may open {descriptors} files and sockets, and needs {DESCRIPTORS_MIN}: \
             raise it with ulimit -n, or LimitNOFILE in the unit file. `corelog tune` checks this \
             host's other limits too"
        )));
    }
    let dir = &settings.data;
    make_private(dir).with_context(|| format!("make the folder {}", dir.display()))?;
    if let Some(why) = openness(dir) {
        tracing::warn!("{why}");
    }
    probe_direct_io(dir).map_err(Error::new)?;
    if let Some(bytes) = corelog_rt::oversized_physical_block(dir) {
        tracing::warn!(
            "{}: the disk has physical blocks of {} KiB, and corelog writes smaller ones. If the disk can tear a \
             block when power fails, acknowledged records are lost with it: use a disk with power-loss protection, \
             or a replication factor of 3",
            dir.display(),
            bytes >> 10
        );
    }
    if let (Ok(host), Ok(dir)) = (Host::at(Path::new("/")), std::path::absolute(dir)) {
        for why in dropped_flushes(&host, &dir) {
            tracing::warn!("{why}");
        }
    }
    Ok(descriptors)
}

/// How many files of segments each core keeps open: a quarter of the descriptors, the rest is for
/// connections and journals.
pub(crate) fn segment_files_max(descriptors: u64, cores: u16) -> u32 {
    let share = descriptors / 4 / u64::from(cores.max(1));
    share.clamp(SEGMENT_FILES_LEAST, SEGMENT_FILES_MOST) as u32
}

/// One entry per core: the CPU that it is pinned to, or None where there are more cores than CPUs.
/// `allowed` is what the process may run on, ascending; empty if the host does not tell. `in_time` is
/// how many CPUs' worth of time it gets. Where a quota makes that less, a core per allowed CPU would
/// share the time of a few, so there are only as many cores. The kernel places them: every container
/// of the host would pin its cores to the same first CPUs.
///
/// # Errors
/// A CPU is named that the process may not run on: its core would float, and take another's CPU.
pub(crate) fn place_cores(
    choice: &CoreChoice,
    allowed: &[usize],
    in_time: Option<usize>,
) -> Result<Vec<Option<usize>>, Error> {
    let cpus = match choice {
        CoreChoice::All if allowed.is_empty() => return Ok(vec![None]),
        CoreChoice::All if in_time.is_some_and(|count| count < allowed.len()) => {
            let cores = in_time.unwrap_or(1).max(1);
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
    let refused: Vec<usize> = cpus
        .iter()
        .copied()
        .filter(|cpu| !allowed.is_empty() && !allowed.contains(cpu))
        .collect();
    if refused.is_empty() {
        return Ok(cpus.iter().copied().map(Some).collect());
    }
    Err(Error::new(format!(
        "cores names CPU {}, and this process may run on {}: name of these, or say how many \
         cores, such as --cores {}. `corelog tune` proposes a list. For CPUs of isolcpus, start the node with \
         taskset, or set CPUAffinity in its unit",
        ranges(&refused),
        ranges(allowed),
        allowed.len().min(cpus.len()),
    )))
}

/// As `--cores` takes them: `0,2-3`. The numbers ascend.
fn ranges(cpus: &[usize]) -> String {
    let runs = cpus.chunk_by(|before, next| before + 1 == *next);
    let texts = runs.map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        [only] => only.to_string(),
        [] => String::new(),
    });
    texts.collect::<Vec<_>>().join(",")
}

/// Holds every port that the cores listen on, for clients and for `peers`, so that no other broker can begin to share it. What is
/// given keeps them; the port for HTTP is taken by its one listener.
///
/// Waits a moment for ports that are taken: after SIGKILL, the kernel tears down the rings of the
/// old process behind its end, and until then their listeners keep the port. A supervisor that
/// starts the next process at once would find it taken.
///
/// # Errors
/// A port that is still taken after [`PORT_WAIT_MAX`].
pub(crate) async fn hold_ports(
    rt: &Runtime,
    settings: &Settings,
    peers: Option<SocketAddr>,
    cores: u16,
) -> Result<Vec<HeldPort>, Error> {
    let deadline = rt.now() + PORT_WAIT_MAX;
    let shared = own_ports(settings, peers, cores)?;
    own_ports_differ(&with_metrics(&shared, settings), settings.http_listen)?;
    let mut held = Vec::with_capacity(shared.len());
    for (setting, address) in shared {
        held.push(hold_port(rt, setting, address, deadline).await?);
    }
    Ok(held)
}

/// What [`hold_ports`] would refuse even if every port were free. It takes none of them, because the broker may be
/// running.
///
/// # Errors
/// Two listeners need one port, or an address is not this machine's.
pub(crate) fn check_ports(
    settings: &Settings,
    peers: Option<SocketAddr>,
    cores: u16,
) -> Result<(), Error> {
    let mut ports = with_metrics(&own_ports(settings, peers, cores)?, settings);
    own_ports_differ(&ports, settings.http_listen)?;
    ports.push(("http.listen", settings.http_listen));
    let is_foreign = |at: &SocketAddr| {
        let bound = UdpSocket::bind((at.ip(), 0));
        bound.is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    match ports.iter().find(|(_, at)| is_foreign(at)) {
        Some((setting, at)) => Err(Error::new(format!(
            "{setting} is {at}, and {} is not an address of this machine",
            at.ip()
        ))),
        None => Ok(()),
    }
}

/// Waits as [`hold_ports`] does, until the port for HTTP is free.
///
/// # Errors
/// It is still taken after [`PORT_WAIT_MAX`].
pub(crate) async fn wait_for_http_port(rt: &Runtime, settings: &Settings) -> Result<(), Error> {
    let deadline = rt.now() + PORT_WAIT_MAX;
    let held = hold_port(rt, "http.listen", settings.http_listen, deadline).await;
    held.map(drop)
}

/// The same for `metrics.listen`.
pub(crate) async fn wait_for_metrics_port(rt: &Runtime, address: SocketAddr) -> Result<(), Error> {
    let held = hold_port(rt, "metrics.listen", address, rt.now() + PORT_WAIT_MAX).await;
    held.map(drop)
}

fn with_metrics(
    ports: &[(&'static str, SocketAddr)],
    settings: &Settings,
) -> Vec<(&'static str, SocketAddr)> {
    let metrics = settings.metrics_listen.map(|at| ("metrics.listen", at));
    ports.iter().copied().chain(metrics).collect()
}

/// The ports on which the cores listen, each with its setting.
fn own_ports(
    settings: &Settings,
    peers: Option<SocketAddr>,
    cores: u16,
) -> Result<Vec<(&'static str, SocketAddr)>, Error> {
    let kafka = settings.listeners()?.into_iter();
    let mut ports: Vec<_> = kafka.map(|one| ("kafka.listen", one.at)).collect();
    let by_core = [("native.listen", settings.native_listen()?), (PEERS, peers)];
    for (setting, first) in by_core {
        if let Some(first) = first {
            let all = core_ports(first, cores)?.into_iter();
            ports.extend(all.map(|port| (setting, port)));
        }
    }
    Ok(ports)
}

/// Holds the ports at which nobody has told this node to listen for others: they may join it there. None if
/// somebody else has one of them. `patience` is how long the needed ports have taken: those of an earlier process of
/// this node become free together.
pub(crate) async fn hold_if_free(
    rt: &Runtime,
    settings: &Settings,
    own: PeerAddress,
    cores: u16,
    patience: Duration,
) -> Option<(PeerAddress, Vec<HeldPort>)> {
    let deadline = rt.now() + patience;
    let ports = core_ports(own.listen, cores).ok()?;
    let mut all = own_ports(settings, None, cores).ok()?;
    all.extend(ports.iter().map(|port| (PEERS, *port)));
    own_ports_differ(&with_metrics(&all, settings), settings.http_listen).ok()?;
    let mut held = Vec::with_capacity(ports.len());
    for port in ports {
        match hold_port(rt, PEERS, port, deadline).await {
            Ok(port) => held.push(port),
            Err(_) => {
                tracing::info!("no other node can join this one: {port} is taken");
                return None;
            }
        }
    }
    Some((own, held))
}

/// The ports of one setting, one for each core, may reach into those of another one.
fn own_ports_differ(shared: &[(&str, SocketAddr)], http: SocketAddr) -> Result<(), Error> {
    let all = || shared.iter().copied().chain([("http.listen", http)]);
    for (at, (one, first)) in all().enumerate() {
        let clashes = |(_, second): &(&str, SocketAddr)| {
            let anywhere = first.ip().is_unspecified() || second.ip().is_unspecified();
            // Port 0 is any free one.
            first.port() == second.port()
                && first.port() > 0
                && (anywhere || first.ip() == second.ip())
        };
        if let Some((other, second)) = all().skip(at + 1).find(clashes) {
            return Err(Error::new(format!(
                "{one} and {other} both need port {}: choose another {other}. native.listen and \
                 peers.listen take one port for each core",
                second.port()
            )));
        }
    }
    Ok(())
}

async fn hold_port(
    rt: &Runtime,
    setting: &str,
    address: SocketAddr,
    deadline: Monotonic,
) -> Result<HeldPort, Error> {
    loop {
        match HeldPort::take(address) {
            Ok(held) => return Ok(held),
            Err(error) if rt.now() >= deadline => {
                return Err(Error::new(error)
                    .context(format!("cannot listen on {address}"))
                    .hint(format!(". Stop what uses it, or choose another {setting}")));
            }
            Err(_) => rt.sleep(PORT_LOOK_EVERY).await,
        }
    }
}

/// Where each core listens, if core 0 does at `first`.
///
/// # Errors
/// There are more cores than ports.
pub(crate) fn core_ports(first: SocketAddr, cores: u16) -> Result<Vec<SocketAddr>, Error> {
    let at = |core| Some(SocketAddr::new(first.ip(), first.port().checked_add(core)?));
    let all: Option<Vec<_>> = (0..cores).map(at).collect();
    all.ok_or_else(|| {
        Error::new(format!(
            "{first} and the ports after it are too few for {cores} cores: choose a lower one"
        ))
    })
}

/// What the journals and the reserve need of a file system that is new to them.
///
/// # Errors
/// Too little is free; how much is needed.
pub(crate) fn check_space(settings: &Settings, cores: u16, free_bytes: u64) -> Result<(), Error> {
    let log = &settings.log;
    let journals = u64::from(cores) * log.journal.prewrite_bytes;
    let needed = journals + log.disk_reserve_bytes;
    if free_bytes < needed {
        return Err(Error::new(format!(
            "{} has {} MiB free, and {} MiB are needed: journals of {} MiB and a reserve of {} \
             MiB (log.disk_reserve_bytes). Free space, or choose another --data DIR",
            settings.data.display(),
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
        assert_eq!(
            ports.iter().map(SocketAddr::port).collect::<Vec<_>>(),
            [65534, 65535]
        );
        assert!(
            core_ports(first, 3)
                .unwrap_err()
                .to_string()
                .contains("3 cores")
        );
    }

    #[tokio::test(flavor = "local")]
    async fn a_taken_port_is_told_with_its_setting() {
        let rt = &Runtime::housekeeping();
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let refused = hold_port(rt, "kafka.listen", address, rt.now()).await;
        let refused = refused.err().unwrap().to_string();
        assert!(refused.contains("choose another kafka.listen"), "{refused}");
    }

    #[tokio::test(flavor = "local")]
    async fn a_node_alone_needs_no_port_for_others() {
        let rt = &Runtime::housekeeping();
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let mut settings = Settings::default();
        settings.native = crate::config::settings::Native::Off;
        let own = PeerAddress {
            name: format!("127.0.0.1:{port}").parse().unwrap(),
            listen: taken.local_addr().unwrap(),
        };
        let held = async || hold_if_free(rt, &settings, own.clone(), 1, Duration::ZERO).await;
        assert!(held().await.is_none());
        drop(taken);
        assert!(held().await.is_some_and(|(held, _)| held == own));
    }

    #[test]
    fn settings_that_need_the_same_port_are_named() {
        let http = "127.0.0.1:9644".parse().unwrap();
        let check = |shared: &[(&'static str, &str)]| {
            let parse = |(name, text): &(&'static str, &str)| (*name, text.parse().unwrap());
            own_ports_differ(&shared.iter().map(parse).collect::<Vec<_>>(), http)
        };
        let native = ("native.listen", "127.0.0.1:9193");
        assert_eq!(check(&[native, ("peers.listen", "10.0.0.1:9193")]), Ok(()));
        for peers in ["127.0.0.1:9193", "0.0.0.0:9193"] {
            let refused = check(&[native, ("peers.listen", peers)])
                .unwrap_err()
                .to_string();
            assert!(refused.contains("choose another peers.listen"), "{refused}");
        }
        let refused = check(&[("peers.listen", "127.0.0.1:9644")])
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("peers.listen and http.listen"),
            "{refused}"
        );
    }

    #[test]
    fn a_full_disk_is_told() {
        let settings = Settings::default();
        let refused = check_space(&settings, 2, 1 << 20).unwrap_err().to_string();
        assert!(refused.contains("has 1 MiB free"), "{refused}");
        assert!(check_space(&settings, 2, 1 << 40).is_ok());
    }

    #[test]
    fn a_quota_of_time_bounds_the_cores() {
        let place = |choice, in_time| place_cores(&choice, &[0, 1, 2, 3], in_time).unwrap();
        assert_eq!(place(CoreChoice::All, Some(2)), [None, None]);
        assert_eq!(place(CoreChoice::All, Some(4)), [0, 1, 2, 3].map(Some));
        // A number that somebody chose counts.
        assert_eq!(place(CoreChoice::Count(3), Some(2)), [0, 1, 2].map(Some));
    }

    #[test]
    fn only_cpus_that_the_process_may_use_are_taken() {
        use CoreChoice::{All, Count, Cpus};
        let place = |choice: CoreChoice, allowed: &[usize]| place_cores(&choice, allowed, None);
        assert_eq!(place(All, &[1, 2]), Ok(vec![Some(1), Some(2)]));
        assert_eq!(place(All, &[]), Ok(vec![None]));
        assert_eq!(place(Count(2), &[3]), Ok(vec![Some(3), None]));
        assert_eq!(place(Cpus(vec![2]), &[1, 2]), Ok(vec![Some(2)]));
        // Where the host does not tell, it is tried.
        assert_eq!(place(Cpus(vec![7]), &[]), Ok(vec![Some(7)]));
        let refused = place(Cpus(vec![0, 2, 8, 9]), &[0, 1, 2, 4])
            .unwrap_err()
            .to_string();
        assert_eq!(
            refused,
            "cores names CPU 8-9, and this process may run on 0-2,4: name of these, or say how \
             many cores, such as --cores 4. `corelog tune` proposes a list. For CPUs of isolcpus, start the node \
             with taskset, or set CPUAffinity in its unit"
        );
    }
}
