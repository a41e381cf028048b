//! What all listeners share: connection limits, memory for bodies, TLS, and sockets.

pub(crate) mod body;
pub(crate) mod budget;
pub(crate) mod client;
pub(crate) mod connections;
pub(crate) mod socket;
pub(crate) mod tls;
