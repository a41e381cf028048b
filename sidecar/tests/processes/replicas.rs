//! Runs the replicas of one validator as the operator does, and the other containers of their pods.

use std::path::Path;
use std::process::{Child, Command, ExitStatus};

use sidecar_util::config::{NetworkConfig, TimingProfile};
use sidecar_util::http::SignerState;
use tempfile::TempDir;

use super::chain::Devchain;
use super::pod::{Pod, network_of_group};
use super::until;

/// Sidecars with one hotkey and one lease. Each has its own volume.
pub(crate) struct Replicas {
    pub(crate) pods: Vec<Pod>,
    pub(crate) network: NetworkConfig,
    _lease: TempDir,
}

impl Replicas {
    /// Does not start the processes.
    pub(crate) fn new(chain: &Devchain, count: u8) -> Self {
        let lease = tempfile::tempdir().unwrap();
        let mut pods: Vec<Pod> = (0..count).map(|_| Pod::new("validator", 1)).collect();
        let mut network = network_of_group(chain, &pods);
        let group = network.group.as_mut().unwrap();
        group.timing = TimingProfile::Lan;
        for ((replica, pod), member) in (0..).zip(&mut pods).zip(&mut group.members) {
            member.replica = replica;
            pod.flags = vec![format!("--replica={replica}"), format!("--lease-file={}/lease", lease.path().display())];
        }
        let replicas = Self { pods, network, _lease: lease };
        replicas.configure();
        replicas
    }

    /// Starts replica 0 as the active one, and the others as standbys.
    pub(crate) fn start(chain: &Devchain, count: u8) -> Self {
        let mut replicas = Self::new(chain, count);
        replicas.run();
        replicas
    }

    pub(crate) fn run(&mut self) {
        for pod in &mut self.pods[1..] {
            pod.run_with(&["--standby"]);
        }
        self.pods[0].run();
        self.wait_for_group();
    }

    pub(crate) fn wait_for_group(&mut self) {
        for pod in &self.pods {
            pod.until("all voters", |status| {
                status.group.as_ref().is_some_and(|group| group.voters.len() == self.pods.len())
            });
            until("ready", || pod.text("/readyz"));
        }
        self.network.group.as_mut().unwrap().bootstrapped = true;
        self.configure();
    }

    pub(crate) fn configure(&self) {
        self.pods.iter().for_each(|pod| pod.configure(&self.network));
    }

    /// Starts a standby again as the active replica.
    pub(crate) fn promote(&mut self, replica: usize) {
        assert!(self.pods[replica].terminate().success());
        self.pods[replica].run();
    }
}

/// Waits until a sidecar signs. It must neither wait for another signer nor report one.
pub(crate) fn signs_without_a_wait(pod: &Pod) {
    pod.until("a signer", |status| {
        let state = status.signer.as_ref().map(|signer| signer.state);
        let has_seen = status.signer.as_ref().is_some_and(|signer| signer.reason.starts_with("ForeignSigner"));
        assert!(state != Some(SignerState::Waiting) && !has_seen, "{:?}", status.signer);
        state == Some(SignerState::Held)
    });
}

/// A command of the sidecar's program in the pod.
pub(crate) fn command(pod: &Pod, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
    command.args(arguments).env("MYCELIUM_SOCKET", pod.path("sidecar.sock"));
    command
}

/// A process beside the sidecar. Dropping this value kills it.
pub(crate) struct Container(pub(crate) Child);

impl Container {
    /// Sends SIGTERM as soon as the process handles it, and waits for the end.
    pub(crate) fn terminate(mut self) -> ExitStatus {
        const SIGTERM_BIT: u64 = 1 << 14;
        let pid = self.0.id().to_string();
        until("a signal handler", || {
            let status = std::fs::read_to_string(Path::new("/proc").join(&pid).join("status")).unwrap();
            let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"))?;
            (u64::from_str_radix(caught.trim(), 16).unwrap() & SIGTERM_BIT != 0).then_some(())
        });
        assert!(Command::new("kill").arg(&pid).status().unwrap().success());
        until("ended", || self.0.try_wait().unwrap())
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
