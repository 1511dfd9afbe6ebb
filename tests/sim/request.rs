//! The life cycle of a disk operation: it is submitted, stays in flight for its latency, and then
//! completes or is interrupted by a crash.

use std::future::{Future, pending};
use std::io;
use std::panic::Location;
use std::path::PathBuf;
use std::time::Duration;

use corelog_base::{Monotonic, Random, crc32c};
use corelog_rt::local::Sender;
use corelog_rt::{DirEntry, OpenMode, Space, oneshot};

use crate::disk::{Data, Disk, Inode, Site, broken};
use crate::executor::Sim;
use crate::runtime::SimRuntime;
use crate::watch::Removal;
use crate::world::{Event, HostState, World};

/// The interval at which a stalled operation checks whether it may complete.
const HELD_POLL/*>STALL_POLL_INTERVAL*/: Duration = Duration::from_millis(1);

/// The cause of a simulated process crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum End/*>CrashKind*/ {
    Kill,
    PowerLoss,
}

/// An operation on a simulated disk.
pub(crate) enum Request/*>DiskRequest*/ {
    /// Queries the length of a file.
    Bytes/*>Length*/(Inode),
    Read {
        file: Inode,
        position: u64,
        room/*>bytes_max*/: usize,
    },
    /// A write that is durable only after a flush.
    Write {
        file: Inode,
        data: Data,
    },
    /// A write that is durable when it completes.
    Commit {
        file: Inode,
        data: Data,
    },
    /// Makes the earlier changes of a file durable.
    Flush {
        file: Inode,
        /// The sequence number of the last change that completed before the flush began.
        /// [`SimRuntime::ask`] fills it in.
        upto/*>through*/: u64,
    },
    /// Truncates or extends a file.
    SetBytes/*>SetLength*/ {
        file: Inode,
        bytes: u64,
    },
    Open {
        path: PathBuf,
        mode: OpenMode,
    },
    Rename {
        from: PathBuf,
        to: PathBuf,
    },
    RemoveFile(PathBuf),
    CreateDirAll(PathBuf),
    RemoveDirAll(PathBuf),
    ReadDir(PathBuf),
    SyncDir(PathBuf),
    /// Queries the free and total space of the file system.
    Space,
}

/// The result of a successful [`Request`].
pub(crate) enum Reply/*>DiskReply*/ {
    /// The operation returns no data.
    Done,
    Opened(Inode),
    /// The length of a file in bytes.
    Bytes/*>Length*/(u64),
    /// The bytes that were read.
    Content(Vec<u8>),
    Entries(Vec<DirEntry>),
    Space(Space),
}

impl Reply {
    /// Returns the inode of the opened file. Panics on any other reply.
    pub(crate) fn opened/*>into_inode*/(self) -> Inode {
        match self {
            Reply::Opened(inode) => inode,
            _ => panic!("expected the reply to an open"),
        }
    }

    /// Returns the length of the file. Panics on any other reply.
    pub(crate) fn bytes/*>into_length*/(self) -> u64 {
        match self {
            Reply::Bytes(bytes) => bytes,
            _ => panic!("expected the reply to a length query"),
        }
    }

    /// Returns the bytes that were read. Panics on any other reply.
    pub(crate) fn content/*>into_content*/(self) -> Vec<u8> {
        match self {
            Reply::Content(content) => content,
            _ => panic!("expected the reply to a read"),
        }
    }

    /// Returns the entries of the directory. Panics on any other reply.
    pub(crate) fn entries/*>into_entries*/(self) -> Vec<DirEntry> {
        match self {
            Reply::Entries(entries) => entries,
            _ => panic!("expected the reply to a directory listing"),
        }
    }

    /// Returns the free and total space. Panics on any other reply.
    pub(crate) fn space/*>into_space*/(self) -> Space {
        match self {
            Reply::Space(space) => space,
            _ => panic!("expected the reply to a space query"),
        }
    }
}

