//! A start waits for space on the disk. Only a file system that can never suffice ends it.

use std::fmt::Display;
use std::io;
use std::time::Duration;

use corelog_admin::http::Board;
use corelog_log::is_full;
use corelog_rt::Runtime;

use crate::config::Settings;
use crate::data_dir::identity::is_placed;
use crate::error::{Context, Error};
use crate::host::checks::check_space;

/// Between two tries of one write, and of a whole start.
const WRITE_PAUSE: Duration = Duration::from_secs(1);
const START_PAUSE: Duration = Duration::from_secs(3);

/// Repeats a write until the disk has room for it. Each try must write its whole file again.
pub(crate) async fn repeat<T>(
    rt: &Runtime,
    name: &str,
    write: impl AsyncFn() -> io::Result<T>,
) -> io::Result<T> {
    loop {
        match write().await {
            Err(error) if is_full(&error) => say(&format!("write {name}: {error}")),
            done => return done,
        };
        rt.sleep(WRITE_PAUSE).await;
    }
}

/// The same for a step of the process that comes before the node.
pub(crate) async fn repeat_step<T>(step: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
    loop {
        match step() {
            Err(error) if error.is_disk_full() => say(&error),
            done => return done,
        };
        Runtime::housekeeping().sleep(WRITE_PAUSE).await;
    }
}

/// Names the write that has found no space, until the start is to be tried again.
pub(crate) async fn pause(rt: &Runtime, board: &Board, error: &Error) {
    board.set_unready(Some(say(error)));
    rt.sleep(START_PAUSE).await;
}

/// Waits until the disk has room for a first start. A later start goes on with any disk, so that it can delete.
///
/// # Errors
/// The whole file system is too small.
pub(crate) async fn wait_for_first_start(
    rt: &Runtime,
    board: &Board,
    settings: &Settings,
    cores: u16,
) -> Result<(), Error> {
    while !is_placed(rt, &settings.data).await {
        let space = rt.space(&settings.data).await;
        let space = space.context("look at the free space")?;
        let Err(error) = check_space(settings, cores, space.free_bytes) else {
            break;
        };
        if check_space(settings, cores, space.total_bytes).is_err() {
            return Err(error.hint(format!(
                ": this file system has only {} MiB in all",
                space.total_bytes >> 20
            )));
        }
        board.set_unready(Some(say(&error)));
        rt.sleep(WRITE_PAUSE).await;
    }
    Ok(())
}

fn say(reason: &dyn Display) -> String {
    let words = format!("the start waits for space: {reason}");
    tracing::warn!("{words}");
    words
}
