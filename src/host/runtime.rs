//! Selects the I/O runtime for this host, and the way in which it makes writes durable.

use std::path::Path;

use corelog_config::NodeSettings;
use corelog_node_error::{Context, Error};
use corelog_rt::{CommitMode, RuntimeChoice, RuntimeKind, choose_runtime};

/// The file in the data directory that stores the commit mode, as one of the following words.
const COMMIT_MODE_FILE: &str = "commit-mode";
const DSYNC: &str = "dsync";
const LINKED: &str = "linked-flush";
/// The word of versions up to 0.5.0, which compared only latencies, and took this mode in a tie.
const LINKED_BY_LATENCY: &str = "linked";

/// Returns a copy of the settings with the runtime that the cores will use. Logs a warning if it
/// falls back to epoll because io_uring is unavailable.
///
/// # Errors
/// If the host doesn't support the configured runtime. The message explains how to enable it.
pub fn with_selected_runtime(
    settings: &NodeSettings,
    core_count: usize,
) -> Result<NodeSettings, Error> {
    let (runtime, warning) = select_runtime(settings, core_count)?;
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }

    let mut settings = settings.clone();
    settings.runtime = Some(runtime);
    Ok(settings)
}

/// Returns the runtime that the cores would use, with a warning if it is the fallback.
///
/// # Errors
/// As for [`with_selected_runtime`].
pub fn select_runtime(
    settings: &NodeSettings,
    core_count: usize,
) -> Result<(RuntimeKind, Option<String>), Error> {
    let choice = choose_runtime(settings.runtime, core_count).map_err(|missing| {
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

/// Returns the commit mode that costs less on this disk: a write with a linked flush, or a DSYNC
/// write. The mode is measured once, and cached in the file `commit-mode` in the data directory.
/// Deleting the file repeats the measurement.
pub fn commit_mode(settings: &NodeSettings) -> Result<CommitMode, Error> {
    if settings.runtime() == RuntimeKind::Glommio {
        return Ok(CommitMode::default());
    }

    let dir = &settings.data_dir;
    let stored = std::fs::read_to_string(dir.join(COMMIT_MODE_FILE)).unwrap_or_default();
    let is_epoll = settings.runtime() == RuntimeKind::Epoll;
    match stored.trim() {
        DSYNC => Ok(CommitMode::Dsync),
        LINKED => Ok(CommitMode::LinkedFlush),
        LINKED_BY_LATENCY if is_epoll => Ok(CommitMode::LinkedFlush),
        // A node that has data must start even if its disk has no space for the measurement.
        LINKED_BY_LATENCY => Ok(measure_commit_mode(dir).unwrap_or(CommitMode::LinkedFlush)),
        // epoll writes on a thread, where a DSYNC write is one system call instead of two. Don't
        // cache this choice, so that a later start with `ring` still measures.
        _ if is_epoll => Ok(CommitMode::Dsync),
        _ => measure_commit_mode(dir),
    }
}

/// Measures the commit modes in a data directory, and stores the choice there.
fn measure_commit_mode(dir: &Path) -> Result<CommitMode, Error> {
    let mode = corelog_rt::probe_commit_mode(dir);
    let mode = mode.with_context(|| format!("measure {}", dir.display()))?;

    let word = match mode {
        CommitMode::LinkedFlush => LINKED,
        CommitMode::Dsync => DSYNC,
    };
    let path = dir.join(COMMIT_MODE_FILE);
    corelog_rt::write_small(&path, format!("{word}\n").as_bytes())
        .with_context(|| format!("write {}", path.display()))?;
    Ok(mode)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the file `commit-mode` after a start that has found this word in it.
    fn word_after_start(word: &str) -> String {
        let dir = std::env::temp_dir().join(format!("corelog-commit-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join(COMMIT_MODE_FILE), word).unwrap();
        let mut settings = NodeSettings::default();
        settings.data_dir = dir.clone();

        commit_mode(&settings).unwrap();

        let stored = std::fs::read_to_string(dir.join(COMMIT_MODE_FILE)).unwrap();
        std::fs::remove_dir_all(&dir).unwrap();
        stored.trim().to_owned()
    }

    #[test]
    fn only_a_linked_flush_that_was_chosen_by_latency_is_measured_again() {
        assert_eq!(word_after_start(DSYNC), DSYNC);
        assert_eq!(word_after_start(LINKED), LINKED);
        assert!([DSYNC, LINKED].contains(&word_after_start(LINKED_BY_LATENCY).as_str()));
    }
}
