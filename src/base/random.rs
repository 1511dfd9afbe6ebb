//! Seeded randomness (SplitMix64): a seed replays every choice.

/// A fast, seeded pseudorandom number generator. It must not be used for secrets.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns 64 pseudorandom bits.
    #[inline]
    pub fn next_u64(&mut self) -> u64 {
        // The constants and shifts are those of SplitMix64.
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// Returns a random number in `0..bound`.
    ///
    /// # Panics
    /// If `bound` is 0.
    #[inline]
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0);
        self.next_u64() % bound
    }

    /// Returns true with a probability of `per_mille` in 1000.
    #[inline]
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// Overwrites `bytes` with pseudorandom bytes.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        let (words, rest) = bytes.as_chunks_mut();
        words.fill_with(|| self.next_u64().to_le_bytes());
        if !rest.is_empty() {
            rest.copy_from_slice(&self.next_u64().to_le_bytes()[..rest.len()]);
        }
    }
}

/// Returns a random seed from the operating system, for identifiers that must be unique.
///
/// # Panics
/// If the kernel provides no randomness, which doesn't happen after boot.
pub fn entropy() -> u64 {
    let mut bytes = [0u8; 8];
    fill_with_entropy(&mut bytes);
    u64::from_le_bytes(bytes)
}

/// Fills `bytes` with unpredictable bytes from the operating system, for nonces, salts and tokens.
///
/// # Panics
/// If the kernel provides no randomness, which doesn't happen after boot.
pub fn fill_with_entropy(bytes: &mut [u8]) {
    getrandom::fill(bytes).expect("the kernel provides randomness");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_repeats() {
        let draw = |seed| {
            let mut random = Random::new(seed);
            (0..5).map(|_| random.below(100)).collect::<Vec<_>>()
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
    }
}
