//! Certificates and keys: key stores, the configurations of rustls, and the cluster's certificate authority.
//!
//! It never owns a socket.
