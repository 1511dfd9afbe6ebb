//! A table of values in progress, keyed by ids that are never reused.

/// The number of slots that a table allocates for its first value. It must be a power of two.
const SLOTS_MIN: usize = 16;

/// A map that assigns each inserted value an increasing id, and looks it up without hashing.
///
/// A value is stored at its id modulo the table's size. An id whose slot is occupied is skipped.
/// That is rare, because at least half of the slots are free.
pub(crate) struct IdTable<T> {
    /// The id that was assigned last.
    last_id: u64,
    /// The values with their ids. The length is zero or a power of two.
    slots: Vec<Option<(u64, T)>>,
    count: usize,
}

impl<T> Default for IdTable<T> {
    fn default() -> Self {
        Self { last_id: 0, slots: Vec::new(), count: 0 }
    }
}

impl<T> IdTable<T> {
    /// Creates an empty table whose ids are all greater than `last_id`.
    pub(crate) fn with_ids_above(last_id: u64) -> Self {
        Self { last_id, ..Self::default() }
    }

    /// Stores a value and returns its id, which is greater than zero and than all earlier ids.
    pub(crate) fn insert(&mut self, value: T) -> u64 {
        if 2 * self.count >= self.slots.len() {
            self.grow();
        }

        self.last_id += 1;
        while self.slots[self.slot_index(self.last_id)].is_some() {
            self.last_id += 1;
        }

        let index = self.slot_index(self.last_id);
        self.slots[index] = Some((self.last_id, value));
        self.count += 1;
        self.last_id
    }

    /// Doubles the number of slots. Ids that had distinct slots before can't collide afterwards.
    fn grow(&mut self) {
        let size = (2 * self.slots.len()).max(SLOTS_MIN);
        let mut slots = Vec::new();
        slots.resize_with(size, || None);

        for entry in std::mem::replace(&mut self.slots, slots) {
            if let Some((id, _)) = entry {
                let index = self.slot_index(id);
                self.slots[index] = entry;
            }
        }
    }

    /// Returns the index of the slot for `id`. The table must have slots.
    fn slot_index(&self, id: u64) -> usize {
        let mask = self.slots.len() as u64 - 1;
        (id & mask) as usize
    }

    pub(crate) fn get(&self, id: u64) -> Option<&T> {
        match self.slots.get(self.checked_slot_index(id)?)? {
            Some((stored_id, value)) if *stored_id == id => Some(value),
            _ => None,
        }
    }

    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut T> {
        let index = self.checked_slot_index(id)?;
        match self.slots.get_mut(index)? {
            Some((stored_id, value)) if *stored_id == id => Some(value),
            _ => None,
        }
    }

    pub(crate) fn remove(&mut self, id: u64) -> Option<T> {
        let index = self.checked_slot_index(id)?;
        let entry = self.slots[index].take_if(|(stored_id, _)| *stored_id == id);
        let (_, value) = entry?;
        self.count -= 1;
        Some(value)
    }

    /// Returns the index of the slot for `id`, or `None` before the first insertion.
    fn checked_slot_index(&self, id: u64) -> Option<usize> {
        if self.slots.is_empty() { None } else { Some(self.slot_index(id)) }
    }

    /// Returns all ids and values, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.slots.iter().flatten().map(|(id, value)| (*id, value))
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.count
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use corelog_base::Random;

    #[test]
    fn each_id_finds_its_own_value() {
        let mut random = Random::new(3);
        let mut table = IdTable::default();
        let mut model = BTreeMap::new();
        let mut last = 0;

        for step in 0..10_000u32 {
            if random.chance(520) {
                let id = table.insert(step);
                assert!(id > last);
                last = id;
                model.insert(id, step);
            } else {
                let id = random.below(last + 2);
                assert_eq!(table.remove(id), model.remove(&id));
            }

            let id = random.below(last + 2);
            assert_eq!(table.get(id), model.get(&id));
        }

        assert_eq!(table.len(), model.len());
        let mut entries: Vec<(u64, u32)> = table.iter().map(|(n, value)| (n, *value)).collect();
        entries.sort_unstable();
        assert!(entries.into_iter().eq(model));
    }
}
