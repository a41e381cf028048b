//! Elections. `ranking` orders the voters by election weight and `performance`, `campaign` starts elections in this order, and
//! `watchdog` starts one if nobody else does. `explain` shows the ranking to people.
//!
//! Idle tasks do not wake up: openraft's timers are off, and `heartbeat` sends heartbeats only while the leader has followers.

pub(crate) mod campaign;
pub(crate) mod explain;
pub(crate) mod hand_over;
pub(crate) mod heartbeat;
pub(crate) mod performance;
pub(crate) mod ranking;
pub(crate) mod watchdog;
