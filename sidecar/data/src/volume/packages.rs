//! Lists the Python packages that a validator from git is running, so that a restore installs the same versions.

use std::fs;
use std::path::{Path, PathBuf};

use super::files::read_record;
use super::staging::Attributes;
use crate::{Area, PACKAGES, Tree};

const ENVIRONMENT: &str = "/code/subnet/.venv";
/// Name of the file that marks a virtual environment as complete. The installer writes `COMMIT-HASH` to it.
const MARK: &str = "mycelium-v1";

/// Returns the attributes and content of the [`PACKAGES`] file: a comment with the commit, followed by one
/// `NAME==VERSION` per line.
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
        // Skip packages installed from a path or URL, because the index could have a stranger's package of the same
        // name.
        (!package.join("direct_url.json").exists()).then(|| format!("{name}=={version}\n"))
    };
    let pythons = content(volume.directory(Path::new(ENVIRONMENT))?.join("lib"));
    let mut pins: Vec<_> = pythons.flat_map(|python| content(python.join("site-packages"))).filter_map(pin).collect();
    pins.sort();
    Some(format!("# {}\n{}", mark.split('-').next()?, pins.concat()).into_bytes())
}
