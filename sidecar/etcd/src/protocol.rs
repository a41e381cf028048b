//! etcd's protocol, shared by servers and clients: messages, errors, call paths and the HTTP/2 listener.

pub(crate) mod calls;
pub(crate) mod change;
pub(crate) mod concurrency;
pub(crate) mod convert;
pub(crate) mod errors;
pub(crate) mod events;
pub(crate) mod listener;
pub(crate) mod raw;
pub(crate) mod steps;
pub(crate) mod watch_ids;
