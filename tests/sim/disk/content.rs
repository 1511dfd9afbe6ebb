//! The content of a simulated file: its visible bytes, its durable bytes, and the unflushed changes
//! between the two.

use corelog_base::Random;

use super::image::{Data, Image, PAGE_BYTES};

/// The probability that an unflushed length change survives, if all earlier ones have.
const LENGTH_SURVIVAL_PER_MILLE: u64 = 600;

/// A modification of a file's data or length.
enum Change/*>FileChange*/ {
    Data/*>Write*/(Data),
    Bytes/*>SetLength*/(u64),
}

/// A change that has completed, but is not durable yet.
struct Pending/*>UnflushedChange*/ {
    /// The sequence number of the change within its file, starting at 1.
    number/*>sequence*/: u64,
    change: Change,
}

/// The visible and the durable state of one simulated file.
#[derive(Default)]
pub(crate) struct Content/*>FileContent*/ {
    /// The bytes that reads return.
    now/*>visible*/: Image,
    /// The bytes that have reached the storage medium.
    durable: Image,
    /// The changes that are not durable yet, in order of completion. Bounded by the writes between
    /// two flushes.
    pending/*>unflushed*/: Vec<Pending>,
    /// The sequence number of the last completed change.
    completed/*>last_sequence*/: u64,
}

impl Content {
    /// Creates a file whose bytes are all durable.
    pub(crate) fn flushed/*>from_durable*/(image: Image) -> Self {
        Self {
            now: image.clone(),
            durable: image,
            ..Self::default()
        }
    }

    /// Returns the bytes that a read sees, including unflushed changes.
    pub(crate) fn now/*>visible*/(&self) -> &Image {
        &self.now
    }

    /// Returns the sequence number of the last completed change. A flush that begins now covers all
    /// changes through that number.
    pub(crate) fn completed/*>last_sequence*/(&self) -> u64 {
        self.completed
    }

    /// Assigns the next sequence number to `change`, and queues it for a flush.
    fn push/*>push_unflushed*/(&mut self, change: Change) {
        self.completed += 1;
        self.pending.push(Pending {
            number: self.completed,
            change,
        });
    }

    /// Applies a write, and extends the file if necessary. The write is visible at once, and
    /// durable after a flush.
    pub(crate) fn write(&mut self, data: Data) {
        self.now.put_all(&data);
        let end = data.end;
        self.push(Change::Data(data));
        if end > self.now.bytes() {
            self.now.extend_to(end);
            self.push(Change::Bytes(end));
        }
    }

    /// Applies a random part of a write, as after an I/O error or a crash.
    pub(crate) fn write_some/*>write_partially*/(&mut self, data: &Data, random: &mut Random) {
        let mut mixed = Image::default();
        // Start from the visible pages, so that the mix of old and new sectors can be written as
        // one change.
        mixed.put_all(&Data {
            pages: data
                .pages
                .iter()
                .map(|(index, _)| (*index, self.now.page_at(*index)))
                .collect(),
            end: data.end,
        });
        mixed.put_some(data, random);
        // The interrupted write may or may not have extended the file.
        let end = if random.chance(500) {
            data.end
        } else {
            data.end.min(self.now.bytes())
        };
        let is_in_file = |index: usize| (index * PAGE_BYTES) as u64 <= end;
        let pages = data.pages.iter().filter(|(index, _)| is_in_file(*index));
        let pages = pages.map(|(index, _)| (*index, mixed.page_at(*index)));
        self.write(Data {
            pages: pages.collect(),
            end,
        });
        self.now.clip();
    }

    /// Applies a write that is durable at once, together with a file length that covers it. Other
    /// writes do not become durable.
    pub(crate) fn commit(&mut self, data: &Data) {
        self.now.put_all(data);
        self.now.extend_to(data.end);
        // Older unflushed writes must not overwrite these pages when they become durable.
        for pending in &mut self.pending {
            if let Change::Data(older) = &mut pending.change {
                let newer = &data.pages;
                older
                    .pages
                    .retain(|(index, _)| newer.binary_search_by_key(index, |p| p.0).is_err());
            }
        }
        if data.end > self.durable.bytes() {
            // Length changes become durable in order, so apply the earlier ones first.
            let durable = &mut self.durable;
            self.pending.retain(|pending| match &pending.change {
                Change::Bytes(bytes) => {
                    durable.set_bytes(*bytes);
                    false
                }
                Change::Data(_) => true,
            });
            durable.extend_to(data.end);
        }
        self.durable.put_all(data);
        self.completed += 1;
    }

    /// Truncates or extends the file. The new length is durable after a flush.
    pub(crate) fn set_bytes/*>set_len*/(&mut self, bytes: u64) {
        self.now.set_bytes(bytes);
        self.push(Change::Bytes(bytes));
    }

    /// Extends the visible length only. No flush makes this length durable.
    pub(crate) fn extend_without_flush(&mut self, bytes: u64) {
        self.now.extend_to(bytes);
    }

    /// Makes all changes durable whose sequence number is at most `through`.
    pub(crate) fn flush(&mut self, through: u64) {
        let first_uncovered = self.pending.iter().position(|p| p.number > through);
        let count = first_uncovered.unwrap_or(self.pending.len());
        for pending in self.pending.drain(..count) {
            match pending.change {
                Change::Data(data) => self.durable.put_all(&data),
                Change::Bytes(bytes) => self.durable.set_bytes(bytes),
            }
        }
    }

    /// Simulates a failed flush of the changes whose sequence number is at most `through`. A random
    /// part of them becomes durable, and no later flush retries the rest.
    pub(crate) fn flush_in_vain/*>fail_flush*/(&mut self, through: u64, random: &mut Random) {
        let first_uncovered = self.pending.iter().position(|p| p.number > through);
        let count = first_uncovered.unwrap_or(self.pending.len());
        self.settle(count, random);
    }

    /// Removes the oldest `count` unflushed changes, and makes a random part of them durable.
    fn settle/*>persist_randomly*/(&mut self, count: usize, random: &mut Random) {
        // Length changes survive as a prefix: after one is lost, all later ones are lost.
        let mut keeps_lengths = true;
        for pending in self.pending.drain(..count) {
            match pending.change {
                Change::Data(data) => self.durable.put_some(&data, random),
                Change::Bytes(bytes) => {
                    keeps_lengths &= random.chance(LENGTH_SURVIVAL_PER_MILLE);
                    if keeps_lengths {
                        self.durable.set_bytes(bytes);
                    }
                }
            }
        }
    }

    /// Reverts the file to its durable bytes plus a random part of the unflushed changes.
    pub(crate) fn power_loss(&mut self, random: &mut Random) {
        self.settle(self.pending.len(), random);
        self.durable.clip();
        self.now = self.durable.clone();
    }

    /// Prevents all unflushed changes from becoming durable. They stay visible until a power loss.
    pub(crate) fn lose_unflushed(&mut self) {
        self.pending.clear();
    }

    /// Flips the bits of `mask` in one byte, in both the visible and the durable state.
    pub(crate) fn flip/*>flip_bits*/(&mut self, position: u64, mask: u8) {
        self.now.flip(position, mask);
        self.durable.flip(position, mask);
    }
}
