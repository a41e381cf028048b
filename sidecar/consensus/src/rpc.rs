//! Messages between members. `wire` defines them, `network` sends them through a `transport`, and `guard` checks
//! incoming messages.
//!
//! `external` defines the messages of clients outside the group.

pub(crate) mod acknowledged;
pub(crate) mod appends;
pub(crate) mod directory;
pub(crate) mod external;
pub(crate) mod guard;
pub(crate) mod learners;
pub(crate) mod messages;
pub(crate) mod network;
pub(crate) mod progress;
pub(crate) mod snapshot_receiver;
pub(crate) mod transport;
pub(crate) mod wire;
