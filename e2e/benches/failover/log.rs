//! Measures what the log archive costs, what a flood of output does to signing, and how fast the archive is read.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use crds::v1alpha1::files::SIDECAR_DIR;
use e2e::bench::chain::{cpu_s, rss_mb};
use e2e::bench::{Baseline, Good, Measured, median};
use e2e::cluster::daemon;
use e2e::command;
use e2e::image::EXAMPLE;
use e2e::layout::Layout;
use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use sidecar_data::log::{Archive, DIRECTORY, Kind};

use crate::wallet::subnet::Subnet;
use crate::world::mycelium;

pub(crate) const NAMES: [&str; 6] = [
    "log_cpu_percent",
    "log_flood_mb",
    "log_flood_sign_ms",
    "log_long_line_mb",
    "log_long_line_sign_ms",
    "log_since_s",
];
const POD: &str = "validator-validator";
const CPU_WINDOW: Duration = Duration::from_secs(30);

/// Prints whatever the file `/tmp/mode` asks for.
const PRINTER: &str = "
import os, random, time
line = lambda: f'INFO | validator:forward:{random.randrange(999)} | uid {random.randrange(256)} answered, score {random.random()} in {random.random():.4f} s\\n'
block = ''.join(line() for _ in range(2000)).encode()[:100_000] + b'\\n'
due = time.monotonic()
while True:
    mode = open('/tmp/mode').read() if os.path.exists('/tmp/mode') else ''
    if mode == 'steady': os.write(1, line().encode())
    if mode == 'flood': os.write(1, block)
    if mode == 'long': os.remove('/tmp/mode'); print('x' * 100_000_000, flush=True)
    due = max(due + 0.01, time.monotonic() - 1)
    time.sleep(max(0, due - time.monotonic()))";

/// Sets the mode, signs for ten seconds, and prints the median in milliseconds.
const SIGNER: &str = "
import statistics, sys, time
from mycelium.sidecar import Sidecar
sidecar, times = Sidecar(), []
sidecar.sign('warm')
open('/tmp/mode', 'w').write(sys.argv[1])
for number in range(100):
    start = time.perf_counter(); sidecar.sign(str(number)); times.append(time.perf_counter() - start); time.sleep(0.1)
open('/tmp/mode', 'w')
print(1000 * statistics.median(times))";

fn sidecar_pid(subnet: &Subnet) -> Result<u32> {
    let flag = format!("--lease={}/", subnet.name());
    let is_sidecar =
        |pid: &i32| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|words| words.contains(&flag));
    Ok(daemon::all_pids().into_iter().find(is_sidecar).context("no sidecar runs")?.try_into()?)
}

/// Returns how much more of a core the sidecar, the kubelet and the API server use with 100 lines a second than with
/// none, as the median of three alternating windows.
fn cpu_percent(subnet: &Subnet) -> Result<f64> {
    let daemons = daemon::Registry::new(&Layout::new(std::env::var_os("MYCELIUM_HOME").map(Into::into))?);
    let pod = subnet.get(&format!("pod/{POD}"))?;
    let kubelet = format!("kubelet-{}", pod["spec"]["nodeName"].as_str().unwrap_or_default());
    let pid = |name: &str| Ok::<u32, anyhow::Error>(daemons.pid(name).context("a daemon is missing")?.try_into()?);
    let pids = [sidecar_pid(subnet)?, pid(&kubelet)?, pid("kube-apiserver")?];
    let used = || pids.into_iter().map(cpu_s).sum::<Result<f64>>();
    let percent = |mode: &str| {
        subnet.exec(POD, "main", &["python3", "-c", &format!("open('/tmp/mode', 'w').write('{mode}')")])?;
        let before = used()?;
        sleep(CPU_WINDOW);
        Ok::<_, anyhow::Error>(100.0 * (used()? - before) / CPU_WINDOW.as_secs_f64())
    };
    Ok(median((0..3).map(|_| Ok(percent("steady")? - percent("quiet")?)).collect::<Result<_>>()?))
}

