//! The stop of a node in order, as by SIGTERM: the steps of `corelog_node`, in their order.
//!
//! Property: a stop ends, and closes every log without an error, whatever the other nodes do.

use std::time::Duration;

use corelog_rt::{Runtime, timeout};

use super::node::{Handle, Node, on};
use super::transport::Way;

/// How long each of the two steps may take, in simulated time.
const STEP_WITHIN: Duration = Duration::from_secs(60);

/// Where a node's process is between its start and its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Course {
    Down,
    Up,
    /// It gives away what it leads, and still takes requests.
    HandingOver,
    /// Its doors are closed. Other nodes are heard until the requests in flight have their answers.
    Closing,
}

impl Node {
    pub(super) fn may_stop(&self) -> bool {
        self.is_serving() && self.course.get() == Course::Up
    }

    /// Then its process is gone. False if something else has ended the process first.
    pub(super) async fn stop(&self, driver: &Runtime) -> bool {
        let hand_over = |broker: Handle, _| async move { broker.hand_over().await };
        let close = |broker: Handle, way: Way| {
            let core = usize::from(broker.core().0);
            let listener = self.listeners.with(|all| all.get(core)?.upgrade());
            async move {
                if let Some(listener) = listener {
                    listener.with(|listener| listener.clone()).drain().await;
                }
                broker.drain().await;
                way.close().await;
                broker.close().await.expect("a sound disk is closed");
            }
        };
        let is_stopped = self.may_stop()
            && self.step(Course::HandingOver, driver, hand_over).await
            && self.step(Course::Closing, driver, close).await;
        if is_stopped {
            self.kill();
        }
        is_stopped
    }

    /// Takes a step on all cores at a time. False if the process has ended meanwhile.
    async fn step<F: Future<Output = ()> + 'static>(
        &self,
        course: Course,
        driver: &Runtime,
        step: impl Fn(Handle, Way) -> F,
    ) -> bool {
        let life = self.life.get();
        self.course.set(course);
        let ways = self.ways.with(|ways| ways.clone());
        let cores = self.brokers().into_iter().zip(ways);
        let steps = cores.map(|(broker, way)| on(&broker.runtime().clone(), step(broker, way)));
        for step in steps.collect::<Vec<_>>() {
            let ended = timeout(driver, STEP_WITHIN, step).await;
            assert!(ended.is_ok(), "node {} does not stop: {course:?}", self.id);
        }
        self.is_started() && self.life.get() == life
    }
}
