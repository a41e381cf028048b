//! The plugin's commands with many validators. Their pods never start, so no command waits for a sidecar.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use e2e::bench::process::Process;
use e2e::bench::{Baseline, Good, Measured, median, ms};
use e2e::cluster::programs::Programs;
use e2e::layout::Layout;
use serde_json::json;
use tempfile::TempDir;

use crate::api_server::ApiServer;
use crate::below;
use crate::fleet::{name, namespace, program, wait_for_operator, with_validators};

pub(crate) const STATUS: &str = "plugin_status_100_ms";
/// Results of [`compare`].
pub(crate) const RATIOS: [&str; 2] = ["plugin_status_30_ratio", "plugin_why_30_ratio"];
/// Results of [`scale`].
pub(crate) const SCALE: [&str; 16] = [
    "plugin_10x_status",
    "plugin_10x_why",
    "plugin_10x_env",
    "plugin_10x_top",
    "plugin_10x_history",
    "plugin_10x_logs",
    "plugin_10x_logs_all",
    "plugin_10x_dashboard",
    "plugin_10x_restart",
    "plugin_10x_stop",
    "plugin_10x_start",
    "plugin_10x_restart_all",
    "plugin_10x_stop_all",
    "plugin_10x_start_all",
    "plugin_10x_update",
    "plugin_10x_undo",
];
const ROUNDS: usize = 11;
/// Fewer rounds for the commands that work on every validator, or that change something.
const SLOW_ROUNDS: usize = 3;

pub(crate) async fn measure() -> anyhow::Result<Vec<Measured>> {
    const VALIDATORS: usize = 100;
    let times = with_validators(VALIDATORS, |server| {
        let user = User::new(server)?;
        let once = |_| user.time_ms(&user.plugin, &["status"], 1 + VALIDATORS);
        (0..ROUNDS).map(once).collect()
    });
    Ok(vec![below(STATUS, "ms", median(times.await?), 1000.0)])
}

/// Times `status` and `why` in turns with `kubectl get validators`.
pub(crate) async fn compare() -> anyhow::Result<Vec<Measured>> {
    const VALIDATORS: usize = 30;
    with_validators(VALIDATORS, |server| {
        let user = User::new(server)?;
        let (mut status, mut why) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let get = user.time_ms(&user.kubectl, &["get", "validators"], 1 + VALIDATORS)?;
            status.push((user.time_ms(&user.plugin, &["status"], 1 + VALIDATORS)?, get));
            why.push((user.time_ms(&user.plugin, &["why", &name(0)], 1)?, get));
        }
        let ratio = |name, rounds, bar| {
            Measured::of_rounds(name, "ms", "kubectl get validators", rounds, Some((Good::Below, bar)))
        };
        Ok(vec![ratio(RATIOS[0], &status, 2.0), ratio(RATIOS[1], &why, 3.0)])
    })
    .await
}

/// Times the commands with 100 validators, relative to 10. A command that changes something only makes its request.
pub(crate) async fn scale() -> anyhow::Result<Vec<Measured>> {
    let times = |server: &ApiServer| {
        let (user, name) = (User::new(server)?, name(0));
        let mut medians = Vec::new();
        let reads =
            [&["status"][..], &["why", &name], &["env", &name], &["top"], &["history", &name], &["logs", &name]];
        for args in reads {
            medians.push(median_of(ROUNDS, || user.time_ms(&user.plugin, args, 0))?);
        }
        medians.push(median_of(SLOW_ROUNDS, || user.time_ms(&user.plugin, &["logs"], 0))?);
        medians.push(median_of(ROUNDS, || user.dashboard_ms())?);
        for selection in [&name, "--all"] {
            let mut times = [const { Vec::new() }; 3];
            for _ in 0..SLOW_ROUNDS {
                for (verb, times) in ["restart", "stop", "start"].into_iter().zip(&mut times) {
                    times.push(user.time_ms(&user.plugin, &[verb, selection, "--yes", "--wait=false"], 1)?);
                    wait_for_operator(server)?;
                }
            }
            medians.extend(times.map(median));
        }
        user.enable_updates(&name)?;
        for verb in ["update", "undo"] {
            medians.push(median_of(SLOW_ROUNDS, || {
                wait_for_operator(server)?;
                user.time_ms(&user.plugin, &[verb, &name, "--wait=false"], 1)
            })?);
        }
        Ok(medians)
    };
    let (few, many) = (with_validators(10, times).await?, with_validators(100, times).await?);
    let measured = |(name, (few, ours)): (&'static str, _)| {
        let baseline = Some(Baseline::new("10 validators", few));
        // A command for every validator has ten times the work.
        let bar = if name.ends_with("_all") { 12.0 } else { 10.0 };
        Measured { name, unit: "ms", ours, baseline, bar: Some((Good::Below, bar)) }
    };
    Ok(SCALE.into_iter().zip(few.into_iter().zip(many)).map(measured).collect())
}

