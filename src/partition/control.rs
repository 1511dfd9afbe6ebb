//! The encoding of control entries: sections that each have a tag, a length and fields. A
//! checkpoint ends with the same sections.

use bytes::{BufMut, Bytes, BytesMut};
use corelog_base::{MirrorRole, Offset, TimestampMs};
use corelog_tier::TierState;

use crate::checkpoint::CheckpointReader;
use crate::{CaughtUpTime, MirrorFacts, RestoreError, RoleState};

/// The tag that identifies a control section, and the length of its fields in bytes.
type SectionHeader = (u8, u32);

const ROLE_SECTION: SectionHeader = (1, 29);
const FACTS_SECTION: SectionHeader = (2, 56);
const HIDDEN_BELOW_SECTION: SectionHeader = (3, 8);
/// The tag of the tier state, whose length varies.
const TIER_TAG: u8 = 4;
/// Follows the facts, unless no offset was skipped.
const SKIPPED_OFFSETS_SECTION: SectionHeader = (5, 8);

/// The encoding of a missing offset or time.
const UNKNOWN: i64 = -1;
/// The encoding of [`CaughtUpTime::Never`].
const NEVER_CAUGHT_UP: i64 = -2;

/// The changes to a partition's mirroring and tiering that one control entry carries.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ControlSections {
    /// The partition's new role. An entry with this section is a *role entry*.
    pub role: Option<RoleState>,
    /// The progress of mirroring, which replaces the stored progress.
    pub facts: Option<MirrorFacts>,
    /// The log start that DeleteRecords has set for clients. The records below it are kept for
    /// reverse mirroring.
    pub hidden_below: Option<Offset>,
    /// The whole tier state, which replaces the stored one.
    pub tier: Option<TierState>,
}

impl ControlSections {
    /// Encodes the sections that are present. The result is empty if there are none.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        if let Some(role) = &self.role {
            put_section_header(&mut out, ROLE_SECTION);
            put_role(&mut out, role);
        }

        if let Some(facts) = &self.facts {
            put_section_header(&mut out, FACTS_SECTION);
            put_facts(&mut out, facts);
            if facts.skipped_offsets > 0 {
                put_section_header(&mut out, SKIPPED_OFFSETS_SECTION);
                out.put_u64_le(facts.skipped_offsets);
            }
        }

        if let Some(offset) = self.hidden_below {
            put_section_header(&mut out, HIDDEN_BELOW_SECTION);
            out.put_i64_le(offset.0);
        }

        if let Some(state) = &self.tier {
            let fields = state.encode();
            put_section_header(&mut out, (TIER_TAG, fields.len() as u32));
            out.put_slice(&fields);
        }

        out.freeze()
    }

    /// Decodes one or more sections.
    ///
    /// # Errors
    /// If the input is empty or malformed, or has an unknown section.
    pub fn parse(bytes: &[u8]) -> Result<Self, RestoreError> {
        let mut input = CheckpointReader(bytes);
        let mut sections = Self::default();
        loop {
            match (input.u8()?, input.u32()?) {
                ROLE_SECTION => sections.role = Some(read_role(&mut input)?),
                FACTS_SECTION => sections.facts = Some(read_facts(&mut input)?),
                SKIPPED_OFFSETS_SECTION => {
                    let facts = sections.facts.as_mut().ok_or(RestoreError)?;
                    facts.skipped_offsets = input.i64()?.cast_unsigned();
                }
                HIDDEN_BELOW_SECTION => sections.hidden_below = input.optional_offset()?,
                (TIER_TAG, bytes) => {
                    let fields = input.0.split_off(..bytes as usize).ok_or(RestoreError)?;
                    sections.tier = Some(TierState::parse(fields).ok_or(RestoreError)?);
                }
                _ => return Err(RestoreError),
            }

            if input.0.is_empty() {
                return Ok(sections);
            }
        }
    }
}

