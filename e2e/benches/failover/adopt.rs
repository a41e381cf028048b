//! Measures the downtime of `adopt`: from a pm2 app's last sign of life to the first sign of life in its pod.

use anyhow::{Context as _, Result};
use serde_json::json;

use crate::server::Server;
use crate::wallet::subnet::Subnet;

/// Keeps writing the time into a file, and prints that file's age at its start.
const PROGRAM: &str = "
import json, os, pathlib, time
if os.path.exists('alive'):
    print(json.dumps({'files': len(os.listdir('data')), 'downtime': time.time() - float(open('alive').read())}), flush=True)
while True:
    pathlib.Path('alive.new').write_text(str(time.time()))
    os.replace('alive.new', 'alive')
    time.sleep(0.1)
";
/// 100 MB in files that are small enough to be searched for keys as a whole. All three directories of a pm2 app exist.
const DATA: &str =
    "mkdir -p data ~/.cache ~/.bittensor/miners; head -c 100MB /dev/urandom | split -b 100kB -a 3 - data/";

pub(crate) fn downtime_seconds() -> Result<f64> {
    let subnet = Subnet::start("downtime")?;
    let server = Server::with_pm2(&subnet)?;
    server.start_app(&subnet, PROGRAM, DATA)?;
    server.interrupt("sn7 --yes --skip-check=doctor", "The pod is running", "INT")?;
    let line = subnet.until_logged("validator-sn7-owner-validator", &json!({ "files": 1000 }))?;
    line["downtime"].as_f64().context("the program has printed no time")
}
