//! Reads a running program's processes, sockets and open files from `/proc`. Anything unreadable is treated as absent.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use jiff::Timestamp;
use procfs_core::net::{TcpNetEntries, TcpNetEntry, TcpState};
use procfs_core::process::Stat;
use procfs_core::{ExplicitSystemInfo, FromRead as _, FromReadSI as _, KernelStats};

/// The first ephemeral port. The kernel assigns these ports, and libraries listen on them for their own processes.
const EPHEMERAL: u16 = 32768;
/// What `procfs_core` needs to know about the host. Only the byte order affects the values that this module reads.
const SYSTEM: ExplicitSystemInfo = ExplicitSystemInfo {
    boot_time_secs: 0,
    ticks_per_second: 0,
    page_size: 0,
    is_little_endian: cfg!(target_endian = "little"),
};

pub(crate) fn boot_time() -> Option<Timestamp> {
    let stats = KernelStats::from_file("/proc/stat", &SYSTEM).ok()?;
    Timestamp::from_second(stats.btime.try_into().ok()?).ok()
}

/// Returns the PIDs of a process and its descendants, parents first.
pub(crate) fn tree(root: u32) -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let all: Vec<Stat> = entries.filter_map(|entry| Stat::from_file(entry.path().join("stat")).ok()).collect();
    let (mut found, mut next) = (vec![root], 0);
    while let Some(&parent) = found.get(next) {
        let children = all.iter().filter(|stat| stat.ppid.unsigned_abs() == parent);
        found.extend(children.map(|stat| stat.pid.unsigned_abs()));
        next += 1;
    }
    found
}

/// Returns the NUL-separated entries of a file in `/proc/PID`, such as `cmdline`.
pub(crate) fn words(pid: u32, file: &str) -> Vec<String> {
    let bytes = fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
    String::from_utf8_lossy(&bytes).split_terminator('\0').map(String::from).collect()
}

pub(crate) fn environment(pid: u32) -> BTreeMap<String, String> {
    let all = words(pid, "environ");
    all.iter().filter_map(|entry| entry.split_once('=')).map(|(name, value)| (name.into(), value.into())).collect()
}

pub(crate) fn link(pid: u32, name: &str) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/{name}")).ok()
}

/// Returns the files that a process and its descendants have open for writing. Sockets appear as `socket:[INODE]`.
pub(crate) fn written(root: u32) -> BTreeSet<PathBuf> {
    let lists = tree(root).into_iter().filter_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok());
    let is_written = |entry: &fs::DirEntry| entry.metadata().is_ok_and(|link| link.permissions().mode() & 0o200 != 0);
    lists.flatten().flatten().filter(is_written).filter_map(|entry| fs::read_link(entry.path()).ok()).collect()
}

/// TCP sockets.
#[derive(Default, Clone)]
pub(crate) struct Sockets(Vec<TcpNetEntry>);

impl Sockets {
    /// Returns all sockets in the network namespace of a process. Any user may read this list.
    pub(crate) fn beside(pid: u32) -> Self {
        let read = |name| TcpNetEntries::from_file(format!("/proc/{pid}/net/{name}"), &SYSTEM).ok();
        Self(["tcp", "tcp6"].into_iter().filter_map(read).flat_map(|table| table.0).collect())
    }

    /// Returns the sockets of a process and its descendants.
    pub(crate) fn of(root: u32) -> Self {
        let (open, mut all) = (written(root), Self::beside(root));
        all.0.retain(|socket| open.contains(&PathBuf::from(format!("socket:[{}]", socket.inode))));
        all
    }

    pub(crate) fn servers(&self) -> impl Iterator<Item = SocketAddr> {
        self.0.iter().filter(|socket| socket.state == TcpState::Listen).map(|socket| plain(socket.local_address))
    }

    /// Returns the listening addresses whose port is not ephemeral, and so was chosen by the program.
    pub(crate) fn fixed_servers(&self) -> impl Iterator<Item = SocketAddr> {
        self.servers().filter(|server| server.port() < EPHEMERAL)
    }

    /// Returns the remote addresses of the outgoing connections.
    pub(crate) fn called(&self) -> BTreeSet<SocketAddr> {
        let own: Vec<u16> = self.servers().map(|server| server.port()).collect();
        let outgoing = self.0.iter().filter(|socket| !own.contains(&socket.local_address.port()));
        outgoing.map(|socket| plain(socket.remote_address)).filter(|server| server.port() != 0).collect()
    }
}

fn plain(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