/// A disk request that was submitted and has not taken effect yet.
pub(crate) struct Underway/*>InFlightRequest*/ {
    request: Request,
    site: Site,
    /// Whether the request fails regardless of the random error rates.
    breaks/*>must_fail*/: bool,
    done/*>reply_sender*/: Sender<io::Result<Reply>>,
}

impl Underway {
    /// Captures the files that this request is about to unlink, replace or truncate. The list is
    /// empty if the host has no removal watcher.
    pub(crate) fn removals(&self, host: &HostState) -> Vec<Removal> {
        let disk = &host.disk;
        let files = match &self.request {
            _ if host.watcher.is_none() => Vec::new(),
            Request::RemoveFile(path) | Request::Rename { to: path, .. } => {
                Vec::from_iter(disk.stored(path))
            }
            Request::RemoveDirAll(path) => disk.stored_below(path),
            Request::SetBytes { file, bytes } => Vec::from_iter(disk.longer_than(*file, *bytes)),
            _ => Vec::new(),
        };
        let site = self.site;
        let removal = |file| Removal { file, site };
        files.into_iter().map(removal).collect()
    }

    /// Returns whether this is a write or flush of a file in a stalled directory.
    fn is_held_up/*>is_stalled*/(&self, disk: &Disk) -> bool {
        match self.request {
            Request::Write { file, .. }
            | Request::Commit { file, .. }
            | Request::Flush { file, .. } => disk.holds_up(file),
            _ => false,
        }
    }

    /// Applies the request fully, partly or not at all, because its process has crashed.
    pub(crate) fn interrupt(&self, disk: &mut Disk, random: &mut Random) {
        match &self.request {
            _ if self.is_held_up(disk) => {}
            Request::Write { file, data } | Request::Commit { file, data } => {
                disk.write_some(*file, data, random);
            }
            Request::RemoveDirAll(path) => {
                // The process is dead, so an error has no receiver.
                let _ = disk.remove_dir_all(path, random.below(10) as usize);
            }
            // An interrupted flush makes nothing durable.
            Request::Flush { .. } | Request::SyncDir(_) => {}
            other => {
                if random.chance(500) {
                    // The process is dead, so an error has no receiver.
                    let _ = carry_out(other, false, disk, random);
                }
            }
        }
    }
}

/// Returns true with a probability of `ppm` per million.
fn fails/*>draw_failure*/(random: &mut Random, ppm: u32) -> bool {
    ppm > 0 && random.below(1_000_000) < u64::from(ppm)
}

/// Applies a request to the disk in one step. With `must_fail`, it fails in the same way as with a
/// random I/O error.
fn carry_out/*>execute_request*/(
    request: &Request,
    must_fail: bool,
    disk: &mut Disk,
    random: &mut Random,
) -> io::Result<Reply> {
    let done = |()| Reply::Done;
    // A failed write or flush still changes the disk, so its own arm below handles the failure.
    let fails_partially = matches!(
        request,
        Request::Write { .. } | Request::Commit { .. } | Request::Flush { .. }
    );
    if must_fail && !fails_partially {
        return Err(broken());
    }
    match request {
        Request::Bytes(file) => Ok(Reply::Bytes(disk.bytes(*file))),
        Request::Read {
            file,
            position,
            room: bytes_max,
        } => {
            if fails(random, disk.faults.read_errors_ppm) {
                return Err(broken());
            }
            Ok(Reply::Content(disk.read(*file, *position, *bytes_max)))
        }
        Request::Write { file, data } => {
            if must_fail || fails(random, disk.faults.write_errors_ppm) {
                disk.write_some(*file, data, random);
                return Err(broken());
            }
            disk.write(*file, data.clone()).map(done)
        }
        Request::Commit { file, data } => {
            let fails = must_fail
                || fails(random, disk.faults.write_errors_ppm)
                || fails(random, disk.faults.flush_errors_ppm);
            if fails {
                disk.write_some(*file, data, random);
                let through = disk.completed(*file);
                disk.flush_in_vain(*file, through, random);
                return Err(broken());
            }
            if disk.faults.forgets_flushes {
                disk.write(*file, data.clone()).map(done)
            } else {
                disk.commit(*file, data).map(done)
            }
        }
        Request::Flush { file, upto: through } => {
            if must_fail || fails(random, disk.faults.flush_errors_ppm) {
                disk.flush_in_vain(*file, *through, random);
                return Err(broken());
            }
            disk.allocate(random)
                .inspect_err(|_| disk.flush_in_vain(*file, *through, random))?;
            if !disk.faults.forgets_flushes {
                disk.flush(*file, *through);
            }
            Ok(Reply::Done)
        }
        Request::SetBytes { file, bytes } => disk.set_bytes(*file, *bytes).map(done),
        other => change_names(other, disk, random),
    }
}

