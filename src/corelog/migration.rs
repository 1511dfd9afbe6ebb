//! `corelog security migrate`: transfers the settings directory from the service's user to root.
//!
//! Earlier packages gave that directory to the service's user, because the node renews its
//! certificate there. Root only creates the new directory and changes the owner of the old one. The
//! files are moved as the service's user. The owner changes last, so the next run resumes an
//! interrupted migration.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use clap::Args;
use corelog_cli::{CommandError, FileOwner, print};
use corelog_config::SettingsLoader;
use corelog_enrolment::stored_feature_level;
use corelog_node::FEATURE_LEVEL_MIN;
use corelog_tls::authority::SecurityDir;

use crate::serve::{env_variables, invalid_settings};
use crate::tuning::PACKAGE_WORKING_DIR;

/// The mode bits that let other users list and enter a directory.
const OTHERS_READ_EXECUTE: u32 = 0o005;
/// The mode bits that let the group list and enter a directory.
const GROUP_READ_EXECUTE: u32 = 0o050;

/// The arguments of `corelog security migrate`.
#[derive(Args)]
pub(crate) struct MigrateArgs {
    /// The new directory for the node's files.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/corelog-security")]
    to: PathBuf,
}

impl MigrateArgs {
    /// Moves the node's files out of `dir`, and makes root its owner. Does nothing if root already
    /// owns it, or if a release that needs the directory may still start on the data.
    pub(crate) fn run(self, dir: &SecurityDir) -> Result<(), CommandError> {
        let io_failure = |path: &Path, error: io::Error| {
            CommandError::refused(format!("{}: {error}", path.display()))
        };

        let from = dir.path();
        let to = std::path::absolute(self.to).map_err(CommandError::usage)?;
        let (handle, metadata) =
            open_dir_no_follow(from).map_err(|error| io_failure(from, error))?;
        if metadata.uid() == 0 {
            return Ok(());
        }

        let owner = FileOwner::for_directory(dir);
        let shown = from.display();
        if owner.run_as(|| read_feature_level(&from.join("corelog.toml")))? < FEATURE_LEVEL_MIN {
            return print(&format!(
                "{shown} stays the service's until the node has started with this version.\n"
            ));
        }

        let permits = |bits: u32| metadata.mode() & bits == bits;
        if !permits(OTHERS_READ_EXECUTE) && (metadata.gid() == 0 || !permits(GROUP_READ_EXECUTE)) {
            return Err(CommandError::refused(format!(
                "the service could not read {shown} if root owned it: chmod 755 {shown}"
            )));
        }

        // Only the owner keeps write permission.
        let mode = Permissions::from_mode(metadata.mode() & 0o755);
        create_dir_like(&to, &metadata, mode.clone()).map_err(|error| io_failure(&to, error))?;
        owner.run_as(|| dir.move_files(&to).map_err(CommandError::refused))?;

        let chowned =
            handle.set_permissions(mode.clone()).and_then(|()| fchown(&handle, Some(0), None));
        // Set the mode again, because the user could change it until the owner changed.
        chowned
            .and_then(|()| handle.set_permissions(mode))
            .map_err(|error| io_failure(from, error))?;

        print(&format!(
            "{shown} belongs to root now, and the node's files are in {}.\n",
            to.display()
        ))
    }
}

/// Returns the feature level stored in the data directory that the file `config` names.
fn read_feature_level(config: &Path) -> Result<u16, CommandError> {
    let mut sources = SettingsLoader::default();
    sources.load_file(config);
    sources.load_env(env_variables().into_iter());
    let settings = sources.finish_unchecked().map_err(|errors| invalid_settings(&errors))?;
    stored_feature_level(&settings, Path::new(PACKAGE_WORKING_DIR)).map_err(CommandError::refused)
}

/// Opens a directory, and returns it with its metadata. Rejects a symbolic link, even one that
/// appears between the check and the open.
fn open_dir_no_follow(path: &Path) -> io::Result<(File, Metadata)> {
    // `components` strips a trailing slash, with which the kernel would follow a link.
    let named = path.components().as_path().symlink_metadata()?;
    if named.is_dir() {
        let handle = File::open(path)?;
        let opened = handle.metadata()?;
        if (opened.dev(), opened.ino()) == (named.dev(), named.ino()) {
            return Ok((handle, opened));
        }
    }

    Err(io::Error::other("it is a link or a file, so nothing was changed"))
}

/// Creates a directory with the owner and group of `template`. An existing directory is reused if
/// it is empty or already has that owner.
fn create_dir_like(path: &Path, template: &Metadata, mode: Permissions) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }

    let (handle, metadata) = open_dir_no_follow(path)?;
    if metadata.uid() != template.uid() && path.read_dir()?.next().is_some() {
        return Err(io::Error::other("it holds another user's files"));
    }

    fchown(&handle, Some(template.uid()), Some(template.gid()))?;
    handle.set_permissions(mode)?;
    // Flush the parent, so that the new directory survives a power loss.
    File::open(path.join(".."))?.sync_all()
}
