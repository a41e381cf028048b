//! The cluster's background processes. They outlive `mycelium-cluster`, and later runs find and stop them.
//!
//! A process is identified by its PID, start time and boot, because the kernel reuses PIDs. A hash of its arguments,
//! configuration files and certificates is stored, so that the process is restarted only if one of these changes. Every
//! process has a marker in its environment, so that the processes of a killed run can be found even if they were never
//! recorded.

use std::{
    ffi::OsString,
    fs,
    io::ErrorKind,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use procfs_core::{
    FromRead as _,
    process::{Stat, Status},
};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{command, layout};

/// Environment variable of all processes of a cluster. Its value is the cluster's directory.
pub const MARK: &str = "MYCELIUM_CLUSTER_MEMBER";

/// Maximum size of a log. A larger log is renamed when its process starts again.
const LOG_BYTES_MAX: u64 = 32 << 20;

/// Interval between health checks of a starting process.
const POLL: Duration = Duration::from_millis(100);

/// Time for a process to finish an `exec` on a busy machine.
const EXEC_MAX: Duration = Duration::from_secs(2);

/// Desired configuration of a process.
#[derive(Clone, Debug)]
pub struct Daemon {
    /// Short name, also used for the process file and the log.
    pub name: String,
    /// Path of the program. The file name selects the command of a multi-call binary.
    pub program: PathBuf,
    /// Command-line arguments.
    pub args: Vec<OsString>,
    /// Environment variables in addition to PATH.
    pub env: Vec<(String, String)>,
    /// Files that the process reads only when it starts.
    pub inputs: Vec<PathBuf>,
    /// Network namespace of the process. `None` is the caller's, which needs no root.
    pub netns: Option<PathBuf>,
}

/// Finds, starts and stops the processes of a cluster.
#[derive(Clone, Debug)]
pub struct Registry {
    run: PathBuf,
    logs: PathBuf,
    mark: String,
}

/// Content of a process file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    pid: i32,
    /// Clock ticks between boot and process start.
    start_ticks: u64,
    boot_id: String,
    /// Hash of the desired configuration at the start.
    identity: String,
}

/// A process compared with its desired configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DaemonState {
    /// The process runs with the desired configuration.
    Running(i32),
    /// The process runs with another configuration.
    Outdated(i32),
    /// The process does not run.
    Stopped,
}

impl Daemon {
    /// A process without arguments.
    pub fn new(name: impl Into<String>, program: PathBuf, netns: &Path) -> Self {
        let env = Vec::new();
        Self { name: name.into(), program, args: Vec::new(), env, inputs: Vec::new(), netns: Some(netns.to_owned()) }
    }

    /// Adds an argument.
    #[must_use]
    pub fn arg(mut self, arg: impl Into<OsString>) -> Self {
        self.args.push(arg.into());
        self
    }

    /// Adds `--flag=value`.
    #[must_use]
    pub fn flag(mut self, flag: &str, value: impl AsRef<std::ffi::OsStr>) -> Self {
        let mut arg = OsString::from(format!("--{flag}="));
        arg.push(value);
        self.args.push(arg);
        self
    }

    /// Adds `--flag=path`, and restarts the process when the file's content changes.
    #[must_use]
    pub fn file(mut self, flag: &str, path: PathBuf) -> Self {
        self = self.flag(flag, &path);
        self.inputs.push(path);
        self
    }

    fn identity(&self) -> Result<String> {
        let mut hash = Sha256::new();
        let mut word = |bytes: &[u8]| {
            hash.update(bytes.len().to_be_bytes());
            hash.update(bytes);
        };
        // The path contains a hash of the program's sources, so there is no need to hash the program.
        word(self.program.as_os_str().as_encoded_bytes());
        for arg in &self.args {
            word(arg.as_encoded_bytes());
        }
        for (key, value) in &self.env {
            word(key.as_bytes());
            word(value.as_bytes());
        }
        for input in &self.inputs {
            word(&fs::read(input).with_context(|| format!("{}: cannot read `{}`", self.name, input.display()))?);
        }
        // Every namespace has its own inode, so a process in a lost namespace counts as outdated.
        if let Some(netns) = &self.netns {
            word(&fs::metadata(netns).map_or(0, |netns| netns.ino()).to_be_bytes());
        }
        Ok(hex::encode(hash.finalize()))
    }
}

