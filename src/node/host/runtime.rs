//! Selects the I/O runtime for this host, and the way in which it makes writes durable.

use corelog_rt::{CommitMode, RuntimeChoice, RuntimeKind, choose_runtime};

use crate::config::NodeSettings;
use crate::error::{Context, Error};

/// Returns a copy of the settings with the runtime that the cores will use. Logs a warning if it
/// falls back to epoll because io_uring is unavailable.
///
/// # Errors
/// If the host doesn't support the configured runtime. The message explains how to enable it.
pub(crate) fn with_selected_runtime(settings: &NodeSettings) -> Result<NodeSettings, Error> {
    let (runtime, warning) = select_runtime(settings)?;
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }

    Ok(NodeSettings {
        runtime: Some(runtime),
        ..settings.clone()
    })
}

/// Returns the runtime that the cores would use, with a warning if it is the fallback.
///
/// # Errors
/// As for [`with_selected_runtime`].
pub(crate) fn select_runtime(
    settings: &NodeSettings,
) -> Result<(RuntimeKind, Option<String>), Error> {
    let choice = choose_runtime(settings.runtime).map_err(|missing| {
        if missing.concerns_io_uring() {
            Error::new(missing).hint(". `--runtime epoll` runs without io_uring")
        } else {
            Error::new(missing)
        }
    })?;

    let warning = match &choice {
        RuntimeChoice::Preferred(_) => None,
        RuntimeChoice::Fallback(reason) => Some(format!(
            "using the epoll runtime, which is as durable and takes more CPU per request, because {reason}"
        )),
    };
    Ok((choice.kind(), warning))
}

/// Returns the commit mode that is faster on this disk: a write with a linked flush, or a DSYNC
/// write. The mode is measured once, and cached in the file `commit-mode` in the data directory.
/// Deleting the file repeats the measurement.
pub(crate) fn commit_mode(settings: &NodeSettings) -> Result<CommitMode, Error> {
    if settings.runtime() == RuntimeKind::Glommio {
        return Ok(CommitMode::default());
    }

    let path = settings.data_dir.join("commit-mode");
    match std::fs::read_to_string(&path).as_deref().map(str::trim) {
        Ok("linked") => return Ok(CommitMode::LinkedFlush),
        Ok("dsync") => return Ok(CommitMode::Dsync),
        // epoll writes on a thread, where a DSYNC write is one system call instead of two. Don't
        // cache this choice, so that a later start with `ring` still measures.
        _ if settings.runtime() == RuntimeKind::Epoll => return Ok(CommitMode::Dsync),
        _ => {}
    }

    let mode = corelog_rt::probe_commit_mode(&settings.data_dir);
    let mode = mode.with_context(|| format!("measure {}", settings.data_dir.display()))?;

    let text = match mode {
        CommitMode::LinkedFlush => "linked\n",
        CommitMode::Dsync => "dsync\n",
    };
    std::fs::write(&path, text).with_context(|| format!("write {}", path.display()))?;
    Ok(mode)
}