/// Applies a request that concerns paths, directories or free space rather than an open file.
fn change_names/*>execute_file_system_request*/(request: &Request, disk: &mut Disk, random: &mut Random) -> io::Result<Reply> {
    let done = |()| Reply::Done;
    if matches!(request, Request::Rename { .. } | Request::SyncDir(_)) {
        disk.allocate(random)?;
    }
    match request {
        Request::Open { path, mode } => disk.open(path, *mode).map(Reply::Opened),
        Request::Rename { from, to } => disk.rename(from, to).map(done),
        Request::RemoveFile(path) => disk.remove_file(path).map(done),
        Request::CreateDirAll(path) => disk.create_dir_all(path).map(done),
        Request::RemoveDirAll(path) => disk.remove_dir_all(path, usize::MAX).map(done),
        Request::ReadDir(path) => disk.read_dir(path).map(Reply::Entries),
        Request::SyncDir(path) => {
            if fails(random, disk.faults.flush_errors_ppm) {
                return Err(broken());
            }
            disk.sync_dir(path).map(done)
        }
        Request::Space => Ok(Reply::Space(disk.space())),
        _ => unreachable!("the caller handles requests on open files"),
    }
}

/// Accounts for the bytes of a request. Returns their transfer time, including the wait for earlier
/// transfers.
fn transfer/*>queue_transfer*/(disk: &mut Disk, now: Monotonic, request: &Request) -> Duration {
    let pages = match request {
        Request::Write { data, .. } | Request::Commit { data, .. } => {
            disk.written_bytes += 4096 * data.pages.len() as u64;
            data.pages.len() as u64
        }
        Request::Read { room: bytes_max, .. } => *bytes_max as u64 / 4096,
        Request::Flush { .. } => 0,
        _ => return Duration::ZERO,
    };
    match &mut disk.bandwidth {
        Some(bandwidth) => bandwidth.transfer(now, 4096 * pages),
        // 4 KiB per 2 µs is 2 GB/s.
        None => Duration::from_micros(2 * pages) * disk.faults.slowness.max(1),
    }
}

/// Draws the latency of a request on a healthy disk, excluding its transfer time.
fn latency/*>random_latency*/(world: &mut World, request: &Request) -> Duration {
    match request {
        Request::Bytes(_) | Request::Space => world.latency(0, 2),
        Request::Read { .. } | Request::Write { .. } => world.latency(10, 100),
        Request::Commit { .. } | Request::Flush { .. } => world.latency(50, 500),
        Request::SyncDir(_) => world.latency(50, 1000),
        _ => world.latency(10, 200),
    }
}

/// Returns the latency that replaces [`latency`] if the disk has a profile.
fn fixed_latency(disk: &Disk, request: &Request) -> Option<Duration> {
    match request {
        Request::Bytes(_) | Request::Space => None,
        Request::Commit { .. } | Request::Flush { .. } | Request::SyncDir(_) => disk.flush_time,
        _ => Some(disk.flush_time? / 2),
    }
}