/// Runs its arguments without the files that the caller left open. Otherwise a cluster that was started under `flock` would hold the
/// lock for as long as it runs.
const CLOSE_FILES: &str =
    r#"for fd in /proc/$$/fd/*; do fd=${fd##*/}; if ((fd > 2)); then exec {fd}>&-; fi; done; exec "$@""#;

impl Registry {
    /// Registry for the cluster in this layout.
    pub fn new(layout: &layout::Layout) -> Self {
        Self { run: layout.run(), logs: layout.logs(), mark: layout.cluster().display().to_string() }
    }

    /// Compares a process with its desired configuration.
    pub fn state(&self, daemon: &Daemon) -> Result<DaemonState> {
        let Some(record) = self.record(&daemon.name).filter(Record::is_alive) else { return Ok(DaemonState::Stopped) };
        let current = record.identity == daemon.identity()?;
        Ok(if current { DaemonState::Running(record.pid) } else { DaemonState::Outdated(record.pid) })
    }

    /// Id of the process, if it runs.
    pub fn pid(&self, name: &str) -> Option<i32> {
        self.record(name).filter(Record::is_alive).map(|record| record.pid)
    }

    /// Starts the process in the background and writes its process file.
    pub fn start(&self, daemon: &Daemon) -> Result<()> {
        let log = self.open_log(&daemon.name)?;
        let errors = log.try_clone().context("cannot duplicate the log handle")?;
        // bash, setsid and nsenter replace themselves with the program, so the child's id is the program's id.
        let mut command = Command::new("bash");
        command.args(["-c", CLOSE_FILES, "bash", "setsid"]);
        if let Some(netns) = &daemon.netns {
            command.arg("nsenter").arg(format!("--net={}", netns.display())).arg("--");
        }
        command
            .arg(&daemon.program)
            .args(&daemon.args)
            .env_clear()
            .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .env(MARK, &self.mark)
            .envs(daemon.env.iter().map(|(key, value)| (key, value)))
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors);
        let identity = daemon.identity()?;
        let child = command.spawn().with_context(|| format!("cannot start `{}`", command::line(&command)))?;
        let pid = i32::try_from(child.id()).context("process id out of range")?;
        let start_ticks = stat(pid).map_or(0, |stat| stat.starttime);
        let record = Record { pid, start_ticks, boot_id: boot_id(), identity };
        layout::write_file(&self.record_file(&daemon.name), &serde_json::to_vec(&record)?, 0o644)?;
        Ok(())
    }

    /// Waits until `healthy` succeeds.
    ///
    /// # Errors
    /// The process exits, or it is still unhealthy after `deadline`. The error contains the end of the log.
    pub fn wait_healthy(
        &self,
        name: &str,
        deadline: Duration,
        mut healthy: impl FnMut() -> Result<(), String>,
    ) -> Result<()> {
        let begun = Instant::now();
        loop {
            let alive = self.pid(name).is_some();
            let answer = healthy();
            match answer {
                Ok(()) if alive => return Ok(()),
                _ if !alive => bail!("{name} exited during startup. {}", self.log_tail(name)),
                Err(reason) if begun.elapsed() > deadline => {
                    bail!("{name} is not healthy after {} s: {reason}. {}", deadline.as_secs(), self.log_tail(name))
                }
                _ => thread::sleep(POLL),
            }
        }
    }

    /// Stops the process with SIGTERM, or with SIGKILL if it still runs after `patience`.
    pub fn stop(&self, name: &str, patience: Duration) {
        if let Some(pid) = self.pid(name) {
            signal(pid, Signal::TERM);
            if !wait_gone(&[pid], patience) {
                signal(pid, Signal::KILL);
                wait_gone(&[pid], Duration::from_secs(5));
            }
        }
        let _ = fs::remove_file(self.record_file(name));
    }

    /// Ids of all processes with the cluster's marker, recorded or not, except this process.
    pub fn marked(&self) -> Vec<i32> {
        let mark = format!("{MARK}={}", self.mark);
        let own = std::process::id();
        all_pids()
            .into_iter()
            .filter(|pid| u32::try_from(*pid) != Ok(own))
            .filter(|pid| environment(*pid).split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes()))
            .collect()
    }

    /// Path and last lines of a log.
    pub fn log_tail(&self, name: &str) -> String {
        let path = self.log_file(name);
        let text = fs::read(&path).unwrap_or_default();
        format!("Last lines of {}:\n{}", path.display(), command::tail(&String::from_utf8_lossy(&text)))
    }

    /// Path of a log.
    pub fn log_file(&self, name: &str) -> PathBuf {
        self.logs.join(format!("{name}.log"))
    }

    fn open_log(&self, name: &str) -> Result<fs::File> {
        fs::create_dir_all(&self.logs).with_context(|| format!("cannot create `{}`", self.logs.display()))?;
        let path = self.log_file(name);
        if fs::metadata(&path).is_ok_and(|log| log.len() > LOG_BYTES_MAX) {
            let _ = fs::rename(&path, path.with_extension("log.1"));
        }
        let file = fs::OpenOptions::new().append(true).create(true).mode(0o640).open(&path);
        file.with_context(|| format!("cannot open the log `{}`", path.display()))
    }

    fn record_file(&self, name: &str) -> PathBuf {
        self.run.join(format!("{name}.pid"))
    }

    fn record(&self, name: &str) -> Option<Record> {
        serde_json::from_slice(&fs::read(self.record_file(name)).ok()?).ok()
    }
}

