//! corelog's own protocol: a header of 32 bytes, an rkyv archive that is validated and read in
//! place, and an opaque payload of record batches. Every byte is in `docs/internals/formats.md`.
//!
//! The header's API and version select a message type in [`v1`], [`v2`], [`groups`] or
//! [`transactions`]. Released types are frozen. A later version gets a type of its own. `Hello`
//! exchanges version ranges, and a client uses the highest version that both sides have.

mod api;
mod frame;
pub mod groups;
mod header;
mod ranges;
pub mod transactions;
pub mod v1;
pub mod v2;
mod view;

#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod golden_coordinators_test;
#[cfg(test)]
mod golden_test;
#[cfg(test)]
mod golden_v2_test;
#[cfg(test)]
mod native_test;

pub use api::{Api, ApiRange, negotiate_version};
pub use frame::{FrameMeta, Message, Outbound, encode};
pub use header::{
    FLAG_MORE, FLAG_RESPONSE, HEADER_BYTES, META_BYTES_MAX, NativeFrameLimits, NativeHeader,
    PREFIX_BYTES,
};
pub use ranges::{PayloadRange, check_payload_ranges};
pub use view::FrameView;
