//! Prints the seed of a simulation with each panic of its thread.
//!
//! A panic hook prints the seed before unwinding begins. It therefore also appears if the process
//! aborts, whether because of its build profile or a second panic in a destructor.

use std::cell::Cell;
use std::panic;
use std::sync::Once;

thread_local! {
    /// The seed of this thread's latest simulation. It stays set for the checkers that run later.
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Sets the seed that this thread's panics print. The first call installs the panic hook.
pub(crate) fn print_on_panic(seed: u64) {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            previous_hook(info);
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

    use crate::{Sim, SimOptions};

    /// The environment variable that marks the child process of the test.
    const CHILD: &str = "SEED_REPORT_CHILD";

    /// Aborts the process, because a panic can't unwind out of an `extern "C"` function.
    extern "C" fn abort_by_a_panic() {
        panic!("on purpose");
    }

    #[test]
    fn a_panic_that_aborts_names_its_seed() {
        if std::env::var_os(CHILD).is_some() {
            let sim = Sim::new(4711, SimOptions::default());
            sim.block_on(&sim.add_host(), async { abort_by_a_panic() });
        }

        // An abort ends the whole process, so run this test again in a child process.
        let child = Command::new(std::env::current_exe().unwrap())
            .args(["a_panic_that_aborts_names_its_seed", "--nocapture"])
            .env(CHILD, "1")
            .output()
            .unwrap();

        let stderr = String::from_utf8_lossy(&child.stderr);
        assert!(child.status.signal().is_some(), "{stderr}");
        assert!(stderr.contains("the simulation has seed 4711"), "{stderr}");
    }
}