impl Record {
    fn is_alive(&self) -> bool {
        self.boot_id == boot_id()
            && stat(self.pid).is_some_and(|stat| stat.starttime == self.start_ticks && !is_dead(&stat))
    }
}

/// The variables of a process, each with a zero byte at its end. Empty if the process is gone, or belongs to another user.
fn environment(pid: i32) -> Vec<u8> {
    // During an `exec`, the kernel shows none or a part of them, and reports no error.
    let begun = Instant::now();
    loop {
        let Ok(variables) = fs::read(format!("/proc/{pid}/environ")) else { return Vec::new() };
        let is_whole = stat(pid).is_none_or(|stat| environment_bytes(&stat) == Some(variables.len() as u64));
        if is_whole || begun.elapsed() > EXEC_MAX {
            return variables;
        }
        thread::sleep(Duration::from_millis(1));
    }
}

fn stat(pid: i32) -> Option<Stat> {
    Stat::from_file(format!("/proc/{pid}/stat")).ok()
}

fn is_dead(stat: &Stat) -> bool {
    matches!(stat.state, 'Z' | 'X')
}

/// Size of the environment. `None` during an `exec`.
fn environment_bytes(stat: &Stat) -> Option<u64> {
    // An `exec` sets the address of the code after it has copied the environment. Kernel threads have no memory.
    if stat.vsize > 0 && stat.startcode == 0 {
        return None;
    }
    Some(stat.env_end?.saturating_sub(stat.env_start?))
}

/// Id of the current boot. Processes of an earlier boot no longer exist.
pub fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// Ids of all processes on the machine.
pub fn all_pids() -> Vec<i32> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Sends a signal. Ignores processes that no longer exist.
pub fn signal(pid: i32, signal: Signal) {
    if let Some(pid) = Pid::from_raw(pid) {
        let _ = kill_process(pid, signal);
    }
}

/// Waits until all these processes have exited. Returns false after `patience`.
pub fn wait_gone(pids: &[i32], patience: Duration) -> bool {
    let begun = Instant::now();
    loop {
        if pids.iter().all(|pid| stat(*pid).is_none_or(|stat| is_dead(&stat))) {
            return true;
        }
        if begun.elapsed() > patience {
            return false;
        }
        thread::sleep(Duration::from_millis(20));
    }
}

/// Resident memory of a process in bytes, including shared pages.
pub fn resident_bytes(pid: i32) -> Option<u64> {
    let status = Status::from_file(format!("/proc/{pid}/status")).ok()?;
    Some(status.vmrss? * 1024)
}

