//! Who belongs to the group. `bootstrap` creates the group once, `changes` decides each later change, and `leader` carries it out.

pub(crate) mod bootstrap;
pub(crate) mod changes;
pub(crate) mod leader;
pub(crate) mod owners;
pub(crate) mod restarts;
