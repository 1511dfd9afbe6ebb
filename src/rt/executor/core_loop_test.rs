//! Tests of the executor's internals, which the conformance suite can't see: what a turn runs,
//! when the clock is read, and that nothing leaks.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::CoreId;
use futures_lite::future::poll_once;

use super::{ExecutorCore, TASKS_PER_TURN_MAX, TURN_TIME_MAX};
use crate::backend::{ListenerBackend, RuntimeBackend};
use crate::blocking::BlockingThread;
use crate::executor::Executor;
use crate::ring::{RingRuntime, start};
use crate::{CorePlan, Notify, Runtime, RuntimeKind, RuntimeOptions, Stream, sys};

fn on_a_core<Fut: Future<Output = ()> + 'static>(
    main: impl Fn(RingRuntime) -> Fut + Send + Sync + 'static,
) {
    let plan = CorePlan { core: CoreId(0), cpu: None };
    start(vec![plan], RuntimeOptions::default(), main).unwrap().join();
}

/// The names of tasks, in the order of their steps.
type Steps = Rc<RefCell<Vec<&'static str>>>;

/// Creates a core without running its loop, so that the test can run single turns.
fn with_idle_core(test: impl FnOnce(&RingRuntime, &Steps)) {
    let thread = || BlockingThread::start().unwrap();
    let core = ExecutorCore::new(CoreId(0), 1, RuntimeOptions::default(), thread(), thread());
    let rt = Executor(core.unwrap());
    test(&rt, &Steps::default());
    rt.0.shutdown();
}

/// Runs a turn that can't reach its time limit, however busy the machine is. Returns its steps.
fn run_untimed_turn(rt: &RingRuntime, steps: &Steps) -> Vec<&'static str> {
    rt.0.turn_time.set(sys::monotonic() + Duration::from_secs(3600));
    rt.0.run_turn(&Cell::new(false));
    steps.take()
}

#[expect(clippy::disallowed_methods, reason = "it stands for a step that computes")]
fn hold_core(duration: Duration) {
    std::thread::sleep(duration);
}

/// Spawns two tasks that wake each other for ever, and work for `step_time` in each step.
fn spawn_ping_pong(rt: &RingRuntime, steps: &Steps, step_time: Duration) {
    let (ping, pong) = (Notify::new(), Notify::new());
    ping.notify();

    for (name, own, other) in [("pong", pong.clone(), ping.clone()), ("ping", ping, pong)] {
        let steps = Rc::clone(steps);
        rt.spawn(Box::pin(async move {
            loop {
                own.notified().await;
                steps.borrow_mut().push(name);
                hold_core(step_time);
                other.notify();
            }
        }));
    }
}

#[test]
fn woken_tasks_run_in_the_same_turn_up_to_its_limit() {
    with_idle_core(|rt, steps| {
        spawn_ping_pong(rt, steps, Duration::ZERO);
        // The first poll of `pong` only waits.
        assert_eq!(run_untimed_turn(rt, steps).len(), TASKS_PER_TURN_MAX - 1);
        assert_eq!(run_untimed_turn(rt, steps).len(), TASKS_PER_TURN_MAX);
    });
}

#[test]
fn a_long_step_is_followed_by_no_further_round() {
    with_idle_core(|rt, steps| {
        spawn_ping_pong(rt, steps, TURN_TIME_MAX);
        for expected in ["ping", "pong", "ping"] {
            rt.0.read_clock();
            rt.0.run_turn(&Cell::new(false));
            assert_eq!(steps.take(), [expected]);
        }
    });
}

#[test]
fn a_task_that_has_yielded_waits_for_the_next_turn_and_is_not_overtaken() {
    with_idle_core(|rt, steps| {
        let spawn_parent = |name, child_name| {
            let (task_rt, steps) = (rt.clone(), Rc::clone(steps));
            rt.spawn(Box::pin(async move {
                steps.borrow_mut().push(name);
                task_rt.spawn(Box::pin(async move { steps.borrow_mut().push(child_name) }));
            }));
        };

        spawn_parent("first", "first child");
        let (task_rt, task_steps) = (rt.clone(), Rc::clone(steps));
        rt.spawn(Box::pin(async move {
            loop {
                task_steps.borrow_mut().push("yields");
                task_rt.yield_now().await;
            }
        }));
        spawn_parent("last", "last child");

        assert_eq!(run_untimed_turn(rt, steps), ["first", "yields", "last", "first child"]);
        assert_eq!(run_untimed_turn(rt, steps), ["yields", "last child"]);
        assert_eq!(run_untimed_turn(rt, steps), ["yields"]);
    });
}

#[test]
fn only_the_real_clock_advances_within_a_step_and_a_sleep_starts_from_it() {
    const WORK: Duration = Duration::from_millis(20);

    on_a_core(|rt| async move {
        let start = rt.turn_time();
        hold_core(WORK);
        assert!(poll_once(rt.sleep_until(start + WORK)).await.is_none());
        assert_eq!(rt.turn_time(), start);

        rt.sleep(WORK).await;
        assert!(rt.turn_time().since(start) >= 2 * WORK);

        hold_core(WORK);
        assert!(rt.now().since(start) >= 3 * WORK);
    });
}

#[test]
fn dropped_sleeps_leave_the_timers_empty() {
    on_a_core(|rt| async move {
        for _ in 0..1000 {
            let mut sleep = Box::pin(rt.sleep(Duration::from_secs(3600)));
            assert!(poll_once(&mut sleep).await.is_none());
        }
        assert!(rt.0.timers.is_empty());
    });
}

#[test]
fn dropped_operations_leave_the_slab_empty() {
    on_a_core(|rt| async move {
        let listener = rt.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let mut accepting = Box::pin(listener.accept());
        assert!(poll_once(&mut accepting).await.is_none());
        let address = listener.local_addr().unwrap();
        let stream = rt.connect(address).await.unwrap();
        let _peer = accepting.await.unwrap();

        // More than the submission queue takes at once.
        for _ in 0..2000 {
            let mut receiving = Box::pin(stream.recv(BytesMut::with_capacity(1000)));
            assert!(poll_once(&mut receiving).await.is_none());
        }

        drop((listener, stream));
        // The read of the eventfd stays in flight as long as the core runs.
        while rt.0.reactor.in_flight() > 1 {
            rt.yield_now().await;
        }
    });
}

/// Other processes may take the CPU at any time, so each property only has to show in one of many
/// attempts.
#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn work_counts_as_busy_and_neither_parking_nor_spinning_does() {
    const SPAN: Duration = Duration::from_millis(20);

    let kinds = [RuntimeKind::Ring, RuntimeKind::Epoll];
    for (kind, spin) in kinds.into_iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        let plan = CorePlan { core: CoreId(0), cpu: None };
        let options = RuntimeOptions { spin, ..RuntimeOptions::default() };

        let main = |rt: Runtime| async move {
            let mut least_idle = Duration::MAX;
            let mut most_working = Duration::ZERO;
            for _ in 0..500 {
                let before = rt.busy_time();
                rt.sleep(SPAN).await;
                let between = rt.busy_time();
                let until = rt.now() + SPAN;
                while rt.now() < until {}

                least_idle = least_idle.min(between - before);
                most_working = most_working.max(rt.busy_time() - between);
                if least_idle < SPAN / 10 && most_working > SPAN / 4 {
                    return;
                }
            }

            panic!("idle {least_idle:?}, working {most_working:?}");
        };
        crate::start(kind, vec![plan], options, main).unwrap().join();
    }
}
