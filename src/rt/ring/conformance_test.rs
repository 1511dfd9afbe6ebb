//! Runs the conformance suite on the ring runtime.

use std::time::Duration;

use crate::conformance::{self, Harness, conformance_tests};
use crate::real_host::{self, RealHost};
use crate::{CommitMode, RuntimeKind, RuntimeOptions};

fn ring(spin: bool, commit: CommitMode) -> RealHost {
    RealHost::new(RuntimeKind::Ring, RuntimeOptions { spin, commit })
}

mod parked {
    use super::*;
    conformance_tests!(ring(false, CommitMode::LinkedFlush));

    #[test]
    fn threads_wake_a_core() {
        conformance::threads_wake_a_core(&ring(false, CommitMode::LinkedFlush));
    }

    #[test]
    fn wakers_outlive_their_core() {
        conformance::wakers_outlive_their_core(&ring(false, CommitMode::LinkedFlush));
    }

    #[test]
    fn exhausted_descriptors_are_an_error() {
        let name = "ring::conformance_test::parked::exhausted_descriptors_are_an_error";
        real_host::assert_passes_in_child(name, || {
            let ring = ring(false, CommitMode::LinkedFlush);
            conformance::exhausted_descriptors_are_an_error(&ring);
        });
    }
}

#[test]
fn a_panic_in_a_task_ends_the_process() {
    let name = "ring::conformance_test::a_panic_in_a_task_ends_the_process";
    real_host::assert_aborts_in_child(name, || {
        ring(false, CommitMode::LinkedFlush).run(1, |rt| async move {
            rt.spawn(async { panic!("on purpose") });
            rt.sleep(Duration::from_secs(60)).await;
        });
    });
}

#[test]
fn a_short_write_is_continued_and_its_failure_reported() {
    let name = "ring::conformance_test::a_short_write_is_continued_and_its_failure_reported";
    real_host::assert_passes_in_child(name, || {
        for commit in [CommitMode::LinkedFlush, CommitMode::Dsync] {
            real_host::a_short_write_is_continued_and_its_failure_reported(&ring(false, commit));
        }
    });
}

mod spinning {
    use super::*;
    conformance_tests!(ring(true, CommitMode::Dsync));
}
