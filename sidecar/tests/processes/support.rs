//! Keys, addresses and waiting for tests with real processes.

use std::time::{Duration, Instant};

use sidecar_metagraph::keys::HotkeyPair;
use tokio::net::TcpSocket;

/// Maximum time to wait for an event, also on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_mins(2);

/// Returns the hotkey pair of a test node.
pub(crate) fn pair(id: u8) -> HotkeyPair {
    HotkeyPair::from_seed(&seed(id)).unwrap()
}

pub(crate) fn seed(id: u8) -> [u8; 32] {
    [id; 32]
}

/// Reserves an address until the test process ends. A restarted process must keep its address, so port 0 is not an option.
///
/// The system gives the port of a bound socket to nobody else. With `SO_REUSEADDR`, a server that names the port can listen on it.
pub(crate) fn free_address() -> String {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    Box::leak(Box::new(socket)).local_addr().unwrap().to_string()
}

/// Memory of a process in MB, without the code of its program, whose size depends on the profile.
#[allow(dead_code, reason = "not all test programs measure memory")]
pub(crate) fn memory_mb(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1000
}

/// Repeats a check until it returns a value.
pub(crate) fn until<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(start.elapsed() < PATIENCE, "timed out waiting for: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
