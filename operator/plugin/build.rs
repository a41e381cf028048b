//! Rebuilds the plugin when a Helm chart changes. `include_dir` does not notice a new file on its own.

fn main() {
    println!("cargo::rerun-if-changed=../../charts/mycelium");
    println!("cargo::rerun-if-changed=../../charts/mycelium-crds");
}
