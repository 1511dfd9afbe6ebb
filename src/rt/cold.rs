//! Cold file work in blocking calls, run on a core's [`Blocking`](crate::blocking) thread.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use corelog_base::ColdSort;

use crate::{DirEntry, OpenMode, Space, sys};

/// The least alignment of positions and lengths in direct I/O, in bytes.
const ALIGNMENT_MIN: u32 = 4096;
/// The most: segments are read in pieces that begin at multiples of this.
const ALIGNMENT_MAX: u32 = 64 << 10;
/// Whole physical blocks save the disk a read before each write. Above this they cost more than that:
/// each flush would write so much.
const PHYSICAL_BLOCK_MAX: u32 = 16 << 10;

/// How long a file that a killed process still writes is waited for.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(3);
const LOCK_LOOK_EVERY: Duration = Duration::from_millis(1);

/// Opens for direct I/O and finds the alignment that the file asks for.
pub(crate) fn open(path: &Path, mode: OpenMode) -> io::Result<(OwnedFd, u32)> {
    let file = OpenOptions::new()
        .read(true)
        .write(mode != OpenMode::Read)
        .create_new(mode == OpenMode::CreateNew)
        .custom_flags(libc::O_DIRECT | libc::O_CLOEXEC)
        .open(path)?;
    if mode != OpenMode::Read {
        take(&file)?;
    }
    let alignment = alignment(&file)?;
    Ok((OwnedFd::from(file), alignment))
}

/// Locks a file that is to be written. A process that was killed is gone before its ring is torn
/// down: until its last write has ended, the kernel keeps the file, and with it this lock.
fn take(file: &File) -> io::Result<()> {
    let deadline = Instant::now() + LOCK_WAIT_MAX;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(()),
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) if Instant::now() >= deadline => {
                let held = "the file is open for writing elsewhere";
                return Err(io::Error::new(io::ErrorKind::ResourceBusy, held));
            }
            Err(TryLockError::WouldBlock) => thread::sleep(LOCK_LOOK_EVERY),
        }
    }
}

/// A file without a name, which is gone when it is closed.
pub(crate) fn nameless(folder: &Path, bytes: &[u8]) -> io::Result<File> {
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(libc::O_TMPFILE | libc::O_CLOEXEC)
        .open(folder)?;
    file.write_all(bytes)?;
    Ok(file)
}

fn alignment(file: &File) -> io::Result<u32> {
    let direct = sys::direct_io_alignment(file).unwrap_or(0);
    let block = physical_block(file.metadata()?.dev()).unwrap_or(0);
    aligned(direct, block)
}

/// What direct I/O needs, and a physical block if that is not too large. 0 is unknown.
fn aligned(direct: u32, block: u32) -> io::Result<u32> {
    let needed = ALIGNMENT_MIN.max(direct);
    if !needed.is_power_of_two() || needed > ALIGNMENT_MAX {
        return Err(io::Error::other(format!(
            "direct I/O on this file needs an alignment of {needed} bytes; a power of two up to \
             {ALIGNMENT_MAX} is supported"
        )));
    }
    if block.is_power_of_two() && block <= PHYSICAL_BLOCK_MAX {
        Ok(needed.max(block))
    } else {
        Ok(needed)
    }
}

/// The physical block of the disk under `path`, in bytes, if writes are not padded to it. Such a disk rewrites
/// neighbouring bytes with each write.
pub fn oversized_physical_block(path: &Path) -> Option<u32> {
    let block = physical_block(fs::metadata(path).ok()?.dev())?;
    (block > PHYSICAL_BLOCK_MAX).then_some(block)
}

/// None where the file system has no block device of its own (overlay, tmpfs, network).
fn physical_block(device: u64) -> Option<u32> {
    let node = PathBuf::from(format!(
        "/sys/dev/block/{}:{}",
        libc::major(device),
        libc::minor(device)
    ));
    // A partition has no queue; the disk above it has.
    ["queue", "../queue"].iter().find_map(|queue| {
        let text = fs::read_to_string(node.join(queue).join("physical_block_size")).ok()?;
        text.trim().parse().ok()
    })
}

pub(crate) fn remove_dir_all(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

pub(crate) fn read_dir(path: &Path) -> io::Result<Vec<DirEntry>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let meta = match entry.metadata() {
            Ok(meta) => meta,
            // Removed between the listing and this look.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        entries.push(DirEntry {
            name: PathBuf::from(entry.file_name()),
            is_dir: meta.is_dir(),
            bytes: meta.len(),
        });
    }
    entries.cold_sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Temporary file, flush, rename, flush of the folder. A crash leaves the old file or the new
/// one, and perhaps a temporary file, which the next call replaces.
pub(crate) fn write_small(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let (Some(folder), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let folder = if folder.as_os_str().is_empty() {
        Path::new(".")
    } else {
        folder
    };
    let mut temporary = name.to_os_string();
    temporary.push(".tmp");
    let temporary = folder.join(temporary);
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    drop(file);
    fs::rename(&temporary, path)?;
    sync_dir(folder)
}

/// Of the file system that `path`, which exists, is on.
pub fn space(path: &Path) -> io::Result<Space> {
    sys::space(path)
}

/// Gives a file blocks of its own, so that writing over it takes no room: a copy that was made with
/// `cp` may share them. The bytes stay as they are.
///
/// # Errors
/// There is no room for them, or the file cannot be written.
pub fn unshare(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    sys::unshare(&file)
}

#[cfg(test)]
mod tests {
    use super::aligned;

    #[test]
    fn a_physical_block_pads_up_to_a_bound() {
        let check = |direct, block, expected| {
            assert_eq!(aligned(direct, block).ok(), expected, "{direct}, {block}");
        };
        check(0, 0, Some(4096));
        check(512, 512, Some(4096));
        check(512, 16 << 10, Some(16 << 10));
        check(512, 64 << 10, Some(4096));
        check(512, 128 << 10, Some(4096));
        check(512, 1 << 20, Some(4096));
        check(512, 3 << 12, Some(4096));
        check(16 << 10, 4096, Some(16 << 10));
        check(64 << 10, 0, Some(64 << 10));
        check(128 << 10, 0, None);
        check(3 << 12, 0, None);
    }
}
