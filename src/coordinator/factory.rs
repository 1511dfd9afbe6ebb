//! Makes the state machine of each kind.

use crate::groups::Groups;
use crate::shares::Shares;
use crate::transactions::Transactions;
use crate::{Coordinator, Kind};

impl Kind {
    /// A coordinator without any state. `seed` is of the ids that it gives out.
    pub fn coordinator(self, seed: u64) -> Box<dyn Coordinator> {
        match self {
            Kind::Groups => Box::new(Groups::new(seed)),
            Kind::ShareState => Box::new(Shares::default()),
            Kind::Transactions => Box::new(Transactions::default()),
        }
    }
}
