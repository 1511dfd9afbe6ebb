//! `corelog security migrate`: takes the folder of the settings away from the service's user.
//!
//! Earlier packages gave it to that user, because the node renews its certificate there. Root only makes the new folder
//! and changes the owner of the old one. The user moves the files. The change of the owner comes last, so after a kill
//! the next run goes on.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use clap::Args;
use corelog_cli::{Failure, Owner, print};
use corelog_node::{LEVEL_OF_JOIN_TOKENS, Sources, stored_level};
use corelog_tls::authority::Directory;

use crate::serve::{refused, variables};
use crate::tuning::PACKAGE_FOLDER;

#[derive(Args)]
pub(crate) struct Migrate {
    /// The new folder of the node's files.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/corelog-security")]
    to: PathBuf,
}

impl Migrate {
    pub(crate) fn run(self, dir: &Directory) -> Result<(), Failure> {
        let failed =
            |path: &Path, e: io::Error| Failure::refused(format!("{}: {e}", path.display()));
        let from = dir.path();
        let to = std::path::absolute(self.to).map_err(Failure::usage)?;
        let (folder, found) = open_folder(from).map_err(|e| failed(from, e))?;
        if found.uid() == 0 {
            return Ok(());
        }
        let owner = Owner::of_directory(dir);
        let shown = from.display();
        if owner.act(|| level(&from.join("corelog.toml")))? < LEVEL_OF_JOIN_TOKENS {
            return print(&format!(
                "{shown} stays the service's until `corelog cluster upgrade finalize`.\n"
            ));
        }
        if found.mode() & 0o005 != 0o005 && (found.gid() == 0 || found.mode() & 0o050 != 0o050) {
            return Err(Failure::refused(format!(
                "the service could not read {shown} if root owned it: chmod 755 {shown}"
            )));
        }
        let mode = Permissions::from_mode(found.mode() & 0o755);
        make_folder(&to, &found, mode.clone()).map_err(|e| failed(&to, e))?;
        owner.act(|| dir.move_files(&to).map_err(Failure::refused))?;
        let taken = folder
            .set_permissions(mode.clone())
            .and_then(|()| fchown(&folder, Some(0), None));
        // Again, because the user could change the mode until now.
        taken
            .and_then(|()| folder.set_permissions(mode))
            .map_err(|e| failed(from, e))?;
        print(&format!(
            "{shown} belongs to root now, and the node's files are in {}.\n",
            to.display()
        ))
    }
}

fn level(config: &Path) -> Result<u16, Failure> {
    let mut sources = Sources::default();
    sources.file(config);
    sources.variables(variables().into_iter());
    let settings = sources.unchecked().map_err(|wrong| refused(&wrong))?;
    stored_level(&settings, Path::new(PACKAGE_FOLDER)).map_err(Failure::refused)
}

/// Refuses a link, also one that is put there between the look and the opening.
fn open_folder(path: &Path) -> io::Result<(File, Metadata)> {
    // Without a slash at its end, which would follow a link.
    let named = path.components().as_path().symlink_metadata()?;
    if named.is_dir() {
        let folder = File::open(path)?;
        let opened = folder.metadata()?;
        if (opened.dev(), opened.ino()) == (named.dev(), named.ino()) {
            return Ok((folder, opened));
        }
    }
    Err(io::Error::other(
        "it is a link or a file, so nothing was changed",
    ))
}

/// Makes a folder for the owner of `like`, or takes an empty one.
fn make_folder(path: &Path, like: &Metadata, mode: Permissions) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(e) if e.kind() != ErrorKind::AlreadyExists => return Err(e),
        _ => {}
    }
    let (folder, found) = open_folder(path)?;
    if found.uid() != like.uid() && path.read_dir()?.next().is_some() {
        return Err(io::Error::other("it holds another user's files"));
    }
    fchown(&folder, Some(like.uid()), Some(like.gid()))?;
    folder.set_permissions(mode)?;
    File::open(path.join(".."))?.sync_all()
}
