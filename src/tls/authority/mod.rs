//! The cluster's certificate authority: node certificates, join tokens, and the files that store
//! them.
//!
//! Every node has the authority's key. So any node can admit machines, and each node renews its own
//! certificate, even if all others are lost or it was off for a year. The cost is that anybody who
//! reads the key can act as any node. Nodes already trust each other with all records and the
//! metadata, so fewer key holders would protect little.

mod anchor;
mod directory;
mod directory_error;
mod holder;
mod issuer;
mod key_ring;
mod node_configs;
mod token;
mod trust_list;

pub use anchor::{Fingerprint, TrustAnchor};
pub use directory::{ADMIN, NodeAddress, SecurityDir};
pub use directory_error::SecurityDirError;
pub use holder::{CertificateHolder, CertifiedMember};
pub use issuer::{CertificateAuthority, CertificateSpec, NodeKey, lineage};
pub use key_ring::AuthorityKeyRing;
pub use node_configs::{key_holder_client_config, peer_client_config, peer_server_config};
pub use token::{JoinToken, JoinTokenError};
pub use trust_list::TrustList;

#[cfg(test)]
mod authority_test;
