//! Small log options for all workloads, and the assignment of journals to cores for logs that run
//! without a node.

use std::io;
use std::path::Path;
use std::time::Duration;

use corelog_base::{CoreId, GroupId, Random};
use corelog_cluster::core_of;
use corelog_log::{
    BulkOptions, Durability, Error, JournalId, JournalOptions, Options, Scan, ScrubOptions, Share,
    retire, scan,
};
use corelog_rt::Runtime;

pub(crate) use corelog_simkafka::DIR;

/// Returns log options so small that a short run fills the journals, caches and budgets, and causes
/// bulk writes.
pub(crate) fn small_options/*>small_log_options*/() -> Options {
    Options {
        dir: DIR.into(),
        journal: JournalOptions {
            file_bytes: 1 << 20,
            files_max: 4,
            prewrite_bytes: 256 << 10,
            ..JournalOptions::default()
        },
        tail_cache_bytes_max: 128 << 10,
        unsettled_bytes_max: 2 << 20,
        block_cache_bytes_max: 256 << 10,
        disk_reserve_bytes: 1 << 20,
        settle_bytes: 64 << 10,
        bulk: BulkOptions {
            entry_bytes_min: 256,
            bytes_per_second_min: 32 << 10,
            bytes_ahead_min: 1 << 10,
        },
        compaction_bytes_max: 4 << 10,
        segment_files_max: 16,
        scrub: ScrubOptions {
            every: Duration::from_secs(2),
            ..ScrubOptions::default()
        },
    }
}

/// Draws a durability, which is `disk` in half of the cases.
pub(crate) fn random_durability(random: &mut Random) -> Durability {
    match random.below(4) {
        0 => Durability::Written,
        1 => Durability::Memory,
        _ => Durability::Disk,
    }
}

/// The assignment of journals to cores, which is stored in the data directory.
#[derive(Clone, Default)]
pub(crate) struct Placement/*>JournalPlacement*/ {
    /// A counter that grows whenever the number of cores changes.
    epoch: u32,
    /// The journal of each core.
    journals: Vec<JournalId>,
    /// Whether this placement differs from the stored one.
    moved/*>is_new*/: bool,
}

impl Placement {
    /// Encodes the epoch and then the journal ids, each as a little-endian `u64`.
    fn encode(&self) -> Vec<u8> {
        let mut bytes = u64::from(self.epoch).to_le_bytes().to_vec();
        for journal in &self.journals {
            bytes.extend(journal.0.to_le_bytes());
        }
        bytes
    }

    /// Decodes the output of [`Self::encode`]. Panics on a partial file.
    fn decode(bytes: &[u8]) -> Self {
        let (words, rest) = bytes.as_chunks::<8>();
        assert!(
            rest.is_empty() && !words.is_empty(),
            "the placement file is truncated"
        );
        let mut words = words.iter().map(|word| u64::from_le_bytes(*word));
        Self {
            epoch: words.next().unwrap_or(0) as u32,
            journals: words.map(JournalId).collect(),
            moved: false,
        }
    }

    /// Reads the stored placement. Returns an empty one if there is no file.
    async fn read(rt: &Runtime) -> io::Result<Self> {
        match rt.read_small(&Path::new(DIR).join("placement")).await {
            Ok(bytes) => Ok(Self::decode(&bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    /// Returns this placement if it has `core_count` journals, and otherwise one with new journals
    /// and the next epoch.
    fn for_cores(self, rt: &Runtime, core_count: u16) -> Self {
        if self.journals.len() == usize::from(core_count) {
            return self;
        }
        Self {
            epoch: self.epoch + 1,
            journals: (0..core_count).map(|_| JournalId(rt.random())).collect(),
            moved: true,
        }
    }

    /// Splits the scanned groups into one share per core.
    pub(crate) fn share_out/*>distribute*/(&self, scan: Scan) -> Vec<Share> {
        let core_count = self.journals.len() as u16;
        scan.share_out(&self.journals, self.epoch, |group| {
            owner(group.group, core_count)
        })
    }

    /// Stores a new placement, and retires the journals of the old one. Call it after every core's
    /// log is open.
    pub(crate) async fn commit(&self, rt: &Runtime) -> Result<(), Failed> {
        if self.moved {
            let path = Path::new(DIR).join("placement");
            rt.write_small(&path, self.encode()).await?;
            retire(rt, Path::new(DIR), &self.journals).await?;
        }
        Ok(())
    }
}

pub(crate) fn owner/*>owning_core*/(group: GroupId, core_count: u16) -> CoreId {
    core_of(group, core_count)
}

/// The reason why a node's logs did not open. Only a faulty disk may cause one.
#[derive(Debug)]
pub(crate) enum Failed/*>BootError*/ {
    Log(Error),
    Io(io::Error),
}

impl std::fmt::Display for Failed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Failed::Log(error) => error.fmt(f),
            Failed::Io(error) => error.fmt(f),
        }
    }
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Failed::Log(error)
    }
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Self {
        Failed::Io(error)
    }
}

/// Creates the data directory, and scans the journals of the stored placement. Returns the
/// placement for `core_count` cores, and the scan.
pub(crate) async fn find/*>scan_data_dir*/(rt: &Runtime, core_count: u16) -> Result<(Placement, Scan), Failed> {
    let dir = Path::new(DIR);
    rt.create_dir_all(dir).await?;
    rt.sync_dir(Path::new("/")).await?;
    let stored = Placement::read(rt).await?;
    // A kill may have come between the rename of the placement file and the flush of its directory.
    rt.sync_dir(dir).await?;
    retire(rt, dir, &stored.journals).await?;
    let scanned = scan(rt, dir, &stored.journals).await?;
    Ok((stored.for_cores(rt, core_count), scanned))
}
