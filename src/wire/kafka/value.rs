//! The traits for the field types of messages, and their implementations for primitives.

use corelog_base::TopicId;

use super::decoder::STRING_BYTES_MAX;
use super::{Decoder, Encoder, ErrorCode};
use crate::{Error, ErrorKind};

/// The result of decoding a value.
type Result<T> = std::result::Result<T, Error>;

/// The version at which a message is read or written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Version {
    pub number: i16,
    /// Whether the version uses compact lengths and tagged fields (KIP-482).
    pub flexible: bool,
}

/// A type that can be a field of a Kafka message, or an element of an array. A nullable field is an
/// `Option` of it.
pub trait Value<'a>: Sized {
    /// The encoded size in bytes if it is fixed, and otherwise 0.
    const WIDTH: usize = 0;

    /// Reads one value.
    ///
    /// # Errors
    /// Those of [`Decoder`], and `Null` for a null value.
    fn read(decoder: &mut Decoder<'a>, version: Version) -> Result<Self>;

    /// Writes one value. The encoder stores any error, and returns it from
    /// [`finish`](Encoder::finish).
    ///
    /// The primitives are never inlined: messages have thousands of fields, and each would get its
    /// own code to grow the buffer.
    fn write(&self, encoder: &mut Encoder, version: Version);
}

/// A field type that has an encoding for null.
pub trait Nullable<'a>: Value<'a> + Default {
    /// Reads a value or null.
    ///
    /// # Errors
    /// As [`Value::read`], except for `Null`.
    fn read_nullable(decoder: &mut Decoder<'a>, version: Version) -> Result<Option<Self>>;

    /// Writes a value, or null for `None`.
    fn write_nullable(value: Option<&Self>, encoder: &mut Encoder, version: Version);
}

/// A field whose nullability depends on the version; used by the tables.
pub(crate) trait MaybeNull<'a>: Sized {
    /// Reads the field, and accepts null only if `nullable`.
    fn read_if(decoder: &mut Decoder<'a>, version: Version, nullable: bool) -> Result<Self>;
    /// Writes the field. Unless `nullable`, `None` is written as the type's default.
    fn write_if(&self, encoder: &mut Encoder, version: Version, nullable: bool);
}

impl<'a, T: Nullable<'a>> MaybeNull<'a> for Option<T> {
    #[inline]
    fn read_if(decoder: &mut Decoder<'a>, version: Version, nullable: bool) -> Result<Self> {
        if nullable {
            T::read_nullable(decoder, version)
        } else {
            T::read(decoder, version).map(Some)
        }
    }

    #[inline]
    fn write_if(&self, encoder: &mut Encoder, version: Version, nullable: bool) {
        match self {
            _ if nullable => T::write_nullable(self.as_ref(), encoder, version),
            Some(value) => value.write(encoder, version),
            None => T::default().write(encoder, version),
        }
    }
}

/// Implements [`Value`] for a big-endian integer.
macro_rules! integer {
    ($type:ident) => {
        impl<'a> Value<'a> for $type {
            const WIDTH: usize = size_of::<$type>();

            #[inline]
            fn read(decoder: &mut Decoder<'a>, _: Version) -> Result<Self> {
                decoder.array().map($type::from_be_bytes)
            }

            #[inline(never)]
            fn write(&self, encoder: &mut Encoder, _: Version) {
                encoder.put(&self.to_be_bytes());
            }
        }
    };
}

integer!(i8);
integer!(i16);
integer!(i32);
integer!(i64);
integer!(u16);
integer!(u32);
integer!(u64);

impl<'a> Value<'a> for f64 {
    const WIDTH: usize = 8;

    #[inline]
    fn read(decoder: &mut Decoder<'a>, _: Version) -> Result<Self> {
        decoder.array().map(f64::from_be_bytes)
    }

    #[inline(never)]
    fn write(&self, encoder: &mut Encoder, _: Version) {
        encoder.put(&self.to_be_bytes());
    }
}

impl<'a> Value<'a> for bool {
    const WIDTH: usize = 1;

    #[inline]
    fn read(decoder: &mut Decoder<'a>, _: Version) -> Result<Self> {
        Ok(decoder.i8()? != 0)
    }

    #[inline(never)]
    fn write(&self, encoder: &mut Encoder, _: Version) {
        encoder.put(&[u8::from(*self)]);
    }
}

impl<'a> Value<'a> for ErrorCode {
    const WIDTH: usize = 2;

    #[inline]
    fn read(decoder: &mut Decoder<'a>, _: Version) -> Result<Self> {
        decoder.i16().map(ErrorCode)
    }

    #[inline(never)]
    fn write(&self, encoder: &mut Encoder, _: Version) {
        encoder.put_error_code(*self);
    }
}

impl<'a> Value<'a> for TopicId {
    const WIDTH: usize = 16;

    #[inline]
    fn read(decoder: &mut Decoder<'a>, _: Version) -> Result<Self> {
        decoder.array().map(TopicId)
    }

    #[inline(never)]
    fn write(&self, encoder: &mut Encoder, _: Version) {
        encoder.put(&self.0);
    }
}

impl<'a> Value<'a> for &'a str {
    #[inline]
    fn read(decoder: &mut Decoder<'a>, version: Version) -> Result<Self> {
        match decoder.string(version.flexible)? {
            Some(text) => Ok(text),
            None => Err(decoder.error(ErrorKind::Null)),
        }
    }

    fn write(&self, encoder: &mut Encoder, version: Version) {
        if self.len() > STRING_BYTES_MAX {
            encoder.fail(ErrorKind::Length);
        } else if version.flexible {
            encoder.put_compact_length(Some(self.len()));
        } else {
            encoder.put(&(self.len() as u16).to_be_bytes());
        }
        encoder.put(self.as_bytes());
    }
}

impl<'a> Nullable<'a> for &'a str {
    #[inline]
    fn read_nullable(decoder: &mut Decoder<'a>, version: Version) -> Result<Option<Self>> {
        decoder.string(version.flexible)
    }

    fn write_nullable(value: Option<&Self>, encoder: &mut Encoder, version: Version) {
        match value {
            Some(text) => text.write(encoder, version),
            None if version.flexible => encoder.put_compact_length(None),
            None => encoder.put(&(-1i16).to_be_bytes()),
        }
    }
}

impl<'a> Value<'a> for &'a [u8] {
    #[inline]
    fn read(decoder: &mut Decoder<'a>, version: Version) -> Result<Self> {
        match decoder.bytes(version.flexible)? {
            Some(bytes) => Ok(bytes),
            None => Err(decoder.error(ErrorKind::Null)),
        }
    }

    fn write(&self, encoder: &mut Encoder, version: Version) {
        encoder.put_length(Some(self.len()), version.flexible);
        encoder.put(self);
    }
}

impl<'a> Nullable<'a> for &'a [u8] {
    #[inline]
    fn read_nullable(decoder: &mut Decoder<'a>, version: Version) -> Result<Option<Self>> {
        decoder.bytes(version.flexible)
    }

    fn write_nullable(value: Option<&Self>, encoder: &mut Encoder, version: Version) {
        match value {
            Some(bytes) => bytes.write(encoder, version),
            None => encoder.put_length(None, version.flexible),
        }
    }
}
