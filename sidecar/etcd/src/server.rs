//! The server side of a connection. `router` passes calls to the services, and `login` first checks the client's token.

pub(crate) mod login;
pub(crate) mod router;
