//! The key that ends a command which watches something.

use std::io::stdin;
use std::time::Duration;

use rustix::process::getpgrp;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcsetattr,
};

use super::common::Failure;
use super::screen::is_terminal;
use super::stop::Stop;

const READ_EVERY: Duration = Duration::from_millis(100);

/// On a terminal, `q` ends `watch`. So does a signal, after which the terminal must get its modes back too.
pub(super) async fn until_quit(
    watch: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let keyboard = match tcgetattr(stdin()) {
        Ok(former) if is_terminal() && !is_in_background() => Keyboard { former },
        _ => return watch.await,
    };
    let mut stop = Stop::listen()?;
    let signal = tokio::select! {
        ended = watch => return ended,
        () = keyboard.quit() => return Ok(()),
        signal = stop.asked() => signal,
    };
    drop(keyboard);
    // The code that a shell reports for a process which the signal has ended.
    std::process::exit(128 + signal.as_raw_value())
}

/// Restores the terminal's modes when it is dropped.
struct Keyboard {
    former: Termios,
}

impl Keyboard {
    async fn quit(&self) {
        // A read then gives the keys that were pressed, and waits for none.
        let mut modes = self.former.clone();
        modes
            .local_modes
            .remove(LocalModes::ICANON | LocalModes::ECHO);
        modes.special_codes[SpecialCodeIndex::VMIN] = 0;
        modes.special_codes[SpecialCodeIndex::VTIME] = 0;
        loop {
            let mut keys = [0u8; 64];
            // Each time, because the shell sets its own modes after Ctrl-Z.
            if set_modes(&modes)
                && rustix::io::read(stdin(), &mut keys).is_ok()
                && keys.contains(&b'q')
            {
                return;
            }
            tokio::time::sleep(READ_EVERY).await;
        }
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        set_modes(&self.former);
    }
}

/// False if the terminal is gone, or belongs to another job.
fn set_modes(modes: &Termios) -> bool {
    !is_in_background() && tcsetattr(stdin(), OptionalActions::Now, modes).is_ok()
}

/// The kernel stops such a job when it reads the terminal or sets its modes.
fn is_in_background() -> bool {
    tcgetpgrp(stdin()).is_ok_and(|group| group != getpgrp())
}
