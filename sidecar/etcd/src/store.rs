//! The store in this process, standalone or in a group, and the kinds of clients that it can have.

pub(crate) mod clients;
pub(crate) mod member;
