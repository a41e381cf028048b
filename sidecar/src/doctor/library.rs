//! Sets test weights through the validator's Bittensor library and the hook, and dry-runs the resulting call.
//!
//! The validator itself is not started, because its requests would reach real miners. `hook/probe.py` runs instead.

use std::fs::Permissions;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use parking_lot::Mutex;
use serde_json::json;
use sidecar_util::wallet::{WalletMode, WalletStatus};
use tokio::process::Command;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Subject;
use super::report::{Checked, NotPassed};
use super::socket::{HookSocket, Received};
use super::validator::judge;
use crate::net::socket::bind_socket;
use crate::wallet::files;

const PROBE: &str = include_str!("../../hook/probe.py");

/// Timeout for the Python probe. It allows for importing an SDK on a busy machine, and for rate-limited chain calls.
const DEADLINE: Duration = Duration::from_mins(5);

/// Where the Python script that sets the test weights runs.
pub(crate) enum Python {
    /// In a child process with this interpreter.
    Child(PathBuf),
    /// In another container of the pod, which has the hook and shares this directory. The process that started `doctor`
    /// runs Python: it reads the arguments from `doctor`'s standard output, and writes Python's errors to `doctor`'s
    /// standard input.
    OfCaller(PathBuf),
}

pub(super) async fn check(subject: &Subject<'_>, unanswered_reads: &AtomicU64) -> Checked {
    let Subject { doctor, dry_run, signatory, .. } = subject;
    let Some(python) = &doctor.python else {
        return Err(NotPassed::skipped("not checked: pass your validator's Python interpreter with --python"));
    };
    let unanswered_before = unanswered_reads.load(Ordering::Relaxed);
    let (Received { libraries, call }, errors) = probe(subject, python).await.map_err(NotPassed::blocked)?;
    let libraries: Vec<_> = libraries.iter().map(|library| format!("{} {}", library.name, library.version)).collect();
    let libraries = if libraries.is_empty() { "Python".to_owned() } else { libraries.join(", ") };
    let Some(request) = call else {
        // Check for an unanswered chain read first, because the SDKs report it as all kinds of errors.
        if unanswered_reads.load(Ordering::Relaxed) > unanswered_before {
            return Err(NotPassed::blocked(format!(
                "the endpoint did not answer a request from {libraries}: try again, or use another endpoint"
            )));
        }
        let cause = errors.trim().lines().next_back().unwrap_or("Python exited without an error: check --python");
        return Err(NotPassed::failed(format!("no weights from {libraries}: {cause}")));
    };

    let bytes = BASE64_STANDARD.decode(request.call).map_err(NotPassed::failed)?;
    let call = dry_run.decode(&bytes).map_err(NotPassed::failed)?;
    doctor.policy.wallet_call(&call, &[doctor.network.netuid]).map_err(NotPassed::failed)?;
    // The policy's weight limits reject every encrypted call, so check them under commit-reveal. For other calls, they
    // would only judge this test's own weights.
    if subject.test.commit_reveal() {
        doctor.policy.wallet_weights(&call).map_err(NotPassed::failed)?;
    }
    judge(subject, &format!("{} from {libraries}", call.name.call), dry_run.call(signatory, &call).await?)
}

/// Runs the probe. Returns what the hook has sent, and Python's errors.
async fn probe(subject: &Subject<'_>, python: &Python) -> anyhow::Result<(Received, String)> {
    let Subject { gateway, genesis_hash, signatory, test, .. } = subject;
    // Python runs code from this directory, so no other user may write there. Containers of a pod share a group.
    let (parent, mode) = match python {
        Python::Child(_) => (std::env::temp_dir(), 0o700),
        Python::OfCaller(shared) => (shared.clone(), 0o750),
    };
    let directory = tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempdir_in(parent);
    let directory = directory.context("set TMPDIR to a writable directory")?;
    let path = directory.path().join("doctor.sock");
    let listener = bind_socket("TMPDIR", &path)?;
    let socket =
        Arc::new(HookSocket { hotkey: signatory.hotkey, genesis_hash: *genesis_hash, received: Mutex::default() });
    let task = json!({
        "socket": path.to_string_lossy(),
        "url": gateway.url(),
        "netuid": test.weights.netuid,
        "uids": test.weights.uids,
        "version_key": test.weights.version_key,
        "commit_reveal": test.commit_reveal(),
        "deadline_s": DEADLINE.as_secs(),
    });
    // With `-B`, Python writes nothing into the program's environment.
    let arguments = ["-B", "-c", PROBE, &task.to_string()];
    let running = async {
        match python {
            Python::Child(python) => run_child(subject, python, &arguments, &path).await,
            Python::OfCaller(_) => ask_caller(&arguments).await,
        }
    };
    let errors = tokio::select! {
        never = socket.serve(listener) => match never {},
        ended = timeout(DEADLINE, running) => ended.ok().with_context(|| {
            format!("Python did not finish within {} s: try again, or use another endpoint", DEADLINE.as_secs())
        })??,
    };
    let received = std::mem::take(&mut *socket.received.lock());
    Ok((received, errors))
}

async fn run_child(subject: &Subject<'_>, python: &Path, arguments: &[&str], socket: &Path) -> anyhow::Result<String> {
    let status = WalletStatus {
        mode: WalletMode::Sidecar,
        python: None,
        libraries: Vec::new(),
        refusals: 0,
        last_refusal: None,
        axon: None,
        strict: false,
        fallback: None,
        relay: Some(subject.gateway.url().to_owned()),
    };
    let hook = socket.with_file_name("hook");
    files::write_hook(&hook, (subject.signatory.hotkey, subject.signatory.key.crypto()), socket, &status)?;
    files::write_coldkey(&hook.join(files::FALLBACK_WALLET), subject.neuron.coldkey)?;

    let mut command = Command::new(python);
    command.args(arguments).env("PYTHONPATH", files::python_path(hook)?).env("MYCELIUM_SOCKET", socket);
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
    let output =
        output.map_err(|error| anyhow::anyhow!("cannot run `{}` ({error}): correct --python", python.display()))?;
    Ok(String::from_utf8_lossy(&output.stderr).into_owned())
}

async fn ask_caller(arguments: &[&str]) -> anyhow::Result<String> {
    writeln!(io::stdout(), "{}", json!(arguments))?;
    // A read of Tokio's standard input would keep the process alive after the deadline.
    let (sender, errors) = oneshot::channel();
    std::thread::spawn(move || {
        let mut text = String::new();
        let _ = sender.send(io::stdin().read_to_string(&mut text).map(|_| text));
    });
    Ok(errors.await??)
}