/// Removes a file if it exists.
pub fn remove_if_present(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove `{}`", path.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wait::wait_until;

    fn registry(folder: &Path) -> Registry {
        Registry { run: folder.join("run"), logs: folder.join("logs"), mark: folder.display().to_string() }
    }

    fn shell(name: &str, script: &str) -> Daemon {
        Daemon { netns: None, ..Daemon::new(name, PathBuf::from("/bin/sh"), Path::new("")) }.arg("-c").arg(script)
    }

    #[test]
    fn reused_process_id_does_not_count_as_running() {
        let folder = tempfile::tempdir().unwrap();
        let registry = registry(folder.path());
        let own = i32::try_from(std::process::id()).unwrap();
        let ticks = stat(own).unwrap().starttime;
        let record = |start_ticks, boot_id: &str| {
            let record = Record { pid: own, start_ticks, boot_id: boot_id.to_owned(), identity: String::new() };
            layout::write_file(&registry.record_file("x"), &serde_json::to_vec(&record).unwrap(), 0o644).unwrap();
            registry.pid("x")
        };
        assert_eq!(record(ticks, &boot_id()), Some(own));
        assert_eq!(record(ticks + 1, &boot_id()), None);
        assert_eq!(record(ticks, "another boot"), None);
    }

    #[test]
    fn changed_arguments_and_input_files_change_the_identity() {
        let folder = tempfile::tempdir().unwrap();
        let input = folder.path().join("config");
        fs::write(&input, "one").unwrap();
        let daemon = shell("x", "true").file("config", input.clone());
        let first = daemon.identity().unwrap();
        assert_eq!(first, daemon.identity().unwrap());
        assert_ne!(first, daemon.clone().arg("more").identity().unwrap());
        fs::write(&input, "two").unwrap();
        assert_ne!(first, daemon.identity().unwrap());
    }

    #[test]
    fn lock_of_the_caller_is_free_after_the_caller_ends() {
        let folder = tempfile::tempdir().unwrap();
        let registry = registry(folder.path());
        let path = folder.path().join("lock");
        let lock = fs::File::create(&path).unwrap();
        lock.lock().unwrap();
        // The program `flock` leaves the file open for its child.
        rustix::io::fcntl_setfd(&lock, rustix::io::FdFlags::empty()).unwrap();
        registry.start(&shell("holder", "exec sleep 600")).unwrap();
        drop(lock);
        let free = wait_until(Duration::from_secs(10), "the lock", || Ok(fs::File::open(&path)?.try_lock()?));
        assert!(registry.pid("holder").is_some());
        registry.stop("holder", Duration::from_secs(5));
        free.unwrap();
    }

    #[test]
    fn started_process_is_found_and_stopped() {
        let folder = tempfile::tempdir().unwrap();
        let registry = registry(folder.path());
        let daemon = shell("sleeper", "echo ready; exec sleep 600");
        registry.start(&daemon).unwrap();
        let is_ready = || {
            if fs::read(registry.log_file("sleeper")).is_ok_and(|log| log == b"ready\n") {
                Ok(())
            } else {
                Err("silent".into())
            }
        };
        registry.wait_healthy("sleeper", Duration::from_secs(10), is_ready).unwrap();
        let pid = registry.pid("sleeper").unwrap();
        assert_eq!(registry.state(&daemon).unwrap(), DaemonState::Running(pid));
        assert_eq!(registry.state(&daemon.clone().arg("more")).unwrap(), DaemonState::Outdated(pid));
        assert_eq!(registry.marked(), [pid]);
        registry.stop("sleeper", Duration::from_secs(5));
        assert_eq!(registry.state(&daemon).unwrap(), DaemonState::Stopped);
        assert!(registry.marked().is_empty());
    }

    #[test]
    fn marked_process_is_found_during_an_exec() {
        let folder = tempfile::tempdir().unwrap();
        let registry = registry(folder.path());
        // The shell replaces itself again and again, while the directory exists.
        let script = format!(r#"[ -d '{}' ] && exec sh -c "$0" "$0""#, folder.path().display());
        registry.start(&shell("restless", &script).arg(&script)).unwrap();
        let pid = registry.pid("restless").unwrap();
        let missed = (0..200).filter(|_| !registry.marked().contains(&pid)).count();
        registry.stop("restless", Duration::from_secs(5));
        assert_eq!(missed, 0);
    }

    #[test]
    fn startup_failure_contains_the_log() {
        let folder = tempfile::tempdir().unwrap();
        let registry = registry(folder.path());
        registry.start(&shell("fails", "echo address already in use >&2; exit 1")).unwrap();
        let error =
            registry.wait_healthy("fails", Duration::from_secs(30), || Err("refused".into())).unwrap_err().to_string();
        assert!(error.contains("exited during startup") && error.contains("address already in use"), "{error}");
    }
}
