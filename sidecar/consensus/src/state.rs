//! The replicated state in memory, and the watchers and proposals that wait for its changes.

pub(crate) mod charter;
pub(crate) mod proposals;
pub(crate) mod replica;
pub(crate) mod rules;
pub(crate) mod watchers;
