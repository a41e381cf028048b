//! Lists the files of both Helm charts, which are embedded in the plugin for `install`.

use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    let charts = Path::new(&env::var("CARGO_MANIFEST_DIR")?).join("../../charts");
    let mut waiting = vec![charts.join("mycelium"), charts.join("mycelium-crds")];
    let mut files = Vec::new();
    for chart in &waiting {
        println!("cargo::rerun-if-changed={}", chart.display());
    }
    while let Some(path) = waiting.pop() {
        if path.is_dir() {
            for entry in fs::read_dir(path)? {
                waiting.push(entry?.path());
            }
        } else {
            files.push(path.strip_prefix(&charts)?.to_str().ok_or("a name in the charts is not UTF-8")?.to_owned());
        }
    }
    files.sort();
    let mut list = String::new();
    for name in files {
        writeln!(
            list,
            r#"({name:?}, include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../charts/", {name:?}))),"#
        )?;
    }
    Ok(fs::write(PathBuf::from(env::var("OUT_DIR")?).join("charts.rs"), format!("&[{list}]"))?)
}
