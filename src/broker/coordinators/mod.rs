//! The coordinators of this core: one in each partition of an internal topic that it leads.
//!
//! Nothing here waits or reads a disk: `core` loads coordinators, writes their markers, and puts what
//! is sound of a corrupt partition into a new log.

mod cx;
mod dead_letters;
mod hosted;
mod hosting;
mod markers;
mod records;
mod rescue;

pub(crate) use cx::{Cx, ImageTopics, settings};
pub(crate) use dead_letters::{Destination, ORIGINAL_BYTES_MAX, Originals};
pub(crate) use hosted::Hosted;
pub(crate) use hosting::{Coordinators, label};
pub(crate) use markers::marker_parts;
pub(crate) use rescue::{Saved, Sound};