fn median_of(rounds: usize, once: impl Fn() -> anyhow::Result<f64>) -> anyhow::Result<f64> {
    Ok(median((0..rounds).map(|_| once()).collect::<Result<_, _>>()?))
}

/// Somebody with a kubeconfig and a discovery cache of their own.
struct User {
    kubectl: PathBuf,
    plugin: PathBuf,
    kubeconfig: PathBuf,
    cache: TempDir,
}

impl User {
    fn new(server: &ApiServer) -> anyhow::Result<Self> {
        let programs = Programs::chosen(&Layout::new(std::env::var_os("MYCELIUM_HOME").map(PathBuf::from))?)?;
        Ok(Self {
            kubectl: programs.path("kubectl"),
            plugin: program("MYCELIUM_PLUGIN")?,
            kubeconfig: server.kubeconfig("user")?,
            cache: tempfile::tempdir()?,
        })
    }

    /// Returns a command for the validators' namespace.
    fn command(&self, program: &Path, args: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.args(args).args(["--namespace", &namespace(0)]).env("KUBECONFIG", &self.kubeconfig);
        command.env("KUBECTL_PATH", &self.kubectl).env("KUBECACHEDIR", self.cache.path());
        command
    }

    /// Runs a command, which must print at least `lines` lines.
    fn time_ms(&self, program: &Path, args: &[&str], lines: usize) -> anyhow::Result<f64> {
        let started = Instant::now();
        let output = self.command(program, args).output()?;
        let took = ms(started.elapsed());
        // `why` exits with code 2, because the pods never start.
        let has_succeeded = output.status.success() || (args[0] == "why" && output.status.code() == Some(2));
        ensure!(has_succeeded && String::from_utf8_lossy(&output.stdout).lines().count() >= lines, "{output:?}");
        Ok(took)
    }

    /// Enables a validator's auto-updates, with a registry on this machine that does not answer.
    fn enable_updates(&self, name: &str) -> anyhow::Result<()> {
        let container = json!({ "name": "main", "image": "127.0.0.1:9/miner:1" });
        let patch = json!({ "spec": { "updates": {}, "template": { "spec": { "containers": [container] } } } });
        let args = ["patch", "validator", name, "--type=merge", "--patch", &patch.to_string()];
        e2e::command::run(&mut self.command(&self.kubectl, &args)).map(drop)
    }

    /// Returns the time from the start of the dashboard until it has served the list of validators.
    fn dashboard_ms(&self) -> anyhow::Result<f64> {
        let started = Instant::now();
        let mut command = self.command(&self.plugin, &["dashboard", "--no-browser"]);
        let mut dashboard = Process(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?);
        let mut url = String::new();
        BufReader::new(dashboard.stdout.take().context("the output is not piped")?).read_line(&mut url)?;
        let (address, token) = url.trim().trim_start_matches("http://").split_once("/#token=").context(url.clone())?;

        let (mut stream, mut response) = (TcpStream::connect(address)?, String::new());
        let headers = format!("Host: {address}\r\nAuthorization: Bearer {token}\r\nConnection: close");
        stream.write_all(format!("GET /data/ HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut response)?;
        ensure!(response.contains(&name(0)), "{response}");
        Ok(ms(started.elapsed()))
    }
}
