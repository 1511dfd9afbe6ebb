//! The cluster's certificate authority: who is a node, how machines join, and the files that hold all this.
//!
//! Every node has the authority's key. So any node lets machines join, and each renews its own certificate, also after
//! all others are lost or after it was off for a year. The price is that whoever reads that key can act as any node.
//! Nodes already trust each other with all records and with the metadata, so fewer holders would protect little.

mod anchor;
mod directory;
mod holder;
mod issuer;
mod key_ring;
mod node_configs;
mod token;
mod trust_list;

pub use anchor::{Anchor, Fingerprint};
pub use directory::{ADMIN, Directory, NodeAddress};
pub use holder::{Holder, Membership};
pub use issuer::{Authority, NodeKey, Order, lineage};
pub use key_ring::KeyRing;
pub use node_configs::{client_config, peer_config, server_config};
pub use token::{Token, TokenRefusal};
pub use trust_list::TrustList;

#[cfg(test)]
mod authority_test;
