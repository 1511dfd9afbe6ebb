//! Runs the conformance suite of all runtimes against the simulator.

use std::any::Any;
use std::cell::Cell;
use std::future::Future;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::CoreId;
use corelog_rt::Runtime;

use crate::conformance::{self, Harness, conformance_tests};
use crate::{Host, Sim, SimOptions, Simulated as _};

/// The conformance harness for the simulator. The field is the seed.
struct Simulated(u64);

/// Makes the host's file descriptors available again when dropped.
struct ExhaustionGuard(Host);

impl Drop for ExhaustionGuard {
    fn drop(&mut self) {
        self.0.exhaust_descriptors(false);
    }
}

impl Harness for Simulated {
    fn run<F, Fut>(&self, cores: u16, main: F)
    where
        F: Fn(Runtime) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + 'static,
    {
        let sim = Sim::new(self.0, SimOptions::default());
        let host = sim.add_host();
        let finished_cores = Rc::new(Cell::new(0));

        for core in (0..cores).map(CoreId) {
            let rt = host.runtime(core);
            let task_rt = rt.clone();
            let finished_cores = finished_cores.clone();
            let future = main(rt.clone());
            rt.spawn(async move {
                future.await;
                finished_cores.set(finished_cores.get() + 1);
                task_rt.host().stop_core(task_rt.core());
            });
        }

        while finished_cores.get() < cores {
            assert!(sim.step(), "deadlock");
        }
        sim.shut_down();
    }

    fn dir(&self) -> PathBuf {
        PathBuf::from("/data/files")
    }

    fn exhaust_descriptors(rt: &Runtime) -> Box<dyn Any> {
        let host = rt.host();
        host.exhaust_descriptors(true);
        Box::new(ExhaustionGuard(host))
    }
}

conformance_tests!(Simulated(7));

#[test]
fn exhausted_descriptors_are_an_error() {
    conformance::exhausted_descriptors_are_an_error(&Simulated(7));
}

#[test]
fn wakers_outlive_their_core() {
    conformance::wakers_outlive_their_core(&Simulated(7));
}

#[test]
fn the_turn_time_lags_behind_work_and_is_not_counted_as_a_read() {
    const WORK: Duration = Duration::from_millis(20);

    Simulated(7).run(1, |rt| async move {
        let start = rt.turn_time();
        rt.sim().spend(WORK);
        assert_eq!(rt.turn_time(), start);

        rt.sleep_until(start + 2 * WORK).await;
        assert_eq!(rt.host().work().clock_reads, 0);

        rt.sim().spend(WORK);
        assert!(rt.now() >= start + 3 * WORK);
        rt.sleep(WORK).await;
        assert_eq!(rt.host().work().clock_reads, 2);
    });
}
