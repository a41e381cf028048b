//! Migrates validators and miners from pm2 and Docker Compose.
//!
//! [`import`] converts their configuration, [`prepare`] installs their code, and [`copy`] transfers their data.
//! [`adopt`] runs all three, and also stops and restarts the old processes.

pub(crate) mod adopt;
pub(crate) mod copy;
pub(crate) mod first_start;
pub(crate) mod import;
pub(crate) mod prepare;
