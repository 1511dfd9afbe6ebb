//! Cases for tasks, timers, fairness and shutdown.

use std::cell::{Cell, RefCell};
use std::future::{pending, ready};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_lite::future::poll_once;

use super::{
    Harness, SharedCounter, WAIT_TIMEOUT, connected_pair, loopback, receive, spawn_joinable,
    wait_until, with_timeout,
};
use corelog_rt::{
    AlignedBuf, Elapsed, OpenMode, ReusableTimer, Runtime, Stream, oneshot, timeout, timeout_at,
};

pub(crate) fn yielding_lets_every_other_task_run<H: Harness>(harness: &H) {
    const TASKS: usize = 100;

    harness.run(1, |rt| async move {
        let started = Rc::new(Cell::new(0));
        let tasks: Vec<_> = (0..TASKS)
            .map(|_| {
                let task_rt = rt.clone();
                let started = started.clone();
                spawn_joinable(&rt, async move {
                    started.set(started.get() + 1);
                    task_rt.yield_now().await;
                    assert_eq!(started.get(), TASKS, "some task has not run yet");
                })
            })
            .collect();

        for task in tasks {
            with_timeout(&rt, task).await;
        }
    });
}

pub(crate) fn what_is_computed_comes_back_and_others_run_meanwhile<H: Harness>(harness: &H) {
    harness.run(1, |rt| async move {
        let (sender, receiver) = std::sync::mpsc::channel();
        rt.spawn(async move { sender.send(()).unwrap() });

        // The work finishes only after another task of the core has run.
        let work = move || receiver.recv_timeout(WAIT_TIMEOUT).map(|()| 500_500);
        assert_eq!(with_timeout(&rt, rt.compute(work)).await.unwrap(), Ok(500_500));

        // Dropping the future of a computation is harmless.
        drop(rt.compute(|| ()));
    });
}

pub(crate) fn spawning_polls_nothing<H: Harness>(harness: &H) {
    harness.run(1, |rt| async move {
        let polled = Rc::new(Cell::new(false));
        let seen = polled.clone();
        rt.spawn(async move { seen.set(true) });
        assert!(!polled.get(), "the caller may be in the middle of a change");
        wait_until(&rt, || polled.get()).await;
    });
}

pub(crate) fn sleeps_end_in_order_and_never_early<H: Harness>(harness: &H) {
    harness.run(1, |rt| async move {
        let ended = Rc::new(RefCell::new(Vec::new()));
        let tasks: Vec<_> = [60u64, 0, 20, 40, 20]
            .into_iter()
            .map(|ms| {
                let task_rt = rt.clone();
                let ended = ended.clone();
                let limit = Duration::from_millis(ms);
                let started_at = rt.now();
                let sleep = rt.sleep(limit);
                spawn_joinable(&rt, async move {
                    sleep.await;
                    assert!(task_rt.now().since(started_at) >= limit, "woken early");
                    ended.borrow_mut().push(ms);
                })
            })
            .collect();

        for task in tasks {
            with_timeout(&rt, task).await;
        }
        assert_eq!(*ended.borrow(), [0, 20, 20, 40, 60]);
    });
}

pub(crate) fn a_deadline_is_reached_on_both_clocks<H: Harness>(harness: &H) {
    harness.run(1, |rt| async move {
        for ms in [0, 1, 20] {
            let deadline = rt.turn_time() + Duration::from_millis(ms);
            with_timeout(&rt, rt.sleep_until(deadline)).await;
            let turn_time = rt.turn_time();
            assert!(turn_time >= deadline, "woken early");

            let now = rt.now();
            assert!(turn_time <= now && now <= rt.turn_time(), "the time has gone back");
        }

        let deadline = rt.now() + Duration::from_millis(5);
        assert_eq!(timeout_at(&rt, deadline, pending::<()>()).await, Err(Elapsed));
        assert!(rt.turn_time() >= deadline);
        assert_eq!(timeout_at(&rt, deadline, ready(5)).await, Ok(5));
    });
}

