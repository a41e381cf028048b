//! Clients of a store: `forward` offers the store of a group on another machine, and `restore` uploads a backup.

pub(crate) mod forward;
pub(crate) mod restore;
