//! A dense table of a core's Raft groups. A caller that keeps a group's slot finds the group
//! without hashing.

use crate::{GroupId, IdMap};

/// A generational index of a group in a [`Slots`].
///
/// It is valid only for the table that issued it. Once the group is removed, the slot finds
/// nothing, even if another group reuses the row.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Slot/*>GroupSlot*/ {
    /// The index into the table's rows.
    row: u32,
    /// The number of groups that occupied the row before this one.
    turn/*>generation*/: u32,
}

/// A reference to a Raft group: its id, which costs a hash lookup, or its slot, which doesn't.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Key/*>GroupTableKey*/ {
    Id(GroupId),
    Slot(Slot),
}

impl From<GroupId> for Key {
    fn from(id: GroupId) -> Self {
        Key::Id(id)
    }
}

impl From<Slot> for Key {
    fn from(slot: Slot) -> Self {
        Key::Slot(slot)
    }
}

/// A reusable row of the table, which holds at most one group.
#[derive(Debug)]
struct Row/*>GroupRow*/<T> {
    /// A counter that each removal increments, which invalidates the removed group's slot.
    turn/*>generation*/: u32,
    /// The group and its value, or `None` if the row is free.
    taken/*>occupant*/: Option<(GroupId, T)>,
}

/// A slab with one value per Raft group, which is found by group id or by [`Slot`].
///
/// The table never shrinks: it has as many rows as it had groups at its peak. The iteration order
/// is deterministic, so that simulations repeat.
#[derive(Debug)]
pub struct Slots/*>GroupTable*/<T> {
    rows: Vec<Row<T>>,
    /// The indexes of the rows that can be reused.
    free/*>free_rows*/: Vec<u32>,
    ids/*>slots_by_id*/: IdMap<GroupId, Slot>,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self {
            rows: Vec::new(),
            free: Vec::new(),
            ids: IdMap::default(),
        }
    }
}

impl<T> Slots<T> {
    /// Adds a group, and returns its slot.
    ///
    /// # Panics
    /// If the table already contains the group.
    pub fn insert(&mut self, id: GroupId, value: T) -> Slot {
        let row = self.free.pop().unwrap_or_else(|| {
            self.rows.push(Row {
                turn: 0,
                taken: None,
            });
            u32::try_from(self.rows.len() - 1).expect("a core has fewer than 2^32 groups")
        });
        let vacant = &mut self.rows[row as usize];
        vacant.taken = Some((id, value));
        let slot = Slot {
            row,
            turn: vacant.turn,
        };
        let previous = self.ids.insert(id, slot);
        assert!(previous.is_none(), "group {id} was inserted twice");
        slot
    }

    /// Removes a group, invalidates its slot, and returns its value.
    pub fn remove(&mut self, id: &GroupId) -> Option<T> {
        let slot = self.ids.remove(id)?;
        let row = &mut self.rows[slot.row as usize];
        row.turn = row.turn.wrapping_add(1);
        self.free.push(slot.row);
        row.taken.take().map(|(_, value)| value)
    }

    /// Returns the slot of a group, or `None` if the table doesn't contain the group.
    pub fn slot(&self, key: impl Into<Key>) -> Option<Slot> {
        match key.into() {
            Key::Id(id) => self.ids.get(&id).copied(),
            Key::Slot(slot) => Some(slot).filter(|slot| self.at(*slot).is_some()),
        }
    }

    /// Looks up a group by id or by slot, and returns its id and value.
    pub fn find_mut(&mut self, key: impl Into<Key>) -> Option<(GroupId, &mut T)> {
        let slot = match key.into() {
            Key::Id(id) => *self.ids.get(&id)?,
            Key::Slot(slot) => slot,
        };
        self.at_mut(slot)
    }

    /// Returns the id and value of the group in `slot`, or `None` if it was removed.
    pub fn at/*>by_slot*/(&self, slot: Slot) -> Option<(GroupId, &T)> {
        let row = self.rows.get(slot.row as usize)?;
        let occupant = row.taken.as_ref().filter(|_| row.turn == slot.turn);
        occupant.map(|(id, value)| (*id, value))
    }

    /// Returns the id and mutable value of the group in `slot`, or `None` if it was removed.
    pub fn at_mut/*>by_slot_mut*/(&mut self, slot: Slot) -> Option<(GroupId, &mut T)> {
        let row = self.rows.get_mut(slot.row as usize)?;
        let occupant = row.taken.as_mut().filter(|_| row.turn == slot.turn);
        occupant.map(|(id, value)| (*id, value))
    }

    pub fn get(&self, id: &GroupId) -> Option<&T> {
        let slot = self.ids.get(id)?;
        self.at(*slot).map(|(_, value)| value)
    }

    pub fn get_mut(&mut self, id: &GroupId) -> Option<&mut T> {
        let slot = *self.ids.get(id)?;
        self.at_mut(slot).map(|(_, value)| value)
    }

    pub fn contains_key(&self, id: &GroupId) -> bool {
        self.ids.contains_key(id)
    }

    pub fn len(&self) -> usize {
        self.ids.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&GroupId, &T)> {
        let occupants = self.rows.iter().filter_map(|row| row.taken.as_ref());
        occupants.map(|(id, value)| (id, value))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&GroupId, &mut T)> {
        let rows = self.rows.iter_mut();
        let occupants = rows.filter_map(|row| row.taken.as_mut());
        occupants.map(|(id, value)| (&*id, value))
    }

    pub fn keys(&self) -> impl Iterator<Item = &GroupId> {
        self.iter().map(|(id, _)| id)
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.iter().map(|(_, value)| value)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.iter_mut().map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_finds_its_own_group_and_no_later_one() {
        let mut table = Slots::default();
        let first = table.insert(GroupId(7), 'a');
        let second = table.insert(GroupId(9), 'b');
        assert_eq!(table.at(first), Some((GroupId(7), &'a')));
        assert_eq!(table.remove(&GroupId(7)), Some('a'));
        let third = table.insert(GroupId(8), 'c');
        assert_eq!((table.at(first), table.slot(first)), (None, None));
        assert_eq!(table.at(third), Some((GroupId(8), &'c')));
        assert_eq!(table.slot(GroupId(9)), Some(second));
        let groups: Vec<_> = table.iter().map(|(id, value)| (id.0, *value)).collect();
        assert_eq!((groups, table.len()), (vec![(8, 'c'), (9, 'b')], 2));
    }
}