pub(crate) fn dropped_sleeps_leave_nothing<H: Harness>(harness: &H) {
    harness.run(1, |rt| async move {
        for _ in 0..20 {
            let mut sleeps: Vec<_> =
                (0..1000u64).map(|n| Box::pin(rt.sleep(Duration::from_secs(3600 + n)))).collect();
            for sleep in &mut sleeps {
                assert!(poll_once(sleep).await.is_none());
            }
            drop(sleeps);
            with_timeout(&rt, rt.sleep(Duration::from_micros(100))).await;
        }

        // A sleep of the maximum duration, and one that is never polled.
        let mut eternal = Box::pin(rt.sleep(Duration::MAX));
        assert!(poll_once(&mut eternal).await.is_none());
        drop(rt.sleep(Duration::ZERO));
    });
}

pub(crate) fn a_busy_core_starves_neither_timers_nor_sockets_nor_files<H: Harness>(harness: &H) {
    let dir = harness.dir();
    harness.run(1, move |rt| {
        let dir = dir.clone();
        async move {
            rt.create_dir_all(&dir).await.unwrap();

            let stop = Rc::new(Cell::new(false));
            let busy: Vec<_> = (0..100)
                .map(|_| {
                    let task_rt = rt.clone();
                    let stop = stop.clone();
                    spawn_joinable(&rt, async move {
                        while !stop.get() {
                            task_rt.yield_now().await;
                        }
                    })
                })
                .collect();

            let (client, server) = connected_pair(&rt).await;
            let path = dir.join("busy");
            let file = with_timeout(&rt, rt.open(&path, OpenMode::CreateNew)).await.unwrap();
            let mut buf = AlignedBuf::with_capacity(file.alignment() as usize);
            buf.set_len(file.alignment() as usize);

            for _ in 0..20 {
                with_timeout(&rt, rt.sleep(Duration::from_millis(1))).await;
                with_timeout(&rt, client.send(vec![Bytes::from_static(b"ping")])).await.unwrap();
                assert_eq!(&with_timeout(&rt, receive(&server, 4)).await[..], b"ping");
                let result;
                (result, buf) = with_timeout(&rt, file.commit(buf, 0)).await;
                result.unwrap();
            }

            stop.set(true);
            for task in busy {
                with_timeout(&rt, task).await;
            }
        }
    });
}

pub(crate) fn shutdown_drops_every_task<H: Harness>(harness: &H) {
    let dropped = SharedCounter::new();
    let counter = dropped.clone();
    harness.run(2, move |rt| {
        let counter = counter.clone();
        async move {
            for _ in 0..50 {
                // One task is pending for ever, one sleeps, and one is busy.
                let guard = counter.guard();
                rt.spawn(async move {
                    pending::<()>().await;
                    drop(guard);
                });

                let guard = counter.guard();
                let sleep = rt.sleep(Duration::from_secs(3600));
                rt.spawn(async move {
                    sleep.await;
                    drop(guard);
                });

                let guard = counter.guard();
                let task_rt = rt.clone();
                rt.spawn(async move {
                    let _guard = guard;
                    loop {
                        task_rt.yield_now().await;
                    }
                });
            }
            rt.yield_now().await;

            // This task is spawned last, so it is never polled.
            let guard = counter.guard();
            rt.spawn(async move { drop(guard) });
        }
    });

    // Each of the two cores has spawned 50 times three tasks, and the last one.
    assert_eq!(dropped.count(), 2 * 151);
}

/// Wakes another task and spawns a third when it is dropped.
struct SpawnsOnDrop {
    rt: Runtime,
    wake: Option<corelog_rt::local::Sender<u8>>,
    counter: SharedCounter,
}

impl Drop for SpawnsOnDrop {
    fn drop(&mut self) {
        if let Some(wake) = self.wake.take() {
            // The other task may be gone already.
            let _ = wake.send(1);
        }

        let guard = self.counter.guard();
        self.rt.spawn(async move {
            let _guard = guard;
            pending::<()>().await;
        });
        self.counter.increment();
    }
}

