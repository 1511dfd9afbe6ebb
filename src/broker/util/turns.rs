//! Turns at the disk, of which no owner can take all.

use std::collections::BTreeMap;

use corelog_rt::{Credit, Credits, Shared};

/// An owner has half of the turns at most. So an owner whose reads hang leaves the other half to the rest, and the
/// backlog of an owner waits in that owner's own queue.
pub(crate) struct Turns<K> {
    all: Credits,
    /// The owners that have a turn or wait for one.
    owners: Shared<BTreeMap<K, Share>>,
}

struct Share {
    turns: Credits,
    users: usize,
}

/// A turn ends when this is dropped.
pub(crate) struct Turn<'a, K: Ord> {
    home: &'a Turns<K>,
    owner: K,
    credits: Option<[Credit; 2]>,
}

impl<K: Ord + Copy> Turns<K> {
    /// # Panics
    /// If there are fewer than two.
    pub(crate) fn new(count: u64) -> Self {
        assert!(count >= 2);
        Self {
            all: Credits::new(count),
            owners: Shared::new(BTreeMap::new()),
        }
    }

    /// Waits for a turn. Cancel-safe.
    pub(crate) async fn take(&self, owner: K) -> Turn<'_, K> {
        let share = self.owners.with(|owners| {
            let share = owners.entry(owner).or_insert_with(|| Share {
                turns: Credits::new(self.all.total() / 2),
                users: 0,
            });
            share.users += 1;
            share.turns.clone()
        });
        let mut turn = Turn {
            home: self,
            owner,
            credits: None,
        };
        turn.credits = Some([share.take(1).await, self.all.take(1).await]);
        turn
    }
}

impl<K: Ord> Drop for Turn<'_, K> {
    fn drop(&mut self) {
        self.home.owners.with(|owners| {
            let share = owners.get_mut(&self.owner).expect("it has this user");
            share.users -= 1;
            if share.users == 0 {
                owners.remove(&self.owner);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn poll<F: Future>(future: &mut Pin<Box<F>>) -> Option<F::Output> {
        match future
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            Poll::Ready(turn) => Some(turn),
            Poll::Pending => None,
        }
    }

    #[test]
    fn an_owner_with_a_backlog_leaves_half_of_the_turns_to_others() {
        let turns = Turns::new(4);
        let mut backlog: Vec<_> = (0..100).map(|_| Box::pin(turns.take('a'))).collect();
        let mut held: Vec<_> = backlog.iter_mut().filter_map(poll).collect();
        assert_eq!(held.len(), 2);
        let mut others = ['b', 'c', 'd'].map(|owner| Box::pin(turns.take(owner)));
        held.extend(others.iter_mut().filter_map(poll));
        assert_eq!(held.len(), 4);
        // The next free turn goes to the third of the others, although the backlog came first.
        drop(held.remove(0));
        assert!(poll(&mut backlog[2]).is_none());
        assert!(poll(&mut others[2]).is_some());
        drop((backlog, others, held));
        assert_eq!(
            (turns.all.free(), turns.owners.with(|owners| owners.len())),
            (4, 0)
        );
    }
}
