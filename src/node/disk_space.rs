//! Makes startup wait for free disk space. It fails only if the whole file system is too small.

use std::fmt::Display;
use std::io;
use std::path::Path;
use std::time::Duration;

use corelog_admin::http::HttpState;
use corelog_config::NodeSettings;
use corelog_data_dir::identity::has_placement_file;
use corelog_host::checks::check_space;
use corelog_log::is_out_of_space;
use corelog_node_error::{Context, Error};
use corelog_rt::Runtime;

/// The pause before a write is retried on a full disk.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The pause before the whole startup is retried on a full disk.
const RESTART_DELAY: Duration = Duration::from_secs(3);

/// Retries a write while the disk is full. Each attempt must write its whole file again. `name` is
/// the file's name for the log.
pub(crate) async fn retry_write<T>(
    rt: &Runtime,
    name: &str,
    write: impl AsyncFn() -> io::Result<T>,
) -> io::Result<T> {
    loop {
        match write().await {
            Err(error) if is_out_of_space(&error) => log_waiting(&format!("write {name}: {error}")),
            result => return result,
        };
        rt.sleep(WRITE_RETRY_DELAY).await;
    }
}

/// Retries a blocking step while the disk is full. It is for the steps before the node runs.
pub(crate) async fn retry_while_disk_full<T>(
    step: impl Fn() -> Result<T, Error>,
) -> Result<T, Error> {
    loop {
        match step() {
            Err(error) if error.is_disk_full() => log_waiting(&error),
            result => return result,
        };
        Runtime::housekeeping().sleep(WRITE_RETRY_DELAY).await;
    }
}

/// Reports a full disk to the log and to `/ready`, then sleeps for [`RESTART_DELAY`].
pub(crate) async fn pause_before_restart(rt: &Runtime, http_state: &HttpState, error: &Error) {
    http_state.set_unready_reason(Some(log_waiting(error)));
    rt.sleep(RESTART_DELAY).await;
}

/// Waits until the disk has enough free space for a first start. A later start doesn't wait, so
/// that it can delete data.
///
/// # Errors
/// If the whole file system is too small.
pub(crate) async fn wait_for_first_start(
    rt: &Runtime,
    http_state: &HttpState,
    settings: &NodeSettings,
    cores: u16,
) -> Result<(), Error> {
    while !has_placement_file(rt, &settings.data_dir).await {
        let Some(error) = find_lack_of_space(rt, settings, &settings.data_dir, cores).await? else {
            break;
        };
        http_state.set_unready_reason(Some(log_waiting(&error)));
        rt.sleep(WRITE_RETRY_DELAY).await;
    }

    Ok(())
}

/// Returns the reason why a first start must wait for space, if any. `dir` is an existing directory
/// on the data directory's file system.
///
/// # Errors
/// If the whole file system is too small.
pub(crate) async fn find_lack_of_space(
    rt: &Runtime,
    settings: &NodeSettings,
    dir: &Path,
    cores: u16,
) -> Result<Option<Error>, Error> {
    let space = rt.space(dir).await.context("query the free disk space")?;
    let Err(error) = check_space(settings, cores, space.free_bytes) else {
        return Ok(None);
    };

    // Waiting is useless if even the empty file system would be too small.
    if check_space(settings, cores, space.total_bytes).is_err() {
        return Err(error
            .hint(format!(": this file system has only {} MiB in all", space.total_bytes >> 20)));
    }
    Ok(Some(error))
}

/// Logs that startup waits for disk space, and returns that message.
fn log_waiting(reason: &dyn Display) -> String {
    let message = format!("the start waits for space: {reason}");
    tracing::warn!("{message}");
    message
}
