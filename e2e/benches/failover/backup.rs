//! Measures the time and memory of `backup all`, compared with `kubectl exec` and `tar cz`.

use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use e2e::bench::chain::peak_mb;
use e2e::bench::{Baseline, Good, Measured};
use serde_json::json;

use crate::wallet::subnet::{Subnet, image};
use crate::world::mycelium;

pub(crate) const NAMES: [&str; 3] = ["backup_s", "backup_rss_mb", "backup_tenth_rss_mb"];
const POD: &str = "validator-validator";
/// Fills the volume up to a number of files with 100 kB. Half of each one is random, and half is text with scores.
const FILL: &str = "
import os, random, sys
text = ''.join('{\"uid\": %d, \"score\": %f}\\n' % (i % 256, random.random()) for i in range(2000)).encode()[:50_000]
for number in range(int(sys.argv[1])):
    os.makedirs(f'/data/{number // 200}', exist_ok=True)
    open(f'/data/{number // 200}/{number}', 'wb').write(os.urandom(50_000) + text)
os.sync()";

/// The sum of the peak memory of the plugin, its kubectl and the exporting sidecar, which all run on this machine.
fn megabytes() -> f64 {
    let of_process = |process: fs::DirEntry| {
        let words = fs::read_to_string(process.path().join("cmdline")).ok()?;
        if !words.contains("\0backup\0all\0") && !words.contains("\0state\0export\0") {
            return None;
        }
        peak_mb(process.file_name().to_str()?.parse().ok()?).ok()
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(of_process).sum()
}

/// Seconds and megabytes.
fn run(command: &mut Command) -> Result<(f64, f64)> {
    let (begun, mut child, mut peak) = (Instant::now(), command.spawn()?, 0.0_f64);
    while child.try_wait()?.is_none() {
        peak = peak.max(megabytes());
        std::thread::sleep(Duration::from_millis(200));
    }
    ensure!(child.wait()?.success(), "{command:?} has failed");
    Ok((begun.elapsed().as_secs_f64(), peak))
}

pub(crate) fn measure() -> Result<Vec<Measured>> {
    let (subnet, directory) = (Subnet::start("backup")?, tempfile::tempdir()?);
    let container = json!({ "name": "main", "image": image("python")?, "command": ["sleep", "infinity"] });
    let state = json!({ "path": "/data", "size": "5Gi" });
    subnet.deploy("validator", json!({ "state": state, "template": { "spec": { "containers": [container] } } }))?;
    subnet.until_condition(&format!("pod/{POD}"), "Ready", "True")?;
    let back_up = |files: &str| {
        subnet.exec(POD, "main", &["python3", "-c", FILL, files])?;
        let mut plugin = mycelium(&subnet.world, subnet.name(), &["backup", "all"])?;
        run(plugin.arg(directory.path().join(files)).stdout(Stdio::null()))
    };
    let ((_, of_tenth), (seconds, of_all)) = (back_up("2000")?, back_up("20000")?);
    let tar = ["exec", "--namespace", subnet.name(), POD, "--container=main", "--", "tar", "cz", "-C", "/data", "."];
    let (value, _) = run(subnet.world.kubectl.command(&tar).stdout(File::create(directory.path().join("tar"))?))?;

    let baseline = Some(Baseline::new("kubectl exec with tar cz", value));
    let memory = |name, ours| Measured { name, unit: "MB", ours, baseline: None, bar: Some((Good::Below, 200.0)) };
    let time = Measured { name: NAMES[0], unit: "s", ours: seconds, baseline, bar: Some((Good::Below, 1.25)) };
    Ok(vec![time, memory(NAMES[1], of_all), memory(NAMES[2], of_tenth)])
}
