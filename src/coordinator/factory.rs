//! Creates the state machine for each kind of coordinator.

use crate::groups::GroupCoordinator;
use crate::shares::ShareCoordinator;
use crate::transactions::TransactionCoordinator;
use crate::{Coordinator, CoordinatorKind};

impl CoordinatorKind {
    /// Creates an empty coordinator of this kind. `seed` determines the member ids that it
    /// generates.
    pub fn new_coordinator(self, seed: u64) -> Box<dyn Coordinator> {
        match self {
            CoordinatorKind::Groups => Box::new(GroupCoordinator::new(seed)),
            CoordinatorKind::ShareState => Box::new(ShareCoordinator::default()),
            CoordinatorKind::Transactions => Box::new(TransactionCoordinator::default()),
        }
    }
}
