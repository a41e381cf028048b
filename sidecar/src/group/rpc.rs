//! RPC between group members: a server that knows each caller's hotkey, and a client that reconnects when a member's
//! address changes. The same port serves the store to clients outside the group.
//!
//! The consensus crate defines the content and the versions of the messages. This module wraps each message in a frame
//! ([`frame`]) and sends it over the group's TLS. With gRPC, every message would need its own headers, stream and
//! tasks, and a store write would take a third more CPU time. The kernel detects broken connections.

mod client;
mod frame;
mod server;

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

pub(crate) use client::{PeerClient, channel};
pub(crate) use server::{PeerHandler, serve};

/// Timeout for a TLS handshake.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);

/// Idle time after which a keep-alive probe is sent on a connection, and also the timeout for the response.
const KEEP_ALIVE: Duration = Duration::from_secs(3);

/// Configures a TCP stream to send small messages without delay, and to detect a broken connection with keep-alive
/// probes.
fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE))?;
    // On other systems, the timeouts of calls close a connection whose data is not acknowledged.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(2 * KEEP_ALIVE))?;
    Ok(())
}

#[cfg(test)]
mod tests;
