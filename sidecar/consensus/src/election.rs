//! Leader elections. `ranking` orders the voters by election weight and by the faults that `performance` detects.
//! `campaign` starts elections in that order, and `watchdog` starts an election if no voter does. `explain` describes
//! the ranking to users.
//!
//! An idle member avoids wake-ups: openraft's timers are disabled, and `heartbeat` sends heartbeats only while the
//! leader has followers.

pub(crate) mod campaign;
pub(crate) mod explain;
pub(crate) mod hand_over;
pub(crate) mod heartbeat;
pub(crate) mod performance;
pub(crate) mod ranking;
pub(crate) mod watchdog;