/// Returns the name under which a request appears in a [`Site`].
fn operation/*>operation_name*/(request: &Request) -> &'static str {
    match request {
        Request::Bytes(_) => "measure",
        Request::Read { .. } => "read",
        Request::Write { .. } => "write",
        Request::Commit { .. } => "commit",
        Request::Flush { .. } => "flush",
        Request::SetBytes { .. } => "cut",
        Request::Open { .. } => "open",
        Request::Rename { .. } => "rename",
        Request::RemoveFile(_) | Request::RemoveDirAll(_) => "remove",
        Request::CreateDirAll(_) => "create folder",
        Request::ReadDir(_) => "list",
        Request::SyncDir(_) => "flush folder",
        Request::Space => "space",
    }
}

/// Returns the number that represents a request in the trace hash. For a write, it covers the data.
fn fingerprint(request: &Request) -> u64 {
    match request {
        Request::Write { file, data } | Request::Commit { file, data } => {
            let pages = data.pages.iter();
            let checksums = pages.map(|(_, page)| page.as_ref().map_or(0, |p| crc32c(&p[..])));
            checksums.fold(file.0 ^ data.end, |sum, page| {
                sum.rotate_left(5).wrapping_add(u64::from(page))
            })
        }
        Request::Read { file, position, .. } => file.0 ^ position.rotate_left(32),
        Request::Flush { file, .. } | Request::Bytes(file) => file.0,
        _ => 1,
    }
}

impl SimRuntime {
    /// Submits a disk request at the first poll, and waits for its reply. Dropping the future after
    /// that does not cancel the request. If the process has ended, the future never completes.
    #[track_caller]
    pub(crate) fn ask/*>submit*/(
        &self,
        mut request: Request,
    ) -> impl Future<Output = io::Result<Reply>> + use<> + 'static {
        let rt = self.clone();
        let site = Site::new(operation(&request), Location::caller());
        async move {
            let (tx, rx) = oneshot();
            let submitted = rt.sim.0.with(|world| {
                if world.host(rt.host).life != rt.life {
                    return false;
                }
                world.trace(fingerprint(&request));
                if let Request::Flush { file, upto: through } = &mut request {
                    *through = world.host(rt.host).disk.completed(*file);
                }
                let slowness = world.host(rt.host).disk.faults.slowness.max(1);
                let now = world.now;
                let latency = latency(world, &request);
                let disk = &mut world.host(rt.host).disk;
                let latency = disk.latency_max.map_or(latency, |max| latency.min(max));
                let latency = fixed_latency(disk, &request).unwrap_or(latency);
                let service_time = transfer(disk, now, &request) + latency * slowness;
                let delay = disk.serve(now, service_time);
                world.next_operation += 1;
                let operation = world.next_operation;
                let host = rt.host;
                world.after(delay, Event::Disk { host, operation });
                let host = world.host(host);
                let in_flight = Underway {
                    request,
                    site,
                    breaks: host.disk.visit(site),
                    done: tx,
                };
                host.underway.insert(operation, in_flight);
                true
            });
            if submitted && let Some(result) = rx.await {
                return result;
            }
            pending().await
        }
    }
}

impl Sim {
    /// Executes a disk request whose latency has passed, and sends the reply. Does nothing if a
    /// crash has interrupted the request, and tries again later if it is stalled.
    pub(crate) fn complete/*>complete_disk_request*/(&self, host: usize, operation: u64) {
        let completed = self.0.with(|world| {
            let HostState { underway: in_flight, disk, .. } = &world.hosts[host];
            if in_flight.get(&operation)?.is_held_up(disk) {
                world.after(HELD_POLL, Event::Disk { host, operation });
                return None;
            }
            let host = &mut world.hosts[host];
            let in_flight = host.underway.remove(&operation)?;
            let removals = in_flight.removals(host);
            let result = carry_out(
                &in_flight.request,
                in_flight.breaks,
                &mut host.disk,
                &mut world.random,
            );
            Some((in_flight, result, removals))
        });
        if let Some((in_flight, result, removals)) = completed {
            self.tell_removals(host, &removals);
            // The caller may have dropped its future.
            let _ = in_flight.done.send(result);
        }
    }
}
