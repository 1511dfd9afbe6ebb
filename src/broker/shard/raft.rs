//! The Raft engines of a core, with the buffers around them.

use corelog_base::Monotonic;
use corelog_consensus::{Consensus, Out};

use crate::step::effects::Effects;

pub(super) struct Raft {
    pub(super) consensus: Consensus,
    /// When consensus wants to be asked again, if nothing happens before.
    due: Option<Monotonic>,
    /// What consensus has put out since the last turn of the flush loop.
    outs: Vec<Out>,
}

impl Raft {
    pub(super) fn new(consensus: Consensus) -> Self {
        Self {
            consensus,
            due: None,
            outs: Vec::new(),
        }
    }

    /// Gives consensus its inputs. Its outputs are taken when the flush loop runs, so that all inputs of a turn share one
    /// append per group.
    pub(super) fn step(&mut self, now: impl FnOnce() -> Monotonic, fx: &mut Effects) {
        if fx.inputs.is_empty() {
            return;
        }
        let now = now();
        for input in fx.inputs.drain(..) {
            self.consensus.step(now, input, &mut self.outs);
        }
        fx.flush = true;
    }

    /// All outputs that consensus has now, if any. [`Raft::recycle`] takes the emptied buffer back.
    pub(super) fn take_outputs(&mut self, now: Monotonic) -> Option<Vec<Out>> {
        self.consensus.flush(now, &mut self.outs);
        (!self.outs.is_empty()).then(|| std::mem::take(&mut self.outs))
    }

    pub(super) fn recycle(&mut self, outs: Vec<Out>) {
        if self.outs.is_empty() {
            self.outs = outs;
        }
    }

    pub(super) fn due(&self) -> Option<Monotonic> {
        self.due
    }

    /// Ends a turn. The flush loop sleeps until consensus is due, so it is woken if that time has become earlier.
    pub(super) fn end_turn(&mut self, fx: &mut Effects) {
        let due = self.consensus.due();
        fx.flush = due.is_some_and(|due| self.due.is_none_or(|known| due < known));
        self.due = due;
    }
}