pub(crate) fn shutdown_outlives_destructors_that_spawn_and_wake<H: Harness>(harness: &H) {
    let dropped = SharedCounter::new();
    let counter = dropped.clone();
    harness.run(1, move |rt| {
        let counter = counter.clone();
        async move {
            for _ in 0..20 {
                let (tx, rx) = oneshot();
                let spawns_on_drop =
                    SpawnsOnDrop { rt: rt.clone(), wake: Some(tx), counter: counter.clone() };
                let guard = counter.guard();

                rt.spawn(async move {
                    let _guard = guard;
                    rx.await;
                    pending::<()>().await;
                });
                rt.spawn(async move {
                    let _spawns_on_drop = spawns_on_drop;
                    pending::<()>().await;
                });
            }
            rt.yield_now().await;
        }
    });

    // Each round counts the waiting task, the destructor, and the task that the destructor spawns.
    assert_eq!(dropped.count(), 3 * 20);
}

pub(crate) fn shutdown_ends_operations_in_flight<H: Harness>(harness: &H) {
    let dropped = SharedCounter::new();
    let counter = dropped.clone();
    let dir = harness.dir();
    harness.run(1, move |rt| {
        let counter = counter.clone();
        let dir = dir.clone();
        async move {
            rt.create_dir_all(&dir).await.unwrap();
            let path = dir.join("in-flight");
            let file = rt.open(&path, OpenMode::CreateNew).await.unwrap();
            let listener = rt.listen(loopback()).await.unwrap();
            let (client, server) = connected_pair(&rt).await;

            let guards: Vec<_> = (0..5).map(|_| counter.guard()).collect();
            let mut guards = guards.into_iter();
            let mut spawn_pending = |operation: std::pin::Pin<Box<dyn Future<Output = ()>>>| {
                let guard = guards.next();
                rt.spawn(async move {
                    operation.await;
                    pending::<()>().await;
                    drop(guard);
                });
            };

            let receiving = client.recv(BytesMut::with_capacity(1000));
            spawn_pending(Box::pin(async move { drop(receiving.await) }));
            spawn_pending(Box::pin(async move { drop(listener.accept().await) }));
            let sending = server.send(vec![Bytes::from(vec![7; 32 << 20])]);
            spawn_pending(Box::pin(async move { drop(sending.await) }));

            let mut buf = AlignedBuf::with_capacity(1 << 20);
            buf.set_len(1 << 20);
            let committing = file.commit(buf, 0);
            spawn_pending(Box::pin(async move { drop(committing.await) }));
            let removing = rt.remove_dir_all(&dir.join("nothing"));
            spawn_pending(Box::pin(async move { drop(removing.await) }));

            rt.yield_now().await;
            // Ends with all of them pending, and with handles on this future's own frame.
        }
    });

    assert_eq!(dropped.count(), 5);
}

pub(crate) fn a_timeout_drops_what_it_waited_for<H: Harness>(harness: &H) {
    harness.run(1, |rt| async move {
        let counter = SharedCounter::new();
        let guard = counter.guard();
        let never = async move {
            let _guard = guard;
            pending::<()>().await;
        };

        let result = timeout(&rt, Duration::from_millis(5), never).await;
        assert_eq!(result, Err(Elapsed));
        assert_eq!(counter.count(), 1);

        let result = timeout(&rt, Duration::from_secs(3600), async { 5 }).await;
        assert_eq!(result, Ok(5));
    });
}

pub(crate) fn a_reusable_timer_keeps_each_deadline<H: Harness>(harness: &H) {
    harness.run(1, |rt| async move {
        let timer = ReusableTimer::new(&rt);
        let short = Duration::from_millis(5);

        // The timer of an earlier wait still runs, and expires before or long after this deadline.
        for earlier_wait in [short, Duration::from_secs(3600)] {
            assert!(poll_once(timer.sleep_until(rt.now() + earlier_wait)).await.is_none());

            let deadline = rt.now() + 4 * short;
            let result =
                timeout(&rt, WAIT_TIMEOUT, timer.timeout_at(deadline, pending::<()>())).await;
            assert_eq!(result, Ok(Err(Elapsed)));
            assert!(rt.now() >= deadline);
        }

        assert_eq!(timer.timeout_at(rt.now(), ready(5)).await, Ok(5));
    });
}
