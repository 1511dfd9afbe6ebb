//! Who may do what on this node.

mod settings;

pub use settings::Access;
