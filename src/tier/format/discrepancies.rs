//! The part of a tier state that records how the bucket differs from the rows.

use std::ops::Range;

use bytes::BufMut;
use corelog_base::Offset;

use super::codec::{FieldReader, put_count, put_string};
use super::row::{put_rows, read_rows};
use crate::{Error, ErrorKind, ObjectKind, ObjectRow};

/// The most patches of one partition, which take 16 KB in its state.
pub const PATCHES_MAX: usize = 256;

/// Offsets whose objects or blocks are missing or corrupt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LostRange {
    pub offsets: Range<Offset>,
    /// The failure at the first of the offsets.
    pub error: Error,
}

/// A partition's losses and leftovers in the bucket.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct BucketDiscrepancies {
    /// The losses that no operator has given up, by ascending offset.
    pub losses: Vec<LostRange>,
    /// The size of the objects that no row names, and that no sweep is due to delete.
    pub leftover_bytes: u64,
    /// The rows of the patch objects, which ascend without overlap. They hide all other rows.
    pub(crate) patches: Vec<ObjectRow>,
}

impl LostRange {
    pub fn overlaps(&self, offsets: &Range<Offset>) -> bool {
        self.offsets.start.max(offsets.start) < self.offsets.end.min(offsets.end)
    }

    /// Returns the part of this loss within `bounds`, if there is one.
    pub fn within(&self, bounds: &Range<Offset>) -> Option<Self> {
        if !self.overlaps(bounds) {
            return None;
        }

        Some(Self {
            offsets: self.offsets.start.max(bounds.start)..self.offsets.end.min(bounds.end),
            error: self.error.clone(),
        })
    }

    fn read(input: &mut FieldReader<'_>) -> Option<Self> {
        let offsets = input.offset()?..input.offset()?;
        let kind = if input.bool()? { ErrorKind::Corrupt } else { ErrorKind::Missing };
        let error = Error::new(kind, input.string()?);
        Some(Self { offsets, error })
    }
}

impl BucketDiscrepancies {
    /// Returns the rows of the objects that stand in for given-up offsets, oldest first.
    pub fn patches(&self) -> &[ObjectRow] {
        &self.patches
    }

    /// Drops the losses and the patches that end at or below `start`.
    pub(crate) fn trim(&mut self, start: Offset) {
        self.losses.retain(|lost| lost.offsets.end > start);
        self.patches.retain(|patch| patch.end > start);
    }

    /// Drops the losses and the patches from `end` on.
    pub(crate) fn cut(&mut self, end: Offset) {
        let kept = Offset(0)..end;
        self.losses = self.losses.iter().filter_map(|lost| lost.within(&kept)).collect();
        self.patches = self.patches.iter().filter_map(|patch| patch.cut_at(end)).collect();
    }

    /// Writes nothing if there are no discrepancies.
    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) {
        if *self == Self::default() {
            return;
        }

        put_count(out, self.losses.len());
        for lost in &self.losses {
            out.put_i64_le(lost.offsets.start.0);
            out.put_i64_le(lost.offsets.end.0);
            out.put_u8((lost.error.kind == ErrorKind::Corrupt).into());
            put_string(out, &lost.error.message);
        }

        out.put_u64_le(self.leftover_bytes);
        put_rows(out, &self.patches);
    }

    /// Reads the discrepancies, which must be the last fields of `input`.
    pub(crate) fn read(input: &mut FieldReader<'_>) -> Option<Self> {
        if input.is_at_end() {
            return Some(Self::default());
        }

        let discrepancies = Self {
            losses: input.list(LostRange::read)?,
            leftover_bytes: input.u64()?,
            patches: read_rows(input)?,
        };

        let has_only_patches =
            discrepancies.patches.iter().all(|row| row.name.kind == ObjectKind::Patch);
        // Empty discrepancies are encoded as no bytes at all.
        if discrepancies == Self::default() || !has_only_patches {
            return None;
        }

        Some(discrepancies)
    }
}
