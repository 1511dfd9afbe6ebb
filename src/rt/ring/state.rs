//! The ring and its slab of operations: the steps that the driver performs while it borrows them.
//!
//! Nothing here calls a waker or drops a caller's value. Such work is collected in a [`Sweep`], and
//! the driver does it after the borrow.

#![allow(unsafe_code)]

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use io_uring::squeue::{Entry, Flags};
use io_uring::{IoUring, cqueue, opcode, types};
use slab::Slab;

use super::driver::Driver;
use super::slot::{ACCEPTED_MAX, Accept, IGNORED, Slot, Ticket, WOKEN, Work};
use crate::executor::Remote;

/// The size of the submission queue. A full queue is submitted early.
const SUBMISSIONS/*>SUBMISSION_QUEUE_ENTRIES*/: u32 = 512;
/// The size of the completion queue. The kernel keeps completions that overflow it until there is
/// space.
const COMPLETIONS/*>COMPLETION_QUEUE_ENTRIES*/: u32 = 4096;
/// The most operations in flight on a core. Further ones fail with ENOBUFS.
const OPERATIONS_MAX: usize = 1 << 20;
/// The flag IORING_ENTER_GETEVENTS, which makes `io_uring_enter` process completions.
const ENTER_GETEVENTS: u32 = 1;

/// One submission entry, or two linked entries that must be submitted together.
pub(super) enum Chain/*>SubmissionChain*/ {
    One/*>Single*/(Entry),
    /// Two entries, of which the second starts when the first has succeeded.
    Linked(Entry, Entry),
}

/// The mutable state of a driver: the ring, and the operations in flight.
pub(super) struct State/*>RingState*/ {
    /// The io_uring instance. `None` after the shutdown.
    pub(super) ring: Option<IoUring>,
    pub(super) slots: Slab<Slot>,
    /// The entries that didn't fit into the submission queue while the kernel was busy.
    pub(super) backlog: VecDeque<Chain>,
    /// The generation of the slot that was inserted last.
    generation: u32,
    pub(super) closing/*>is_closing*/: bool,
}

/// Creates a ring with the fastest setup flags that this kernel supports.
pub(crate) fn build/*>build_ring*/() -> io::Result<IoUring> {
    let mut last_error = None;
    // Try all flags first, then leave out deferred task work, and finally all optional flags.
    for attempt in 0..3 {
        let mut builder = IoUring::builder();
        builder.setup_cqsize(COMPLETIONS);
        if attempt < 2 {
            builder.setup_submit_all().setup_coop_taskrun();
            builder.setup_taskrun_flag();
        }
        if attempt < 1 {
            builder.setup_single_issuer().setup_defer_taskrun();
        }
        match builder.build(SUBMISSIONS) {
            Ok(ring) => {
                // The default is four workers per CPU. A kernel before 5.15 refuses the call, and
                // keeps the default.
                let _ = ring
                    .submitter()
                    .register_iowq_max_workers(&mut [crate::WRITES_MAX as u32, 0]);
                return Ok(ring);
            }
            // An older kernel returns EINVAL for an unknown flag.
            Err(e) if e.raw_os_error() == Some(libc::EINVAL) => last_error = Some(e),
            Err(e) => return Err(e),
        }
    }
    Err(last_error.unwrap_or_else(|| io::ErrorKind::Unsupported.into()))
}

impl Chain {
    /// Sets the `user_data` of the entries to identify their operation, and links a pair.
    pub(super) fn with_ticket/*>with_op_id*/(self, op_id: Ticket) -> Self {
        match self {
            Chain::One(entry) => Chain::One(entry.user_data(op_id.user_data(0))),
            Chain::Linked(first, second) => Chain::Linked(
                first.flags(Flags::IO_LINK).user_data(op_id.user_data(0)),
                second.user_data(op_id.user_data(1)),
            ),
        }
    }

    /// Returns the number of entries, which is also the number of completions.
    pub(super) fn halves/*>entry_count*/(&self) -> u8 {
        match self {
            Chain::One(_) => 1,
            Chain::Linked(..) => 2,
        }
    }

    /// Returns the space that the chain needs in the submission queue.
    fn entries/*>queue_slots*/(&self) -> usize {
        usize::from(self.halves())
    }
}

/// The follow-up work from draining the completion queue, which the driver does afterwards.
#[derive(Default)]
pub(super) struct Sweep/*>ReapedCompletions*/ {
    /// The number of completions that were drained.
    pub(super) count: usize,
    /// The wakers of the tasks whose operations have made progress.
    pub(super) woken/*>wakers*/: Vec<Waker>,
    /// The slots that no future will collect. They are dropped outside the borrow.
    pub(super) garbage/*>finished_slots*/: Vec<Slot>,
    /// The cores whose wake-up message has failed. Their eventfd is signalled instead.
    pub(super) undelivered/*>failed_wakes*/: Vec<Arc<Remote<Driver>>>,
    /// The read of the eventfd, if it has completed and must be submitted again.
    pub(super) event/*>eventfd_read*/: Option<Ticket>,
    /// The multishot accepts that have queued too many connections.
    pub(super) cancel/*>accepts_to_cancel*/: Vec<Ticket>,
}

