//! Messages between members. `wire` has their content, `network` sends them through a `transport`, and `guard` checks incoming ones.
//!
//! `external` has the messages of clients that are no members.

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
