//! Starts the development chain as a separate process for benchmarks.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use procfs_core::FromRead as _;
use procfs_core::process::{Stat, Status};
use serde_json::{Value, json};

use crate::bench::process::Process;

/// Netuid of the subnet in [`genesis`].
pub const NETUID: u16 = 2;

/// Writes a genesis file with one subnet. One sixteenth of its neurons are validators, which set weights on all other
/// neurons.
pub fn genesis(folder: &Path, neurons: usize, tempo: u16) -> anyhow::Result<PathBuf> {
    let validators = neurons / 16;
    let neuron = |uid: usize| {
        let mut neuron = json!({
            "hotkey": format!("//Bench//hot{uid}"),
            "coldkey": format!("//Bench//cold{}", uid % 64),
            // The operator and the sidecar connect to axons, so no address may be that of another machine.
            "axon": { "ip": format!("127.8.{}.{}", uid / 256, uid % 256), "port": 8091 },
        });
        if uid < validators {
            neuron["stake"] = json!(format!("{}", 1000 + uid));
            let weights: Vec<Value> =
                (validators..neurons).map(|other| json!([other, 1 + (uid * other) % 997])).collect();
            neuron["weights"] = weights.into();
        }
        neuron
    };
    let file = json!({ "subnets": [{
        "netuid": NETUID,
        "owner": "//Alice",
        "hyperparameters": { "tempo": tempo, "max_uids": neurons, "max_validators": validators },
        "neurons": (0..neurons).map(neuron).collect::<Vec<Value>>(),
    }] });
    let path = folder.join(format!("genesis-{neurons}-{tempo}.json"));
    std::fs::write(&path, file.to_string())?;
    Ok(path)
}

/// A running chain. Dropping the value kills the process.
pub struct Chain {
    child: Process,
    /// `host:port` of JSON-RPC and of the metrics.
    pub address: String,
    admin: String,
    /// Hash of block 0.
    pub genesis_hash: String,
}

impl Chain {
    /// Starts the chain with a genesis file. `block_time` is a value of `--block-time`, such as `instant`, `fast` or
    /// `12s`.
    pub fn start(program: &Path, genesis: &Path, block_time: &str) -> anyhow::Result<Self> {
        let mut child = Command::new(program)
            .args(["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--block-time", block_time, "--genesis"])
            .arg(genesis)
            .env("RUST_LOG", "warn")
            .env("DEVCHAIN_NETUID_TYPE", "newtype")
            .stdout(Stdio::piped())
            .spawn()
            .map(Process)
            .with_context(|| format!("cannot start `{}`: run `make build`", program.display()))?;
        let out = child.stdout.take().context("the output of the chain is not piped")?;
        let mut lines = BufReader::new(out).lines().map_while(Result::ok);
        let mut after = |mark: &str| -> anyhow::Result<String> {
            let line =
                lines.find(|line| line.contains(mark)).with_context(|| format!("the chain did not print `{mark}`"))?;
            let (_, rest) = line.split_once(mark).context("the line does not contain the mark")?;
            Ok(rest.split_whitespace().next().unwrap_or_default().to_owned())
        };
        let address = after("ws://")?;
        // After the line with the endpoint, the next line with `http://` is for the metrics, and the one after that for
        // the admin API.
        after("http://")?;
        let admin = after("http://")?;
        // The chain blocks if the pipe is full, so the rest of its output is read and discarded.
        std::thread::spawn(move || lines.for_each(drop));
        let mut chain = Self { child, address, admin, genesis_hash: String::new() };
        let genesis_hash = chain.call("chain_getBlockHash", &json!([0]))?;
        genesis_hash.as_str().context("the chain did not return its genesis hash")?.clone_into(&mut chain.genesis_hash);
        Ok(chain)
    }

    /// The WebSocket endpoint.
    pub fn endpoint(&self) -> String {
        format!("ws://{}", self.address)
    }

    /// Process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a JSON-RPC request over HTTP and returns the result.
    pub fn call(&self, method: &str, params: &Value) -> anyhow::Result<Value> {
        let request = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        let mut answer: Value = serde_json::from_str(&http(&self.address, "POST", "/", &request.to_string())?)?;
        ensure!(answer["error"].is_null(), "{method}: {}", answer["error"]);
        Ok(answer["result"].take())
    }

    /// Creates blocks immediately.
    pub fn make_blocks(&self, blocks: u32) -> anyhow::Result<()> {
        let made = http(&self.admin, "POST", "/blocks", &json!({ "blocks": blocks }).to_string())?;
        ensure!(made.contains("number"), "{made}");
        Ok(())
    }

    /// Value of a metric, or zero if the metric does not exist yet.
    pub fn metric(&self, name: &str) -> anyhow::Result<f64> {
        let metrics = http(&self.address, "GET", "/metrics", "")?;
        Ok(metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or_default())
    }

    /// Sum of a metric over all its labels.
    pub fn metric_sum(&self, name: &str) -> anyhow::Result<f64> {
        let metrics = http(&self.address, "GET", "/metrics", "")?;
        let of_metric = metrics.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{')?.rsplit_once(' '));
        Ok(of_metric.filter_map(|(_, value)| value.parse::<f64>().ok()).sum())
    }
}

/// Sends an HTTP request on a new connection and returns the response body.
pub fn http(address: &str, method: &str, path: &str, body: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\n"
    );
    write!(stream, "{head}Content-Length: {}\r\n\r\n{body}", body.len())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (_, body) = answer.split_once("\r\n\r\n").context("the HTTP response has no body")?;
    Ok(body.to_owned())
}

/// Resident memory of a process in megabytes.
pub fn rss_mb(pid: u32) -> anyhow::Result<f64> {
    let status = Status::from_file(format!("/proc/{pid}/status"))?;
    Ok(megabytes(status.vmrss.context("the process has ended")?))
}

/// The most resident memory that a process has had, in megabytes.
pub fn peak_mb(pid: u32) -> anyhow::Result<f64> {
    let status = Status::from_file(format!("/proc/{pid}/status"))?;
    Ok(megabytes(status.vmhwm.context("the process has ended")?))
}

#[expect(clippy::cast_precision_loss, reason = "memory sizes are far below 2^52 KiB")]
fn megabytes(kibibytes: u64) -> f64 {
    kibibytes as f64 * 1024.0 / 1e6
}

/// CPU time of a process since its start, in seconds.
pub fn cpu_s(pid: u32) -> anyhow::Result<f64> {
    /// Clock ticks per second, which is the same on all supported platforms.
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = Stat::from_file(format!("/proc/{pid}/stat"))?;
    Ok(f64::from(u32::try_from(stat.utime + stat.stime)?) / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    #[test]
    fn all_axons_are_on_this_machine() {
        let folder = tempfile::tempdir().unwrap();
        let file = std::fs::read(genesis(folder.path(), 300, 360).unwrap()).unwrap();
        let file: Value = serde_json::from_slice(&file).unwrap();
        let neurons = file["subnets"][0]["neurons"].as_array().unwrap();
        assert_eq!(neurons.len(), 300);
        for neuron in neurons {
            let ip: IpAddr = neuron["axon"]["ip"].as_str().unwrap().parse().unwrap();
            assert!(ip.is_loopback(), "{ip}");
        }
    }
}
