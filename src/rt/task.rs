//! Concurrent work that ends when its owner is dropped.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_lite::future::or;

use crate::local::{Receiver, Sender};
use crate::{Credits, Listener, Runtime, TcpStream, oneshot};

/// After an accept has failed for lack of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Gives the task's result. Once this is dropped, the task's future is never polled again, and is dropped in its next turn.
#[must_use]
pub struct Task<T> {
    result: Receiver<T>,
    alive: Sender<()>,
}

impl<T: 'static> Task<T> {
    /// `task` gets a clone of the runtime.
    pub fn spawn(rt: &Runtime, task: impl AsyncFnOnce(&Runtime) -> T + 'static) -> Self {
        let (done, result) = oneshot();
        let (alive, cancelled) = oneshot();
        let own = rt.clone();
        let cancelled = async { cancelled.await.unwrap_or_default() };
        rt.spawn(or(
            cancelled,
            async move { drop(done.send(task(&own).await)) },
        ));
        Self { result, alive }
    }

    pub fn is_finished(&self) -> bool {
        self.alive.is_abandoned()
    }

    /// Runs a task for each item, all at once. The results are in the order of the items.
    pub async fn for_each<I: 'static>(
        rt: &Runtime,
        items: impl IntoIterator<Item = I>,
        task: impl AsyncFnOnce(&Runtime, I) -> T + Clone + 'static,
    ) -> Vec<T> {
        let spawn = |item| {
            let task = task.clone();
            Self::spawn(rt, async move |rt| task(rt, item).await)
        };
        let mut results = Vec::new();
        for task in Vec::from_iter(items.into_iter().map(spawn)) {
            results.push(task.await);
        }
        results
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    /// A task without a result was dropped by a runtime that shuts down, and the waiting task is next.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        ready!(Pin::new(&mut self.result).poll(cx)).map_or(Poll::Pending, Poll::Ready)
    }
}

/// Runs a few futures within the calling task, until all have ended.
pub async fn join_all(futures: impl IntoIterator<Item = impl Future<Output = ()>>) {
    let mut running: Vec<_> = futures.into_iter().map(Box::pin).collect();
    let all = poll_fn(|cx| {
        running.retain_mut(|future| future.as_mut().poll(cx).is_pending());
        if running.is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    });
    all.await;
}

impl Listener {
    /// Runs a task per connection, so many at a time. It never returns, and the tasks end when it is dropped.
    pub async fn serve(
        self,
        rt: &Runtime,
        connections_max: u64,
        task: impl AsyncFnOnce(&Runtime, TcpStream) + Clone + 'static,
    ) {
        let places = Credits::new(connections_max);
        let mut tasks = Vec::<Task<()>>::new();
        loop {
            let place = places.take(1).await;
            let task = task.clone();
            let Ok(stream) = self.accept().await else {
                rt.sleep(ACCEPT_PAUSE).await;
                continue;
            };
            tasks.retain(|task| !task.is_finished());
            tasks.push(Task::spawn(rt, async move |rt| {
                task(rt, stream).await;
                drop(place);
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "local")]
    async fn a_task_ends_with_its_handle() {
        let (held, released) = oneshot::<()>();
        let task = Task::spawn(&Runtime::housekeeping(), async |_| held.send(()));
        assert!(!task.is_finished());
        drop(task);
        assert_eq!(released.await, None);
    }

    /// The first task waits for the second one.
    #[tokio::test(flavor = "local")]
    async fn tasks_run_at_once_and_their_results_keep_the_order() {
        let rt = Runtime::housekeeping();
        let (sender, receiver) = flume::bounded(1);
        let results = Task::for_each(&rt, [1, 2], async move |_, item| {
            match item {
                1 => receiver.recv_async().await.unwrap(),
                _ => sender.send(()).unwrap(),
            }
            item
        });
        assert_eq!(results.await, [1, 2]);
    }
}
