//! A fast, deterministic hash map for integer ids.

#[cfg(debug_assertions)]
use std::cell::Cell;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

#[cfg(debug_assertions)]
thread_local! {
    static LOOKUPS: Cell<u64> = const { Cell::new(0) };
}

/// Returns how many keys this thread has hashed for any [`IdMap`]. Tests use the count to bound the
/// cost of a request.
#[cfg(debug_assertions)]
pub fn id_map_lookups() -> u64 {
    LOOKUPS.get()
}

/// 2^64 divided by the golden ratio: the multiplier of Fibonacci hashing.
const MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;

/// A multiplicative hasher for integer ids, without a random seed.
#[derive(Default, Clone)]
pub struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        #[cfg(debug_assertions)]
        LOOKUPS.set(LOOKUPS.get() + 1);
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }
    fn write_u64(&mut self, value: u64) {
        let mixed = (self.0 ^ value).wrapping_mul(MULTIPLIER);
        // The high bits of a product are mixed best, so fold them into the low bits.
        self.0 = mixed ^ (mixed >> 32);
    }
    fn write_i64(&mut self, value: i64) {
        self.write_u64(value.cast_unsigned());
    }
}

/// A hash map whose iteration order is deterministic, so that simulations repeat.
///
/// Use it only for ids that this program has assigned: it has no defence against keys that are
/// chosen to collide.
pub type IdMap<K, V> = HashMap<K, V, BuildHasherDefault<IdHasher>>;
