//! The places for connections of one core, of which no address and no principal can keep all.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use corelog_base::Principal;
use corelog_rt::Shared;

use super::lane::Lane;

/// While places are free, any address gets them: all clients may be behind one proxy. Once none is free, an address that
/// holds more than half of them gives its newest one to a client from elsewhere. So does a principal, to any
/// client, because a new connection has not logged in yet. Clones share them.
#[derive(Clone)]
pub(crate) struct Places(Shared<State>);

struct State {
    count_max: usize,
    last_id: u64,
    taken: BTreeMap<u64, Taken>,
    addresses: Holders<IpAddr>,
    principals: Holders<Principal>,
}

struct Taken {
    lane: Lane,
    address: IpAddr,
    principal: Option<Principal>,
}

struct Holders<K> {
    ids: BTreeMap<K, BTreeSet<u64>>,
    /// The last one that has held more than half. No two can do that at a time.
    largest: Option<K>,
}

/// It is free again when this is dropped.
pub(crate) struct Place {
    home: Places,
    id: u64,
}

/// What became of a new connection.
pub(crate) enum Admission {
    Free(Place),
    /// A connection from this address ends for it.
    Displaced(Place, IpAddr),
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

    pub(crate) fn take(&self, address: IpAddr, lane: &Lane) -> Admission {
        let place = || Place {
            home: self.clone(),
            id: self.0.with(|state| state.insert(address, lane.clone())),
        };
        if self.0.with(|state| state.taken.len() < state.count_max) {
            return Admission::Free(place());
        }
        let Some(other) = self.0.with(|state| state.displace(address)) else {
            return Admission::Refused;
        };
        other.lane.displace();
        Admission::Displaced(place(), other.address)
    }
}

impl State {
    fn insert(&mut self, address: IpAddr, lane: Lane) -> u64 {
        self.last_id += 1;
        self.taken.insert(
            self.last_id,
            Taken {
                lane,
                address,
                principal: None,
            },
        );
        self.addresses.insert(address, self.last_id, self.count_max);
        self.last_id
    }

    fn remove(&mut self, id: u64) -> Option<Taken> {
        let taken = self.taken.remove(&id)?;
        self.addresses.remove(&taken.address, id);
        if let Some(principal) = &taken.principal {
            self.principals.remove(principal, id);
        }
        Some(taken)
    }

    /// Other tenants may be behind the address, and other hosts may share the principal. So if both are in excess, the
    /// place is one that they have in common. There is one, because each holds more than half.
    fn displace(&mut self, newcomer: IpAddr) -> Option<Taken> {
        let of_address = self.addresses.excess(self.count_max);
        let id = *match (self.principals.excess(self.count_max), of_address) {
            (Some(held), Some(of_address)) => held.iter().rfind(|id| of_address.contains(*id)),
            (Some(held), None) => held.last(),
            (None, Some(held)) if self.addresses.largest != Some(newcomer) => held.last(),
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

    fn insert(&mut self, holder: K, id: u64, count_max: usize) {
        let held = self.ids.entry(holder.clone()).or_default();
        held.insert(id);
        if 2 * held.len() > count_max {
            self.largest = Some(holder);
        }
    }

    fn remove(&mut self, holder: &K, id: u64) {
        if self
            .ids
            .get_mut(holder)
            .is_some_and(|held| held.remove(&id) && held.is_empty())
        {
            self.ids.remove(holder);
        }
    }

    /// The largest holder's places, if it can spare one. It keeps half, so two never take one from each other in turn.
    fn excess(&self, count_max: usize) -> Option<&BTreeSet<u64>> {
        let held = self.ids.get(self.largest.as_ref()?)?;
        (2 * (held.len() - 1) >= count_max).then_some(held)
    }
}

impl Place {
    /// Once, after the login.
    pub(super) fn assign(&self, principal: Principal) {
        self.home.0.with(|state| {
            if let Some(taken) = state.taken.get_mut(&self.id) {
                taken.principal = Some(principal.clone());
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
        let places = Places::new(4);
        let mut held = Vec::new();
        let lane = Lane::new(Monotonic::default(), &Options::default());
        for address in [leaking, leaking, leaking, healthy] {
            let Admission::Free(place) = places.take(address, &lane) else {
                panic!("a place is free");
            };
            place.assign(Principal::user("shared"));
            held.push(place);
        }
        let next = places.take(leaking, &lane);
        assert!(matches!(next, Admission::Displaced(_, from) if from == leaking));
    }
}