fn put_section_header(out: &mut BytesMut, header: SectionHeader) {
    let (tag, bytes) = header;
    out.put_u8(tag);
    out.put_u32_le(bytes);
}

/// Encodes the fields of a role section.
fn put_role(out: &mut BytesMut, role: &RoleState) {
    out.put_u8(role.role as u8);
    out.put_u32_le(role.generation);
    for offset in [Some(role.offset), role.promotion_offset, role.producers_from] {
        out.put_i64_le(offset.map_or(UNKNOWN, |offset| offset.0));
    }
}

/// Decodes the fields of a role section.
fn read_role(input: &mut CheckpointReader<'_>) -> Result<RoleState, RestoreError> {
    Ok(RoleState {
        role: MirrorRole::from_number(input.u8()?).ok_or(RestoreError)?,
        generation: input.u32()?,
        offset: Offset(input.i64()?),
        promotion_offset: input.optional_offset()?,
        producers_from: input.optional_offset()?,
    })
}

/// Encodes the fields of the section with the progress of mirroring.
fn put_facts(out: &mut BytesMut, facts: &MirrorFacts) {
    out.put_i64_le(facts.end.0);
    out.put_i64_le(match facts.caught_up {
        CaughtUpTime::Unknown => UNKNOWN,
        CaughtUpTime::Never => NEVER_CAUGHT_UP,
        CaughtUpTime::At(time) => time.0,
    });

    for time in [facts.promoted_at, facts.stalled_since] {
        out.put_i64_le(time.map_or(UNKNOWN, |time| time.0));
    }
    for offset in [facts.source_start, facts.reverse_end, facts.released_below] {
        out.put_i64_le(offset.map_or(UNKNOWN, |offset| offset.0));
    }
}

/// Decodes the fields of the section with the progress of mirroring.
fn read_facts(input: &mut CheckpointReader<'_>) -> Result<MirrorFacts, RestoreError> {
    Ok(MirrorFacts {
        end: Offset(input.i64()?),
        caught_up: match input.i64()? {
            NEVER_CAUGHT_UP => CaughtUpTime::Never,
            millis if millis < 0 => CaughtUpTime::Unknown,
            millis => CaughtUpTime::At(TimestampMs(millis)),
        },
        promoted_at: input.optional_timestamp()?,
        stalled_since: input.optional_timestamp()?,
        source_start: input.optional_offset()?,
        reverse_end: input.optional_offset()?,
        released_below: input.optional_offset()?,
        // This count has a section of its own, which follows.
        skipped_offsets: 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_have_the_documented_bytes() {
        let sections = ControlSections {
            role: None,
            facts: Some(MirrorFacts {
                end: Offset(1),
                caught_up: CaughtUpTime::Never,
                promoted_at: Some(TimestampMs(3)),
                stalled_since: None,
                source_start: Some(Offset(5)),
                reverse_end: Some(Offset(6)),
                released_below: Some(Offset(7)),
                skipped_offsets: 10,
            }),
            hidden_below: Some(Offset(8)),
            tier: Some(TierState::new(Offset(9))),
        };

        let mut bytes = vec![2, 56, 0, 0, 0];
        bytes.extend([1, -2, 3, -1, 5, 6, 7].map(i64::to_le_bytes).concat());
        bytes.extend([5, 8, 0, 0, 0, 10, 0, 0, 0, 0, 0, 0, 0]);
        bytes.extend([3, 8, 0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0]);
        bytes.extend([4, 28, 0, 0, 0]);
        bytes.extend([9, 9, 9].map(i64::to_le_bytes).concat());
        bytes.extend([0; 4]);

        assert_eq!(sections.encode(), bytes);
        assert_eq!(ControlSections::parse(&bytes), Ok(sections));

        for bad in [&bytes[..0], &bytes[..62], &bytes[..100], &bytes[1..]] {
            assert_eq!(ControlSections::parse(bad), Err(RestoreError));
        }
    }
}
