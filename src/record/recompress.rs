//! Conversion of a batch to another codec, for topics that set `compression.type`.

use bytes::BytesMut;

use crate::header::{ATTRIBUTES_AT, Attributes};
use crate::records::section_of;
use crate::stamp::{get, put};
use crate::{BatchHeader, Codec, Error, Kind, builder, compress};

/// Returns the batch with its records compressed by `codec`. Of the other header fields, only the
/// length and the CRC change. A batch that already has this codec is copied unchanged.
///
/// # Errors
/// The same as for [`crate::section`], and `TooLarge` if the resulting records exceed 1 GiB.
pub fn recompress(
    batch: &[u8],
    codec: Codec,
    decompressed_bytes_max: usize,
) -> Result<BytesMut, Error> {
    let header = BatchHeader::parse(batch)?;
    let original = batch
        .get(..header.batch_bytes as usize)
        .ok_or(Error::new(Kind::Truncated, "the batch is truncated"))?;
    if header.attributes.codec()? == codec {
        return Ok(BytesMut::from(original));
    }
    let section = section_of(&header, original, decompressed_bytes_max)?;
    let compressed = match codec {
        // Avoid a copy: the decompressed records may be a thousand times the size of the input.
        Codec::None => section,
        _ => compress(codec, &section).into(),
    };
    if compressed.len() > builder::RECORDS_BYTES_MAX {
        return Err(Error::new(
            Kind::TooLarge,
            "the batch's records would exceed 1 GiB",
        ));
    }
    let mut out = BytesMut::with_capacity(BatchHeader::BYTES + compressed.len());
    out.extend_from_slice(original.get(..BatchHeader::BYTES).unwrap_or_default());
    out.extend_from_slice(&compressed);
    let attributes = get(&out, ATTRIBUTES_AT) & !Attributes::CODEC_MASK | codec as i16;
    put(&mut out, ATTRIBUTES_AT, attributes.to_be_bytes());
    builder::seal(&mut out);
    Ok(out)
}
