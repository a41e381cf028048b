//! Code that all listeners share: connection limits, memory limits for bodies, and sockets.

pub(crate) mod body;
pub(crate) mod budget;
pub(crate) mod client;
pub(crate) mod connections;
pub(crate) mod socket;
