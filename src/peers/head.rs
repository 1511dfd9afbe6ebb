//! The first bytes of a connection. Until both sides have proven that they know the secret, all
//! that they say comes in *heads* of 64 bytes, so a stranger takes no more memory than that.
//!
//! | bytes | head |
//! |---|---|
//! | 7 | `corelog` |
//! | 1 | its kind: `?` question, `+` call, `=` answer, `!` refusal, `>` hello, `#` proof, `*` request |
//! | 56 | as the kind has it; what it does not name is 0 |
//!
//! This layout never changes: nodes of any two versions can tell each other why they do not match.

pub const HEAD_BYTES: usize = 64;

const MAGIC: &[u8; 7] = b"corelog";

/// The number of a kind is its eighth byte.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Kind {
    Question = b'?',
    Call = b'+',
    Answer = b'=',
    Refusal = b'!',
    Hello = b'>',
    Proof = b'#',
    Request = b'*',
}

impl Kind {
    /// None if no node has sent this.
    pub(crate) fn of(head: &[u8; HEAD_BYTES]) -> Option<Self> {
        let kinds = [
            Self::Question,
            Self::Call,
            Self::Answer,
            Self::Refusal,
            Self::Hello,
            Self::Proof,
            Self::Request,
        ];
        let mut known = kinds.into_iter();
        known.find(|kind| head[..7] == *MAGIC && head[7] == *kind as u8)
    }

    /// A head of this kind, with zeros for the rest.
    pub(crate) fn head(self) -> [u8; HEAD_BYTES] {
        let mut head = [0; HEAD_BYTES];
        head[..7].copy_from_slice(MAGIC);
        head[7] = self as u8;
        head
    }
}

/// The bytes of a field, which lies within the head.
pub(crate) fn field<const N: usize>(head: &[u8; HEAD_BYTES], at: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&head[at..at + N]);
    field
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_tells_its_kind() {
        assert_eq!(&Kind::Hello.head()[..9], b"corelog>\0");
        assert_eq!(Kind::of(&Kind::Refusal.head()), Some(Kind::Refusal));
        assert_eq!(Kind::of(&[0; HEAD_BYTES]), None);
        let mut other = Kind::Hello.head();
        other[7] = b'G';
        assert_eq!(Kind::of(&other), None);
        other = Kind::Hello.head();
        other[0] = b'C';
        assert_eq!(Kind::of(&other), None);
    }
}
