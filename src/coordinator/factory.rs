//! Creates the state machine for each kind of coordinator.

use crate::groups::Groups;
use crate::shares::Shares;
use crate::transactions::Transactions;
use crate::{Coordinator, Kind};

impl Kind {
    /// Creates an empty coordinator of this kind. `seed` determines the member ids that it
    /// generates.
    pub fn coordinator/*>new_coordinator*/(self, seed: u64) -> Box<dyn Coordinator> {
        match self {
            Kind::Groups => Box::new(Groups::new(seed)),
            Kind::ShareState => Box::new(Shares::default()),
            Kind::Transactions => Box::new(Transactions::default()),
        }
    }
}
