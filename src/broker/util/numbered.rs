//! Things under way, by numbers that are never given twice.

/// Found without a hash: a thing stands at its number modulo the size of the table, and a number whose
/// place is taken is left out. At least half of the places are free, so few are.
pub(crate) struct Numbered<T> {
    last: u64,
    /// A power of two of them.
    places: Vec<Option<(u64, T)>>,
    count: usize,
}

impl<T> Default for Numbered<T> {
    fn default() -> Self {
        Self {
            last: 0,
            places: Vec::new(),
            count: 0,
        }
    }
}

impl<T> Numbered<T> {
    /// Gives numbers above this one.
    pub(crate) fn above(last: u64) -> Self {
        Self {
            last,
            ..Self::default()
        }
    }

    /// Gives its number, above 0 and above all before.
    pub(crate) fn insert(&mut self, thing: T) -> u64 {
        if 2 * self.count >= self.places.len() {
            self.grow();
        }
        self.last += 1;
        while self.places[self.place(self.last)].is_some() {
            self.last += 1;
        }
        let place = self.place(self.last);
        self.places[place] = Some((self.last, thing));
        self.count += 1;
        self.last
    }

    /// No two things meet: they did not in the smaller table.
    fn grow(&mut self) {
        let size = (2 * self.places.len()).max(16);
        let mut places = Vec::new();
        places.resize_with(size, || None);
        for taken in std::mem::replace(&mut self.places, places) {
            if let Some((number, _)) = taken {
                let place = self.place(number);
                self.places[place] = taken;
            }
        }
    }

    fn place(&self, number: u64) -> usize {
        let mask = self.places.len() as u64 - 1;
        (number & mask) as usize
    }

    pub(crate) fn get(&self, number: u64) -> Option<&T> {
        let taken = self.places.get(self.checked(number)?)?.as_ref();
        taken
            .filter(|(known, _)| *known == number)
            .map(|(_, thing)| thing)
    }

    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        let place = self.checked(number)?;
        let taken = self.places.get_mut(place)?.as_mut();
        taken
            .filter(|(known, _)| *known == number)
            .map(|(_, thing)| thing)
    }

    pub(crate) fn remove(&mut self, number: u64) -> Option<T> {
        let place = self.checked(number)?;
        let taken = self.places[place].take_if(|(known, _)| *known == number);
        let (_, thing) = taken?;
        self.count -= 1;
        Some(thing)
    }

    /// None before the first insertion.
    fn checked(&self, number: u64) -> Option<usize> {
        (!self.places.is_empty()).then(|| self.place(number))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        let taken = self.places.iter().flatten();
        taken.map(|(number, thing)| (*number, thing))
    }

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
    fn each_number_finds_its_own_thing() {
        let mut random = Random::new(3);
        let mut numbered = Numbered::default();
        let mut model = BTreeMap::new();
        let mut last = 0;
        for step in 0..10_000u32 {
            if random.chance(520) {
                let number = numbered.insert(step);
                assert!(number > last);
                last = number;
                model.insert(number, step);
            } else {
                let number = random.below(last + 2);
                assert_eq!(numbered.remove(number), model.remove(&number));
            }
            let number = random.below(last + 2);
            assert_eq!(numbered.get(number), model.get(&number));
        }
        assert_eq!(numbered.len(), model.len());
        let mut all: Vec<(u64, u32)> = numbered.iter().map(|(n, thing)| (n, *thing)).collect();
        all.sort_unstable();
        assert!(all.into_iter().eq(model));
    }
}
