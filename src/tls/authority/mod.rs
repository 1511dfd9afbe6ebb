//! The cluster's certificate authority: node certificates, join tokens, and the files that store
//! them.
//!
//! Every node has the authority's key. So any node can admit machines, and each node renews its own
//! certificate, even if all others are lost or it was off for a year. The cost is that anybody who
//! reads the key can act as any node. Nodes already trust each other with all records and the
//! metadata, so fewer key holders would protect little.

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
