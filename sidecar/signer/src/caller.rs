//! Identifies the container that asks for a signature.

use std::path::Path;

use sha2::{Digest as _, Sha256};

/// A process that is connected to the unix socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    /// The user ID of the process.
    pub uid: u32,
    /// `None` if the kernel does not know the process.
    pub pid: Option<i32>,
    /// Identifies the calling container, as a hash of the user ID and the socket's file name. The value stays the same
    /// when the container or the sidecar restarts.
    pub container: u64,
}

impl Caller {
    /// Creates the caller for a process that is connected to `socket`. The sidecar cannot see other containers'
    /// processes, so only the socket distinguishes containers with the same user ID.
    pub fn new(uid: u32, pid: Option<i32>, socket: &Path) -> Self {
        let name = socket.file_name().unwrap_or_default().as_encoded_bytes();
        let hash = Sha256::new().chain_update(uid.to_be_bytes()).chain_update(name).finalize();
        let container = hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte));
        // The kernel returns 0 for processes that this process cannot see.
        Self { uid, pid: pid.filter(|pid| *pid > 0), container }
    }
}

impl Default for Caller {
    /// Returns a placeholder for requests that do not come from a process on the Unix socket.
    fn default() -> Self {
        Self { uid: u32::MAX, pid: None, container: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_sockets_tell_containers_apart() {
        let container = |uid, pid, socket: &str| Caller::new(uid, Some(pid), Path::new(socket)).container;
        let one = container(0, 7, "/run/a.sock");
        assert_eq!(one, container(0, 8, "/run/a.sock"), "a container that has restarted");
        assert_ne!(one, container(1, 7, "/run/a.sock"));
        assert_ne!(one, container(0, 7, "/run/b.sock"));
    }
}
