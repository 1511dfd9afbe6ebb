//! What a node measures: the figures that its cores count, and what is derived from them.
//!
//! It does no I/O, and reads no clock.
