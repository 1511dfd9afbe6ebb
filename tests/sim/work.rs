//! Counts the work that the tasks of a host do. A seed gives the same counts on every machine.

/// What the tasks of one host have done so far, in all of its processes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct HostWork {
    pub spawned_tasks: u64,
    pub polls: u64,
    /// The reads of the monotonic clock and of the wall clock, with the one that starts a sleep for
    /// a duration. Uses of the turn time, and the executor's own reads, don't count.
    pub clock_reads: u64,
    /// The sleeps and timeouts that were created, whether or not they had to wait.
    pub timers: u64,
    /// The sends on TCP streams, each with any number of buffers.
    pub sends: u64,
    /// The allocations during polls, with those of the simulated runtime. They are counted only
    /// after [`Sim::count_allocations`](crate::Sim::count_allocations).
    pub allocations: u64,
}
