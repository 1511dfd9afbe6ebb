//! Reports the failures of a command that continues after a refused item.

use corelog_client::Error;

use super::error::{CommandError, EXIT_PARTIAL};
use super::terminal::escape_line;

/// Converts the client's error for one item. `action` and `name` go before a message that doesn't
/// name the item.
pub(crate) fn item_failure(action: &str, name: &str, error: &Error) -> CommandError {
    let mut failure = CommandError::from_client_error(error);
    if !error.mentions(name) {
        failure.message = escape_line(&format!("{action} {name}: {error}"));
    }
    failure
}

/// Fails with one line per failure and the hint of the first, unless there are none. The exit code
/// is [`EXIT_PARTIAL`] if other items succeeded.
pub(crate) fn combine_failures(
    success_count: usize,
    failures: Vec<CommandError>,
) -> Result<(), CommandError> {
    let mut failures = failures.into_iter();
    let Some(mut combined) = failures.next() else {
        return Ok(());
    };

    for failure in failures {
        combined.message.extend(["\ncorelog: ", &failure.message]);
    }
    if success_count > 0 {
        combined.code = EXIT_PARTIAL;
    }
    Err(combined)
}
