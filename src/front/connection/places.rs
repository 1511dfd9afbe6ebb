//! The connection slots of one core. No single address or principal can keep all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use corelog_base::Principal;
use corelog_rt::Shared;

use super::lane::Lane;

/// Limits the number of connections on one core, and shares the slots fairly. Clones share the
/// state.
///
/// While slots are free, any address gets them, because all clients may be behind one proxy. Once
/// none is free, an address that holds more than half loses its newest slot to a client from
/// another address. A principal that holds more than half loses it to any client, because a new
/// connection has not logged in yet.
#[derive(Clone)]
pub(crate) struct Places/*>ConnectionSlots*/(Shared<State>);

/// The occupied connection slots of a core, indexed by address and by principal.
struct State/*>SlotTable*/ {
    /// The total number of slots.
    count_max: usize,
    /// The id of the newest slot. Ids only increase.
    last_id: u64,
    /// The occupied slots by id.
    taken/*>occupied*/: BTreeMap<u64, Taken>,
    addresses/*>by_address*/: Holders<IpAddr>,
    principals/*>by_principal*/: Holders<Principal>,
}

/// The connection that occupies a slot.
struct Taken/*>SlotOccupant*/ {
    /// The handle through which the connection is ended if it is evicted.
    lane/*>pipeline*/: Lane,
    address: IpAddr,
    /// The client's principal, once it has logged in on a node that enforces ACLs.
    principal: Option<Principal>,
}

/// The connection slots of each holder, which is an address or a principal.
struct Holders/*>SlotIndex*/<K> {
    /// The ids of each holder's slots.
    ids: BTreeMap<K, BTreeSet<u64>>,
    /// The last holder that has had more than half of all slots. Only one can at a time.
    largest: Option<K>,
}

/// One occupied connection slot, which is freed when this is dropped.
pub(crate) struct Place/*>ConnectionSlot*/ {
    /// The slots of the core, to which this one returns.
    home/*>slots*/: Places,
    id: u64,
}

/// The outcome of requesting a slot for a new connection.
pub(crate) enum Admission/*>SlotAdmission*/ {
    /// The connection got a free slot.
    Free(Place),
    /// The connection got a slot by evicting a connection from this address.
    Displaced/*>Evicted*/(Place, IpAddr),
    /// No slot is free, and no connection can be evicted.
    Refused,
}

impl Places {
    pub(crate) fn new(count_max: u32) -> Self {
        Self(Shared::new(State {
            count_max: count_max as usize,
            last_id: 0,
            taken: BTreeMap::new(),
            addresses: Holders::new(),
            principals: Holders::new(),
        }))
    }

    /// Finds a slot for a new connection. If none is free, tries to evict a connection of a holder
    /// that has more than half.
    pub(crate) fn take/*>acquire*/(&self, address: IpAddr, pipeline: &Lane) -> Admission {
        let occupy = || Place {
            home: self.clone(),
            id: self.0.with(|state| state.insert(address, pipeline.clone())),
        };
        if self.0.with(|state| state.taken.len() < state.count_max) {
            return Admission::Free(occupy());
        }
        let Some(evicted) = self.0.with(|state| state.displace(address)) else {
            return Admission::Refused;
        };
        evicted.lane.displace();
        Admission::Displaced(occupy(), evicted.address)
    }
}

impl State {
    /// Occupies a slot, and returns its id.
    fn insert(&mut self, address: IpAddr, pipeline: Lane) -> u64 {
        self.last_id += 1;
        self.taken.insert(
            self.last_id,
            Taken {
                lane: pipeline,
                address,
                principal: None,
            },
        );
        self.addresses.insert(address, self.last_id, self.count_max);
        self.last_id
    }

    /// Frees a slot, and returns its occupant. Returns `None` if the slot was already freed by an
    /// eviction.
    fn remove(&mut self, id: u64) -> Option<Taken> {
        let occupant = self.taken.remove(&id)?;
        self.addresses.remove(&occupant.address, id);
        if let Some(principal) = &occupant.principal {
            self.principals.remove(principal, id);
        }
        Some(occupant)
    }

    /// Frees the newest slot of a holder that has more than half, and returns its occupant. An
    /// address is not evicted for itself, unless a principal is in excess too.
    fn displace/*>evict_for*/(&mut self, newcomer: IpAddr) -> Option<Taken> {
        let address_slots = self.addresses.excess(self.count_max);
        let id = *match (self.principals.excess(self.count_max), address_slots) {
            // Other tenants may be behind the address, and other hosts may share the principal. So
            // choose a slot that both have in common. One exists, because each holds more than
            // half.
            (Some(slots), Some(address_slots)) => slots.iter().rfind(|id| address_slots.contains(*id)),
            (Some(slots), None) => slots.last(),
            (None, Some(slots)) if self.addresses.largest != Some(newcomer) => slots.last(),
            (None, _) => None,
        }?;
        self.remove(id)
    }
}

impl<K: Ord + Clone> Holders<K> {
    fn new() -> Self {
        Self {
            ids: BTreeMap::new(),
            largest: None,
        }
    }

    /// Adds a slot to `holder`, and remembers the holder if it now has more than half of
    /// `count_max`.
    fn insert(&mut self, holder: K, id: u64, count_max: usize) {
        let slots = self.ids.entry(holder.clone()).or_default();
        slots.insert(id);
        if 2 * slots.len() > count_max {
            self.largest = Some(holder);
        }
    }

    /// Removes a slot from `holder`, and removes the holder with its last slot.
    fn remove(&mut self, holder: &K, id: u64) {
        if self
            .ids
            .get_mut(holder)
            .is_some_and(|slots| slots.remove(&id) && slots.is_empty())
        {
            self.ids.remove(holder);
        }
    }

    /// Returns the largest holder's slots if it would still have half after losing one. So two
    /// holders never evict each other in turn.
    fn excess/*>evictable_slots*/(&self, count_max: usize) -> Option<&BTreeSet<u64>> {
        let slots = self.ids.get(self.largest.as_ref()?)?;
        (2 * (slots.len() - 1) >= count_max).then_some(slots)
    }
}

impl Place {
    /// Counts this slot against `principal`. Call it once, after the login.
    pub(super) fn assign/*>set_principal*/(&self, principal: Principal) {
        self.home.0.with(|state| {
            if let Some(occupant) = state.taken.get_mut(&self.id) {
                occupant.principal = Some(principal.clone());
                state.principals.insert(principal, self.id, state.count_max);
            }
        });
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        drop(self.home.0.with(|state| state.remove(self.id)));
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::Monotonic;

    use super::*;
    use crate::connection::Options;

    #[test]
    fn a_host_that_leaks_connections_displaces_no_other_host_of_its_principal() {
        let [leaking, healthy] = [1_u8, 2].map(|host| IpAddr::from([10, 0, 0, host]));
        let slots = Places::new(4);
        let mut occupied = Vec::new();
        let pipeline = Lane::new(Monotonic::default(), &Options::default());
        for address in [leaking, leaking, leaking, healthy] {
            let Admission::Free(slot) = slots.take(address, &pipeline) else {
                panic!("a slot should be free");
            };
            slot.assign(Principal::user("shared"));
            occupied.push(slot);
        }
        let next = slots.take(leaking, &pipeline);
        assert!(matches!(next, Admission::Displaced(_, from) if from == leaking));
    }
}
