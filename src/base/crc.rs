//! CRC32C (Castagnoli), the checksum of record batches, journal frames and segment maps.

use crc_fast::{CrcAlgorithm, Digest, crc32_iscsi, crc32_iso_hdlc};

/// The CRC-32 of zlib, by which librdkafka chooses a key's partition.
pub fn crc32(bytes: &[u8]) -> u32 {
    crc32_iso_hdlc(bytes)
}

/// CRC32C of one slice.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc32_iscsi(bytes)
}

/// CRC32C of two adjoining slices, from the first one's sum.
pub fn crc32c_append(sum: u32, bytes: &[u8]) -> u32 {
    // The digest's state is the sum before its last step, which inverts it.
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!sum));
    digest.update(bytes);
    narrow(digest.finalize())
}

/// CRC32C of two adjoining slices, from the sums of both and the length of the second. It costs about as much as
/// reading 500 bytes; the library's own way costs a thousand times that.
pub fn crc32c_combine(first: u32, second: u32, second_bytes: u64) -> u32 {
    // A sum is a polynomial, and each byte that follows multiplies it by x^8.
    let digits = second_bytes.to_le_bytes().into_iter().zip(&POWERS);
    let factors = digits.filter(|(digit, _)| *digit != 0);
    second
        ^ factors.fold(first, |sum, (digit, powers)| {
            multiply(sum, powers[usize::from(digit)])
        })
}

/// Bit 31 is the coefficient of x^0, as in a sum.
const POLYNOMIAL: u32 = 0x82F6_3B78;
const ONE: u32 = 1 << 31;

/// `[place][digit]` is x^(8 * digit * 256^place).
static POWERS: [[u32; 256]; 8] = {
    let mut powers = [[ONE; 256]; 8];
    let mut place = 0;
    let mut step = ONE >> 8;
    while place < 8 {
        let mut digit = 1;
        while digit < 256 {
            powers[place][digit] = multiply(powers[place][digit - 1], step);
            digit += 1;
        }
        step = multiply(powers[place][255], step);
        place += 1;
    }
    powers
};

/// `[byte]` is what these lowest bits of a polynomial become when it is multiplied by x^8.
static CARRIES: [u32; 256] = {
    let mut carries = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut carry = byte as u32;
        let mut bit = 0;
        while bit < 8 {
            carry = (carry >> 1) ^ ((carry & 1) * POLYNOMIAL);
            bit += 1;
        }
        carries[byte] = carry;
        byte += 1;
    }
    carries
};

/// Modulo the polynomial.
const fn multiply(a: u32, b: u32) -> u32 {
    // Factors with every fourth bit only leave room for the carries of an ordinary product, which are then masked.
    const FOURTH: u64 = 0x1111_1111_1111_1111;
    let mut product = 0;
    let mut pair = 0;
    while pair < 16 {
        let i = pair / 4;
        let j = pair % 4;
        let part = (a as u64 & FOURTH << i) * (b as u64 & FOURTH << j);
        product ^= part & FOURTH << ((i + j) % 4);
        pair += 1;
    }
    let low_terms = (product >> 31) as u32;
    let mut high_terms = (product << 1) as u32;
    let mut byte = 0;
    while byte < 4 {
        high_terms = (high_terms >> 8) ^ CARRIES[(high_terms & 0xff) as usize];
        byte += 1;
    }
    low_terms ^ high_terms
}

/// The library returns every width as u64; a 32-bit checksum always fits.
fn narrow(sum: u64) -> u32 {
    debug_assert!(sum <= u64::from(u32::MAX));
    (sum & u64::from(u32::MAX)) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_answers() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        assert_eq!(crc32c(b""), 0);
    }

    #[test]
    fn sums_combine_at_any_length() {
        let mut random = crate::Random::new(1);
        let bytes: Vec<u8> = (0..200_000).map(|_| random.next_u64() as u8).collect();
        let cuts = (0..200).map(|_| random.below(200_000) as usize);
        for cut in cuts.chain([0, 200_000, 200_000 - 256, 200_000 - 65_536]) {
            let (first, second) = bytes.split_at(cut);
            let sum = crc32c_combine(crc32c(first), crc32c(second), second.len() as u64);
            assert_eq!(sum, crc32c(&bytes), "cut at {cut}");
        }
        for length in [1 << 24, (1 << 32) + 5, u64::MAX >> 1] {
            let theirs = crc_fast::checksum_combine(CrcAlgorithm::Crc32Iscsi, 7, 9, length);
            assert_eq!(crc32c_combine(7, 9, length), narrow(theirs), "{length}");
        }
    }

    #[test]
    fn parts_equal_whole() {
        let bytes: Vec<u8> = (0..1000u32).map(|i| (i % 251) as u8).collect();
        let (first, second) = bytes.split_at(321);
        assert_eq!(crc32c_append(crc32c(first), second), crc32c(&bytes));
        assert_eq!(crc32c_append(crc32c(b""), &bytes), crc32c(&bytes));
    }
}
