//! The buffers of a vectored send, and its progress.

use bytes::Bytes;

/// The buffers of a vectored send, with a cursor after the last byte that was sent.
pub(crate) struct Parts/*>SendParts*/ {
    parts: Vec<Bytes>,
    /// The index of the first part that is not completely sent.
    part/*>current_part*/: usize,
    /// The number of bytes of the current part that are sent.
    sent/*>sent_in_part*/: usize,
}

impl Parts {
    pub(crate) fn new(parts: Vec<Bytes>) -> Self {
        Self {
            parts,
            part: 0,
            sent: 0,
        }
    }

    /// Returns the unsent bytes in order, as slices that are never empty.
    pub(crate) fn left/*>remaining*/(&self) -> impl Iterator<Item = &[u8]> {
        let rest = self.parts.get(self.part..).unwrap_or(&[]);
        rest.iter().enumerate().filter_map(|(index, part)| {
            let skip = if index == 0 { self.sent } else { 0 };
            Some(&part[skip..]).filter(|slice| !slice.is_empty())
        })
    }

    /// Records that `count` more bytes were sent.
    ///
    /// # Panics
    /// If fewer bytes remain.
    pub(crate) fn advance(&mut self, mut count: usize) {
        while count > 0 {
            let remaining_in_part = self.parts[self.part].len() - self.sent;
            if count < remaining_in_part {
                self.sent += count;
                return;
            }
            count -= remaining_in_part;
            self.part += 1;
            self.sent = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_send_resumes_after_the_last_sent_byte() {
        let bytes = [&b""[..], b"abc", b"", b"defg", b""];
        for step in 1..8 {
            let mut parts = Parts::new(bytes.map(Bytes::from_static).to_vec());
            let mut seen = Vec::new();
            loop {
                let remaining: Vec<u8> = parts.left().flatten().copied().collect();
                assert!(parts.left().all(|slice| !slice.is_empty()));
                if remaining.is_empty() {
                    break;
                }
                let count = step.min(remaining.len());
                seen.extend_from_slice(&remaining[..count]);
                parts.advance(count);
            }
            assert_eq!(seen, b"abcdefg");
        }
    }
}
