//! Test tools for codecs: a fuzzer that runs inside ordinary tests, a comparison with the frames of
//! released versions, and a counting allocator. The product never uses this crate.
//!
//! A crate that decodes untrusted bytes keeps a corpus of small seeds beside its code, and has a
//! test that passes each decoder to [`Fuzz::run`]. A run tries the unchanged seeds first. Then it
//! tries a number of mutations, or mutations for a given time (`just fuzz`).
//!
//! A run fails if the decoder panics, or allocates more than four times the input plus 64 KiB. It
//! prints the failing input as a corpus line. Add that line to the corpus as a regression test.
//!
//! ```no_run
//! #[global_allocator]
//! static ALLOCATOR: corelog_fuzz::CountingAllocator = corelog_fuzz::CountingAllocator;
//!
//! let fuzz = corelog_fuzz::Fuzz::from_env(1);
//! let seeds = corelog_fuzz::read_corpus(std::path::Path::new("corpus/frame.hex"));
//! fuzz.run("frame", &seeds, |input| assert!(input.len() < 1 << 20));
//! ```

mod allocator;
mod corpus;
mod mutate;
mod recorded;
mod run;

pub use allocator::{CountingAllocator, MemoryUsage, allocation_count, held_bytes, measure};
pub use corpus::{Seed, hex, read_corpus};
pub use mutate::mutate;
pub use recorded::{FrameSample, check_recorded};
pub use run::Fuzz;
