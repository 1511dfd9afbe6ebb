//! Runs the conformance suite on the epoll runtime, and tests that are specific to it.

use std::any::Any;
use std::cell::Cell;
use std::io::Write;
use std::net::TcpStream;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_lite::future::poll_once;

use super::pool::{THREADS_MAX, ThreadPool};
use super::runtime::EpollRuntime;
use crate::conformance::{self, Harness, conformance_tests};
use crate::real_host::{self, RealHost};
use crate::{AlignedBuf, CommitMode, File, OpenMode, Runtime, RuntimeKind, RuntimeOptions, Stream};

fn epoll(spin: bool, commit: CommitMode) -> RealHost {
    RealHost::new(RuntimeKind::Epoll, RuntimeOptions { spin, commit })
}

fn parked() -> RealHost {
    epoll(false, CommitMode::Dsync)
}

fn backend(rt: &Runtime) -> &EpollRuntime {
    rt.backend().unwrap()
}

mod parked {
    use super::*;
    conformance_tests!(parked());
}

mod spinning {
    use super::*;
    conformance_tests!(epoll(true, CommitMode::LinkedFlush));
}

#[test]
fn threads_wake_a_core() {
    conformance::threads_wake_a_core(&parked());
}

#[test]
fn wakers_outlive_their_core() {
    conformance::wakers_outlive_their_core(&parked());
}

#[test]
fn exhausted_descriptors_are_an_error() {
    let name = "epoll::conformance_test::exhausted_descriptors_are_an_error";
    real_host::assert_passes_in_child(name, || {
        conformance::exhausted_descriptors_are_an_error(&parked());
    });
}

#[test]
fn a_short_write_is_continued_and_its_failure_reported() {
    let name = "epoll::conformance_test::a_short_write_is_continued_and_its_failure_reported";
    real_host::assert_passes_in_child(name, || {
        for commit in [CommitMode::LinkedFlush, CommitMode::Dsync] {
            real_host::a_short_write_is_continued_and_its_failure_reported(&epoll(false, commit));
        }
    });
}

/// Returns both ends of a new connection: a blocking socket, and the core's stream.
async fn connection(rt: &Runtime) -> (TcpStream, crate::TcpStream) {
    let listener = rt.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (peer, listener.accept().await.unwrap())
}

/// Occupies every thread of the pool, as a hung disk would, until the result is dropped.
fn block_all_threads(pool: &ThreadPool) -> impl Any {
    let (release, released) = flume::bounded::<()>(0);
    let job = |_| pool.run(released.clone(), |released| Ok(released.recv()));
    (release, (0..THREADS_MAX).map(job).collect::<Vec<_>>())
}

fn zeroed_block(file: &File) -> AlignedBuf {
    let mut buf = AlignedBuf::with_capacity(file.alignment() as usize);
    buf.set_len(buf.capacity());
    buf
}

#[test]
fn a_disk_that_hangs_stops_neither_sockets_nor_timers() {
    let dir = real_host::scratch_dir();
    let path = dir.path().join("file");
    parked().run(1, move |rt| {
        let path = path.clone();
        async move {
            let file = rt.open(&path, OpenMode::CreateNew).await.unwrap();
            let disk = &backend(&rt).0.reactor().disk;
            let others = (block_all_threads(&disk.reads), block_all_threads(&disk.writes));

            // Commits have threads of their own.
            file.commit(zeroed_block(&file), 0).await.0.unwrap();

            let commits = block_all_threads(&disk.commits);
            let mut reading = Box::pin(file.read(zeroed_block(&file), 0));
            let mut committing = Box::pin(file.commit(zeroed_block(&file), 0));
            let mut flushing = Box::pin(file.sync_data());
            let (mut peer, stream) = connection(&rt).await;

            for _ in 0..10 {
                assert!(poll_once(&mut reading).await.is_none());
                assert!(poll_once(&mut committing).await.is_none());
                assert!(poll_once(&mut flushing).await.is_none());

                rt.sleep(Duration::from_millis(1)).await;
                peer.write_all(b"x").unwrap();
                let (received, buf) = stream.recv(BytesMut::with_capacity(10)).await;
                assert_eq!(received.unwrap(), 1);
                stream.send(vec![buf.freeze()]).await.unwrap();
            }

            drop((others, commits));
            assert_eq!(reading.await.0.unwrap(), file.alignment());
            committing.await.0.unwrap();
            flushing.await.unwrap();
        }
    });
}

#[test]
fn a_removed_file_is_closed_by_the_blocking_thread() {
    let dir = real_host::scratch_dir();
    let path = dir.path().join("removed");
    parked().run(1, move |rt| {
        let path = path.clone();
        async move {
            let file = rt.open(&path, OpenMode::CreateNew).await.unwrap();
            // The file is locked for as long as it is open for writing.
            let lock_probe = std::fs::File::open(&path).unwrap();
            rt.remove_file(&path).await.unwrap();

            let (release, released) = flume::bounded::<()>(0);
            let _blocker = rt.compute(move || released.recv());
            drop(file);
            assert!(lock_probe.try_lock().is_err());

            drop(release);
            lock_probe.lock().unwrap();
        }
    });
}

#[test]
fn a_socket_that_is_always_ready_lets_other_tasks_run() {
    const CALLS: usize = 100;

    parked().run(1, |rt| async move {
        let (mut peer, stream) = connection(&rt).await;
        peer.write_all(&[1; CALLS]).unwrap();

        let turns = Rc::new(Cell::new(0));
        let counted = Rc::clone(&turns);
        let task_rt = rt.clone();
        rt.spawn(async move {
            loop {
                counted.set(counted.get() + 1);
                task_rt.yield_now().await;
            }
        });

        for _ in 0..CALLS {
            assert_eq!(stream.recv(BytesMut::with_capacity(1)).await.0.unwrap(), 1);
        }
        assert!(turns.take() >= CALLS - 2);

        for _ in 0..CALLS {
            stream.send(vec![Bytes::from_static(b"x")]).await.unwrap();
        }
        assert!(turns.take() >= CALLS - 2);
    });
}

/// One event signals both the data and the end of the stream, and the receive of the data is short.
#[test]
fn an_end_that_came_with_the_last_bytes_is_seen() {
    parked().run(1, |rt| async move {
        let (mut peer, stream) = connection(&rt).await;
        peer.write_all(b"last").unwrap();
        drop(peer);
        rt.sleep(Duration::from_millis(5)).await;

        for expected in [4, 0, 0] {
            let (received, _) = stream.recv(BytesMut::with_capacity(100)).await;
            assert_eq!(received.unwrap(), expected);
        }

        drop(stream);
        assert_eq!(backend(&rt).0.reactor().poller.socket_count(), 0);
    });
}

/// Other processes may take the CPU at any time, so one short sleep among many is enough.
#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn a_sleep_is_not_rounded_up_to_a_millisecond() {
    parked().run(1, |rt| async move {
        for _ in 0..5000 {
            let started_at = rt.now();
            rt.sleep(Duration::from_micros(200)).await;
            if rt.now().since(started_at) < Duration::from_micros(900) {
                return;
            }
        }

        panic!("every sleep took a millisecond");
    });
}
