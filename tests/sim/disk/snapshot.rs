//! Files as they were at one moment. They share their pages with the disk, so they cost little.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::content::Content;
use super::device::Disk;
use super::image::{Image, PAGE_BYTES};
use super::tree::Inode;

/// One file as it was read at one moment.
#[derive(Clone)]
pub struct StoredFile {
    pub path: PathBuf,
    image: Image,
}

impl StoredFile {
    /// Its pages of 4 KiB that are not all zeros, in their order.
    pub fn pages(&self) -> impl Iterator<Item = Rc<[u8; PAGE_BYTES]>> {
        let count = self.image.bytes().div_ceil(PAGE_BYTES as u64) as usize;
        (0..count).filter_map(|index| self.image.page_at(index))
    }
}

/// All that a disk gave to readers at one moment: a backup, or the snapshot of a virtual machine's disk.
#[derive(Clone)]
pub struct Snapshot {
    /// Each stands behind the folder that it is in.
    folders: Vec<PathBuf>,
    files: Vec<StoredFile>,
}

impl Disk {
    pub fn snapshot(&self) -> Snapshot {
        let named = self.tree.walk().into_iter();
        let folders = named.filter(|(_, inode)| self.tree.is_dir(*inode));
        Snapshot {
            folders: folders.map(|(path, _)| path).collect(),
            files: self.stored_below(Path::new("/")),
        }
    }

    /// The disk has these files and no others, all of them durable. No process may use it meanwhile.
    pub fn restore(&mut self, snapshot: &Snapshot) {
        self.replace();
        let fits = "the names of a snapshot fit together";
        for folder in &snapshot.folders {
            self.tree.create_dir_all(folder).expect(fits);
        }
        for file in &snapshot.files {
            let inode = self.tree.create(&file.path).expect(fits);
            self.files
                .insert(inode.0, Content::flushed(file.image.clone()));
        }
        let folders = snapshot.folders.iter().map(PathBuf::as_path);
        for folder in folders.chain([Path::new("/")]) {
            self.tree.sync_dir(folder).expect(fits);
        }
    }

    /// The files in a folder and below it, sorted by path.
    pub fn stored_below(&self, folder: &Path) -> Vec<StoredFile> {
        let named = self.tree.walk_below(folder).into_iter();
        let files = named.filter_map(|(path, inode)| self.stored_as(path, inode));
        files.collect()
    }

    pub(crate) fn stored(&self, path: &Path) -> Option<StoredFile> {
        self.stored_as(path.to_owned(), self.tree.find(path).ok()?)
    }

    /// None if the file has at most so many bytes, or no name.
    pub(crate) fn longer_than(&self, inode: Inode, bytes: u64) -> Option<StoredFile> {
        let content = self.files.get(&inode.0);
        content.filter(|content| content.now().bytes() > bytes)?;
        let mut named = self.tree.walk().into_iter();
        let (path, _) = named.find(|(_, other)| *other == inode)?;
        self.stored_as(path, inode)
    }

    /// None for a folder.
    fn stored_as(&self, path: PathBuf, inode: Inode) -> Option<StoredFile> {
        let content = self.files.get(&inode.0);
        let image = content.map(|content| content.now().clone());
        (!self.tree.is_dir(inode)).then(|| StoredFile {
            path,
            image: image.unwrap_or_default(),
        })
    }
}
