//! Turns the status of validators and miners into text and plots that several commands show.

pub(crate) mod crashes;
pub(crate) mod files;
pub(crate) mod log;
pub(crate) mod plot;
pub(crate) mod problems;
pub(crate) mod requests;
pub(crate) mod summary;
