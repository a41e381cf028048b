//! Tests the real kind, with whichever Docker engine is available. `KIND_IMAGE` overrides kind's node image.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use e2e::command;
use e2e::layout::Layout;

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Removes the cluster and its kubeconfig when it is dropped.
struct Kind(Layout);

impl Kind {
    fn new() -> Result<Self> {
        let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(PathBuf::from))?;
        ensure!(
            !layout.kind_kubeconfig().exists(),
            "the cluster `{}` exists, and this test needs a new one",
            layout.name()
        );
        Ok(Self(layout))
    }

    fn run(&self, script: &str) -> Result<String> {
        let mut bash = Command::new("bash");
        bash.args(["-euo", "pipefail", "-c", script]).current_dir(CHECKOUT).env("KUBECONFIG", self.0.kind_kubeconfig());
        command::run(bash.env("NAME", self.0.name()).env("TOOLS", self.0.bin()))
    }
}

impl Drop for Kind {
    fn drop(&mut self) {
        let _ = self.run(concat!(env!("CARGO_BIN_EXE_mycelium-cluster"), " down"));
    }
}

#[test]
#[ignore = "needs Docker and kind"]
fn release_files_install_on_kind() -> Result<()> {
    let (kind, home) = (Kind::new()?, tempfile::tempdir()?);
    kind.run(r#"kind create cluster --name "$NAME" --config kind-config.yaml --wait 3m ${KIND_IMAGE:+--image "$KIND_IMAGE"}"#)?;
    let (home, dist) = (home.path().display(), super::install::dist()?);
    let output = kind.run(&format!(
        "HOME={home} PREFIX={home} PATH={home}/bin:$PATH:$TOOLS e2e/first-weights.sh {}",
        dist.display()
    ))?;
    ensure!(output.contains("Load the images into the kind cluster"), "{output}");
    Ok(())
}
