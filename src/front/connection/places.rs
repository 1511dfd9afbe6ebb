//! The places for connections of one core, of which no client's address can keep all.

use std::collections::BTreeMap;
use std::net::IpAddr;

use corelog_rt::Shared;

use super::lane::{End, Lane};

/// While places are free, any address gets them: all clients may be behind one proxy. Once none is free, an address that
/// holds more than half of them gives its newest one to a client from elsewhere. Clones share them.
#[derive(Clone)]
pub(crate) struct Places(Shared<State>);

struct State {
    count_max: usize,
    count: usize,
    last_id: u64,
    by_address: BTreeMap<IpAddr, BTreeMap<u64, Lane>>,
    /// The last address that has held more than half. No two can do that at a time.
    largest: Option<IpAddr>,
}

/// It is free again when this is dropped.
pub(crate) struct Place {
    home: Places,
    address: IpAddr,
    id: u64,
}

/// What became of a new connection.
pub(crate) enum Admission {
    Free(Place),
    /// A connection from this other address ends for it.
    Displaced(Place, IpAddr),
    Refused,
}

impl Places {
    pub(crate) fn new(count_max: u32) -> Self {
        Self(Shared::new(State {
            count_max: count_max as usize,
            count: 0,
            last_id: 0,
            by_address: BTreeMap::new(),
            largest: None,
        }))
    }

    pub(crate) fn take(&self, address: IpAddr, lane: &Lane) -> Admission {
        let place = || Place {
            home: self.clone(),
            address,
            id: self.0.with(|state| state.insert(address, lane.clone())),
        };
        if self.0.with(|state| state.count < state.count_max) {
            return Admission::Free(place());
        }
        let Some((other, displaced)) = self.0.with(|state| state.displace(address)) else {
            return Admission::Refused;
        };
        displaced.end(End::Gone);
        Admission::Displaced(place(), other)
    }
}

impl State {
    fn insert(&mut self, address: IpAddr, lane: Lane) -> u64 {
        self.last_id += 1;
        self.count += 1;
        let held = self.by_address.entry(address).or_default();
        held.insert(self.last_id, lane);
        if 2 * held.len() > self.count_max {
            self.largest = Some(address);
        }
        self.last_id
    }

    fn remove(&mut self, address: IpAddr, id: u64) -> Option<Lane> {
        let held = self.by_address.get_mut(&address)?;
        let lane = held.remove(&id)?;
        if held.is_empty() {
            self.by_address.remove(&address);
        }
        self.count -= 1;
        Some(lane)
    }

    /// The other address keeps half of the places at least, so two addresses never take one from each other in turn.
    fn displace(&mut self, newcomer: IpAddr) -> Option<(IpAddr, Lane)> {
        let largest = self.largest.filter(|largest| *largest != newcomer)?;
        let held = self.by_address.get(&largest)?;
        let (id, _) = held
            .last_key_value()
            .filter(|_| 2 * (held.len() - 1) >= self.count_max)?;
        Some((largest, self.remove(largest, *id)?))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        drop(
            self.home
                .0
                .with(|state| state.remove(self.address, self.id)),
        );
    }
}
