//! The encoded form of a command, as it appears in the log and in messages.

use std::{fmt, io};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sidecar_store::Command;

/// A command in the log. It is encoded once, and decoded when it is applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal {
    /// Random id that matches the reply to the waiting client, or 0 if the command was not proposed for a client.
    id: u64,
    command: Bytes,
}

impl From<&Command> for Proposal {
    fn from(command: &Command) -> Self {
        let command = postcard::to_vec(command).expect("postcard supports all commands, and a Vec can grow");
        // Drop the vector's spare capacity, which can double its memory, because the log accounts only for the length.
        Self { id: 0, command: command.into_boxed_slice().into() }
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.command.len())
    }
}

impl Proposal {
    /// A proposal whose reply a client waits for.
    pub(crate) fn new(id: u64, command: &Command) -> Self {
        Self { id, ..command.into() }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Decodes the command.
    ///
    /// # Errors
    /// The command is unknown, because a newer release proposed it.
    pub(crate) fn command(&self) -> io::Result<Command> {
        postcard::from_bytes(&self.command).map_err(|error| {
            let text =
                format!("the log contains a command that this version does not know ({error}): update the sidecar");
            io::Error::new(io::ErrorKind::InvalidData, text)
        })
    }

    /// Size of the command, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.command.len()
    }
}
