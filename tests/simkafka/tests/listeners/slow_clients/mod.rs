//! Slow clients make no fast client wait, and the last requests of a client take effect.
//!
//! All clients have one address and one principal, except for those on a slow link. They are those
//! of `just hostile`, and their code is in `tests/hostile/clients`.

mod cases;
mod network;
mod testbed;
