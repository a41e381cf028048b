//! `kubectl mycelium status` with many validators.

use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::ensure;
use e2e::bench::{Measured, median, ms};
use e2e::cluster::programs::Programs;
use e2e::command;
use e2e::layout::Layout;

use crate::below;
use crate::fleet::{program, with_validators};

pub(crate) const STATUS: &str = "plugin_status_100_ms";
const VALIDATORS: usize = 100;
const ROUNDS: usize = 11;

pub(crate) async fn measure() -> anyhow::Result<Vec<Measured>> {
    let programs = Programs::chosen(&Layout::new(std::env::var_os("MYCELIUM_HOME").map(PathBuf::from))?)?;
    let cache = tempfile::tempdir()?;
    let times = with_validators(VALIDATORS, |server| {
        let mut status = Command::new(program("MYCELIUM_PLUGIN")?);
        status.args(["status", "--all-namespaces"]).env("KUBECONFIG", server.kubeconfig("user")?);
        status.env("KUBECTL_PATH", programs.path("kubectl")).env("KUBECACHEDIR", cache.path());
        let once = |_| {
            let started = Instant::now();
            let table = command::run(&mut status)?;
            let took = ms(started.elapsed());
            ensure!(table.lines().count() == 1 + VALIDATORS, "{table}");
            Ok(took)
        };
        (0..ROUNDS).map(once).collect()
    });
    Ok(vec![below(STATUS, "ms", median(times.await?), 1000.0)])
}
