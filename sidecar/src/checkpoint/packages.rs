//! Lists the Python packages that a validator from git is running, so that a restore installs the same versions.

use std::fs;
use std::path::{Path, PathBuf};

use sidecar_data::{Area, PACKAGES, Tree};

use super::files::read_record;
use super::staging::Attributes;

const ENVIRONMENT: &str = "/code/subnet/.venv";
/// The installer writes `COMMIT-HASH` to this file of a complete environment.
const MARK: &str = "mycelium-v1";

/// The content of [`PACKAGES`]: a comment with the commit, and then one `NAME==VERSION` on each line.
pub(super) fn list(volume: &Tree) -> Option<(Attributes, Vec<u8>)> {
    let checkout = fs::metadata(volume.directory(Area::Checkout.path())?).ok()?;
    // A validator that was restored but has not started yet still has the list of its backup.
    let list = read_record(&volume.root, PACKAGES).ok().flatten().or_else(|| installed(volume))?;
    Some((Attributes { mode: 0o644, ..Attributes::of(&checkout) }, list))
}

fn installed(volume: &Tree) -> Option<Vec<u8>> {
    let mark = String::from_utf8(read_record(&volume.root, Path::new(ENVIRONMENT).join(MARK)).ok()??).ok()?;
    let content = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
    let pin = |package: PathBuf| {
        let (name, version) = package.file_name()?.to_str()?.strip_suffix(".dist-info")?.rsplit_once('-')?;
        // The package index could have a stranger's package under the name of one from a path or a URL.
        (!package.join("direct_url.json").exists()).then(|| format!("{name}=={version}\n"))
    };
    let pythons = content(volume.directory(Path::new(ENVIRONMENT))?.join("lib"));
    let mut pins: Vec<_> = pythons.flat_map(|python| content(python.join("site-packages"))).filter_map(pin).collect();
    pins.sort();
    Some(format!("# {}\n{}", mark.split('-').next()?, pins.concat()).into_bytes())
}