/// Returns the sidecar's peak memory and its time to sign, while the container prints in this mode.
fn beside(subnet: &Subnet, mode: &str) -> Result<(f64, f64)> {
    let pid = sidecar_pid(subnet)?;
    std::thread::scope(|scope| {
        let signing = scope.spawn(|| subnet.exec(POD, "main", &["python3", "-c", SIGNER, mode]));
        let mut peak = 0.0_f64;
        while !signing.is_finished() {
            peak = peak.max(rss_mb(pid)?);
            sleep(Duration::from_millis(50));
        }
        Ok((peak, signing.join().expect("the thread does not panic")?.trim().parse()?))
    })
}

/// Replaces the archive with one that has three lines for each second of these hours, as far as they fit.
fn fill(directory: &Path, hours: i64) -> Result<()> {
    let new = directory.with_extension("new");
    let mut archive = Archive::open(&new, 128 << 20)?;
    let now = Timestamp::now();
    for second in (0..hours * 3600).rev() {
        for line in 0..3 {
            let noise = second.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(line).rotate_left(17);
            let time = now - SignedDuration::new(second, i32::try_from(noise.rem_euclid(999_999))?);
            let text =
                format!("INFO | validator:forward | uid {} answered, score 0.{}", noise & 255, noise.unsigned_abs());
            archive.push(time, Kind::Output, text.as_bytes());
        }
        if second % 100 == 0 {
            archive.flush(now)?;
        }
    }
    command::run(Command::new("chown").args(["-R", "65532:65532"]).arg(&new))?;
    fs::remove_dir_all(directory)?;
    Ok(fs::rename(new, directory)?)
}

fn seconds_to_read(subnet: &Subnet, hours: i64) -> Result<f64> {
    let plugin = |args: &[&str]| command::run(&mut mycelium(&subnet.world, subnet.name(), args)?);
    let volume = format!("/proc/{}/root{SIDECAR_DIR}", sidecar_pid(subnet)?);
    fill(&Path::new(&volume).join(DIRECTORY), hours)?;
    plugin(&["restart", "validator"])?;
    let once = |_| {
        let begun = Instant::now();
        let lines = plugin(&["logs", "validator", "--since=1h"])?.lines().count();
        ensure!(lines > 9000, "the last hour has only {lines} lines");
        Ok(begun.elapsed().as_secs_f64())
    };
    Ok(median((0..5).map(once).collect::<Result<_>>()?))
}

pub(crate) fn measure() -> Result<Vec<Measured>> {
    let subnet = &Subnet::start("log")?;
    let image = format!("localhost/{}:{}", EXAMPLE.0, EXAMPLE.1);
    let container = json!({ "name": "main", "image": image, "command": ["python3", "-c", PRINTER] });
    subnet.deploy("validator", json!({ "template": { "spec": { "containers": [container] } } }))?;
    subnet.until_condition("validator/validator", "Signing", "True")?;
    subnet.until_condition(&format!("pod/{POD}"), "Ready", "True")?;
    let (small, full) = (seconds_to_read(subnet, 2)?, seconds_to_read(subnet, 29 * 24)?);

    subnet.until_condition("validator/validator", "Signing", "True")?;
    let cpu = cpu_percent(subnet)?;
    let (quiet_memory, quiet_time) = beside(subnet, "quiet")?;
    let (flood_memory, flood_time) = beside(subnet, "flood")?;
    // A new sidecar is not pausing after the flood, so it reads the long line.
    command::run(&mut mycelium(&subnet.world, subnet.name(), &["restart", "validator"])?)?;
    subnet.until_condition("validator/validator", "Signing", "True")?;
    let (restarted_memory, _) = beside(subnet, "quiet")?;
    let (long_memory, long_time) = beside(subnet, "long")?;

    let limited = |name, unit, ours, bar| Measured { name, unit, ours, baseline: None, bar: Some((Good::Below, bar)) };
    let compared = |name, unit, ours, (other, value), bar| Measured {
        baseline: Some(Baseline::new(other, value)),
        ..limited(name, unit, ours, bar)
    };
    Ok(vec![
        limited(NAMES[0], "%", cpu, 2.0),
        limited(NAMES[1], "MB", flood_memory - quiet_memory, 20.0),
        compared(NAMES[2], "ms", flood_time, ("a quiet pod", quiet_time), 2.0),
        limited(NAMES[3], "MB", long_memory - restarted_memory, 20.0),
        compared(NAMES[4], "ms", long_time, ("a quiet pod", quiet_time), 2.0),
        compared(NAMES[5], "s", full, ("an archive of two hours", small), 1.5),
    ])
}
