//! Which runtime a broker takes on this host, and how that runtime commits.

use corelog_rt::{Choice, CommitMode, RuntimeKind, choose_runtime};

use crate::config::Settings;
use crate::error::{Context, Error};

/// The settings with the runtime that the cores will run on. Warns if that is epoll because io_uring is refused.
///
/// # Errors
/// What the named runtime lacks here, and how to allow it.
pub(crate) fn with_runtime(settings: &Settings) -> Result<Settings, Error> {
    let choice = choose_runtime(settings.runtime).map_err(|missing| {
        if missing.is_of_io_uring() {
            Error::new(missing).hint(". `--runtime epoll` runs without io_uring")
        } else {
            Error::new(missing)
        }
    })?;
    if let Choice::Fallback(why) = &choice {
        tracing::warn!(
            "using the epoll runtime, which is as durable and takes more CPU per request, because {why}"
        );
    }
    Ok(Settings {
        runtime: Some(choice.kind()),
        ..settings.clone()
    })
}

/// What the disk is faster with. It is found once and kept beside the data; removing the file
/// repeats the measurement.
pub(crate) fn commit_mode(settings: &Settings) -> Result<CommitMode, Error> {
    if settings.runtime() == RuntimeKind::Glommio {
        return Ok(CommitMode::default());
    }
    let path = settings.data.join("commit-mode");
    match std::fs::read_to_string(&path).as_deref().map(str::trim) {
        Ok("linked") => return Ok(CommitMode::LinkedFlush),
        Ok("dsync") => return Ok(CommitMode::Dsync),
        // On a thread, a DSYNC write is one system call instead of two. The file is left for a start on the ring to write.
        _ if settings.runtime() == RuntimeKind::Epoll => return Ok(CommitMode::Dsync),
        _ => {}
    }
    let found = corelog_rt::probe_commit(&settings.data);
    let found = found.with_context(|| format!("measure {}", settings.data.display()))?;
    let text = match found {
        CommitMode::LinkedFlush => "linked\n",
        CommitMode::Dsync => "dsync\n",
    };
    std::fs::write(&path, text).with_context(|| format!("write {}", path.display()))?;
    Ok(found)
}
