//! Prints the seed of a simulation with each panic of its thread.
//!
//! A hook prints it before anything unwinds. So it is also seen if the process aborts: by its profile, or by a second
//! panic in a destructor.

use std::cell::Cell;
use std::panic;
use std::sync::Once;

thread_local! {
    /// Stays after the simulation has ended, because checkers run then.
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Makes `seed` the one that this thread's panics name.
pub(crate) fn remember(seed: u64) {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let others = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            others(info);
            if let Some(seed) = SEED.get() {
                eprintln!("the simulation has seed {seed}");
            }
        }));
    });
    SEED.set(Some(seed));
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    use crate::{Options, Sim};

    const CHILD: &str = "SEED_REPORT_CHILD";

    /// A panic can't unwind out of it.
    extern "C" fn abort_by_a_panic() {
        panic!("on purpose");
    }

    #[test]
    fn a_panic_that_aborts_names_its_seed() {
        if std::env::var_os(CHILD).is_some() {
            let sim = Sim::new(4711, Options::default());
            sim.block_on(&sim.add_host(), async { abort_by_a_panic() });
        }
        let child = Command::new(std::env::current_exe().unwrap())
            .args(["a_panic_that_aborts_names_its_seed", "--nocapture"])
            .env(CHILD, "1")
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&child.stderr);
        assert!(child.status.signal().is_some(), "{said}");
        assert!(said.contains("the simulation has seed 4711"), "{said}");
    }
}
