//! Random mutations that provoke bugs in the decoding of lengths and counts.

use corelog_base::Random;

/// The maximum size of a mutated input. Small inputs suffice, because the bugs of a decoder are in
/// its handling of lengths.
const INPUT_BYTES_MAX: usize = 4096;

/// Boundary values of lengths and counts, as big-endian integers and as varints.
const BOUNDARY_VALUES: [&[u8]; 12] = [
    &[0x00],
    &[0xff],
    &[0x80],
    &[0x7f, 0xff],
    &[0x80, 0x00],
    &[0xff, 0xff],
    &[0x7f, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xff],
    &[0x80, 0x00, 0x00, 0x00],
    &[0x00, 0x10, 0x00, 0x00],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0x80, 0x80, 0x80, 0x80, 0x80, 0x01],
];

/// Returns a copy of `input` with one to four random mutations. A mutation may splice in a suffix
/// of `donor`.
pub fn mutate(random: &mut Random, input: &[u8], donor: &[u8]) -> Vec<u8> {
    let mut bytes = input.to_vec();
    for _ in 0..=random.below(4) {
        mutate_once(random, &mut bytes, donor);
    }
    bytes.truncate(INPUT_BYTES_MAX);
    bytes
}

/// Applies one mutation of a random kind at a random position.
fn mutate_once(random: &mut Random, bytes: &mut Vec<u8>, donor: &[u8]) {
    let position = random_index(random, bytes.len() + 1);
    let end = position + random_index(random, (bytes.len() - position).min(16) + 1);

    match random.below(8) {
        0 => bytes.truncate(position),
        1 => drop(bytes.drain(position..end)),
        // Duplicate a range.
        2 => {
            let piece = bytes[position..end].to_vec();
            drop(bytes.splice(position..position, piece));
        }
        // Replace the tail with a suffix of the donor.
        3 => {
            let donor_start = random_index(random, donor.len() + 1);
            drop(bytes.splice(position.., donor[donor_start..].iter().copied()));
        }
        // Replace a range with up to 8 random bytes.
        4 => {
            let mut piece = vec![0; random_index(random, 9)];
            random.fill(&mut piece);
            drop(bytes.splice(position..end, piece));
        }
        // Flip a bit.
        5 => {
            if let Some(byte) = bytes.get_mut(position) {
                *byte ^= 1 << random.below(8);
            }
        }
        // Increment or decrement a byte.
        6 => {
            if let Some(byte) = bytes.get_mut(position) {
                *byte = byte.wrapping_add(if random.chance(500) { 1 } else { 0xff });
            }
        }
        // Overwrite with a boundary value.
        _ => {
            let boundary = BOUNDARY_VALUES[random_index(random, BOUNDARY_VALUES.len())];
            let end = (position + boundary.len()).min(bytes.len());
            drop(bytes.splice(position..end, boundary.iter().copied()));
        }
    }
}

/// Returns a random index in `0..bound`.
fn random_index(random: &mut Random, bound: usize) -> usize {
    random.below(bound as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_repeats_and_inputs_stay_bounded() {
        let run = |seed| {
            let mut random = Random::new(seed);
            let mut bytes = b"some input".to_vec();
            for _ in 0..2000 {
                let donor = bytes.clone();
                bytes = mutate(&mut random, &bytes, &donor);
                assert!(bytes.len() <= INPUT_BYTES_MAX);
            }
            bytes
        };

        assert_eq!(run(7), run(7));
    }
}