impl State {
    pub(super) fn new() -> io::Result<Self> {
        let ring = build()?;
        if !ring.params().is_feature_ext_arg() || !ring.params().is_feature_nodrop() {
            return Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "the kernel's io_uring is too old: Linux 5.19 or later is needed",
            ));
        }
        Ok(Self {
            ring: Some(ring),
            slots: Slab::new(),
            backlog: VecDeque::new(),
            generation: 0,
            closing: false,
        })
    }

    /// Whether the ring is closing, or has reached its limit on operations.
    pub(super) fn is_full/*>refuses_operations*/(&self) -> bool {
        self.closing || self.slots.len() >= OPERATIONS_MAX
    }

    /// Allocates a slot for an operation, and returns its id. The slot keeps `descriptor` open.
    pub(super) fn insert(&mut self, kind: Work, descriptor: Option<Rc<OwnedFd>>) -> Ticket {
        self.generation = self.generation.wrapping_add(1);
        let generation = self.generation;
        let key = self.slots.insert(Slot {
            generation,
            work: kind,
            _descriptor: descriptor,
        });
        // The key fits, because the slab holds at most OPERATIONS_MAX and a few permanent
        // operations.
        Ticket {
            key: key as u32,
            generation,
        }
    }

    /// Returns the slot of an operation, which must still exist.
    pub(super) fn slot(&mut self, op_id: Ticket) -> &mut Slot {
        let slot = &mut self.slots[op_id.key as usize];
        assert_eq!(slot.generation, op_id.generation);
        slot
    }

    /// Returns the operations that the kernel has not completed, each with its number of entries.
    pub(super) fn live/*>in_flight*/(&self) -> impl Iterator<Item = (Ticket, u8)> + '_ {
        self.slots.iter().filter_map(|(key, slot)| {
            let entry_count = match &slot.work {
                Work::Single(single) if single.awaited == 0 => return None,
                Work::Accept(accept) if accept.finished => return None,
                Work::Single(single) => single.halves,
                Work::Accept(_) | Work::Event(_) | Work::Wake(_) => 1,
            };
            let op_id = Ticket {
                key: key as u32,
                generation: slot.generation,
            };
            Some((op_id, entry_count))
        })
    }

    /// Queues the read of the eventfd for the slot `op_id`.
    pub(super) fn push_event_read/*>push_eventfd_read*/(&mut self, op_id: Ticket) {
        let slot = self.slot(op_id);
        let Some(eventfd) = slot._descriptor.clone() else {
            unreachable!("the event slot holds its descriptor")
        };
        let Work::Event(counter) = &mut slot.work else {
            unreachable!("the id belongs to the read of the eventfd")
        };
        let entry = opcode::Read::new(
            types::Fd(eventfd.as_raw_fd()),
            counter.as_mut_ptr(),
            counter.len() as u32,
        )
        .build();
        // SAFETY: the counter is boxed in the slot, which lives until the completion.
        unsafe { self.push(Chain::One(entry).with_ticket(op_id)) };
    }

    /// Queues a cancellation for each entry of an operation.
    pub(super) fn cancel(&mut self, op_id: Ticket, entry_count: u8) {
        for entry_index in 0..usize::from(entry_count) {
            let entry = opcode::AsyncCancel::new(op_id.user_data(entry_index))
                .build()
                .user_data(IGNORED);
            // SAFETY: no pointers.
            unsafe { self.push(Chain::One(entry)) };
        }
    }

    /// Queues a chain for the next submission. A chain is never split across two submissions.
    ///
    /// # Safety
    /// As for [`Driver::submit`].
    pub(super) unsafe fn push(&mut self, chain: Chain) {
        let free_entries = |ring: &mut IoUring| {
            let queue = ring.submission();
            queue.capacity() - queue.len()
        };
        let Some(ring) = &mut self.ring else { return };
        if self.backlog.is_empty() && free_entries(ring) < chain.entries() {
            self.enter(None);
        }
        let Some(ring) = &mut self.ring else { return };
        // A chain never overtakes the backlog, so the order of submission is kept.
        if !self.backlog.is_empty() || free_entries(ring) < chain.entries() {
            self.backlog.push_back(chain);
            return;
        }
        // SAFETY: promised by the caller.
        unsafe { Self::fill(ring, &chain) };
    }

    /// Copies a chain into the submission queue, which must have space for it.
    ///
    /// # Safety
    /// As for [`Driver::submit`].
    unsafe fn fill/*>push_to_queue*/(ring: &mut IoUring, chain: &Chain) {
        let mut queue = ring.submission();
        let pushed = match chain {
            // SAFETY: promised by the caller.
            Chain::One(entry) => unsafe { queue.push(entry) },
            Chain::Linked(first, second) => {
                // SAFETY: promised by the caller.
                unsafe { queue.push_multiple(&[first.clone(), second.clone()]) }
            }
        };
        assert!(pushed.is_ok(), "the submission queue has space");
    }

    /// Whether a system call is needed: entries wait for submission, or the kernel has deferred
    /// work or overflowed completions.
    pub(super) fn wants_kernel/*>needs_enter*/(&mut self) -> bool {
        let has_backlog = !self.backlog.is_empty();
        let Some(ring) = &mut self.ring else {
            return false;
        };
        let queue = ring.submission();
        has_backlog || !queue.is_empty() || queue.taskrun() || queue.cq_overflow()
    }

    /// Calls `io_uring_enter` to submit the queued entries and run deferred work. With `wait`, it
    /// blocks up to that long for a completion.
    pub(super) fn enter(&mut self, wait: Option<Duration>) {
        let Some(ring) = &mut self.ring else { return };
        loop {
            while let Some(chain) = self.backlog.front() {
                let queue = ring.submission();
                if queue.capacity() - queue.len() < chain.entries() {
                    break;
                }
                drop(queue);
                // SAFETY: the caller of `push` has guaranteed it, and the chain's slot still
                // exists.
                unsafe { Self::fill(ring, chain) };
                self.backlog.pop_front();
            }
            let queued = ring.submission().len();
            let has_completions = !ring.completion().is_empty();
            let outcome = match wait {
                Some(timeout) if self.backlog.is_empty() && !has_completions => {
                    let timeout = types::Timespec::from(timeout);
                    let args = types::SubmitArgs::new().timespec(&timeout);
                    ring.submitter().submit_with_args(1, &args)
                }
                // SAFETY: no argument is passed.
                _ => unsafe {
                    let submitter = ring.submitter();
                    submitter.enter::<libc::sigset_t>(queued as u32, 0, ENTER_GETEVENTS, None)
                },
            };
            let submitted = match outcome {
                Ok(submitted) => submitted,
                Err(error) => match error.raw_os_error() {
                    // The wait timed out, a signal arrived, or completions must be reaped first.
                    Some(libc::ETIME | libc::EINTR | libc::EBUSY | libc::EAGAIN) => return,
                    _ => panic!("the ring of a core failed: {error}"),
                },
            };
            if self.backlog.is_empty() || submitted == 0 {
                return;
            }
        }
    }

    /// Applies each completion to its slot, and collects the follow-up work in `reaped`.
    pub(super) fn sweep/*>drain_completions*/(&mut self, reaped: &mut Sweep) {
        let Some(ring) = &mut self.ring else { return };
        for cqe in ring.completion() {
            reaped.count += 1;
            let data = cqe.user_data();
            if data == IGNORED || data == WOKEN {
                continue;
            }
            let (op_id, entry_index) = Ticket::from_user_data(data);
            let slot = &mut self.slots[op_id.key as usize];
            assert_eq!(
                slot.generation, op_id.generation,
                "a completion belongs to the slot's current operation"
            );
            let can_free_slot = match &mut slot.work {
                Work::Single(single) => {
                    single.results[entry_index] = cqe.result();
                    single.flags = cqe.flags();
                    single.awaited -= 1;
                    if single.awaited == 0 {
                        reaped.woken.extend(single.waker.take());
                    }
                    single.awaited == 0 && single.abandoned
                }
                Work::Accept(accept) => accept_one(accept, op_id, &cqe, reaped),
                Work::Event(_) => {
                    if !self.closing {
                        reaped.event = Some(op_id);
                    }
                    self.closing
                }
                Work::Wake(remote) => {
                    if cqe.result() < 0 {
                        reaped.undelivered.push(Arc::clone(remote));
                    }
                    true
                }
            };
            if can_free_slot {
                reaped.garbage.push(self.slots.remove(op_id.key as usize));
            }
        }
    }
}

/// Applies one completion of a multishot accept. Returns true if its slot can be freed.
fn accept_one/*>handle_accept_completion*/(accept: &mut Accept, op_id: Ticket, cqe: &cqueue::Entry, reaped: &mut Sweep) -> bool {
    accept.finished = !cqueue::more(cqe.flags());
    let result = cqe.result();
    let connection = if result >= 0 {
        // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
        Some(Ok(unsafe { OwnedFd::from_raw_fd(result) }))
    } else if result == -libc::ECANCELED {
        None
    } else {
        Some(Err(io::Error::from_raw_os_error(-result)))
    };
    if accept.abandoned {
        drop(connection);
        return accept.finished;
    }
    accept.accepted.extend(connection);
    if accept.accepted.len() >= ACCEPTED_MAX && !accept.finished && !accept.cancelled {
        accept.cancelled = true;
        reaped.cancel.push(op_id);
    }
    reaped.woken.extend(accept.waker.take());
    false
}
