//! Group membership. `bootstrap` creates the group, `changes` decides each later change, and `leader` carries it out.
//! For groups with several owners, `owners` distributes the charter and `restarts` coordinates restarts.

pub(crate) mod bootstrap;
pub(crate) mod changes;
pub(crate) mod leader;
pub(crate) mod owners;
pub(crate) mod restarts;
mod upgrade;
