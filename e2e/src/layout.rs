//! Paths of all generated files. They are in one directory, in which the files that `down` keeps are separate from
//! those that it removes.

use std::{
    env, fs,
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail};
use tempfile::TempDir;

/// Length of the longest socket path after the cluster's directory. Linux allows 107 bytes for the whole path.
const SOCKET_TAIL_BYTES: usize = "/run/mycelium-99/containerd.sock.ttrpc".len();

/// Variable with the name of the cluster. Clusters with different names and networks run side by side.
pub const NAME_VARIABLE: &str = "MYCELIUM_CLUSTER_NAME";
const DEFAULT_NAME: &str = "mycelium";
/// The name is also that of a network interface.
const NAME_BYTES_MAX: usize = 15;

/// All paths of one installation. Other modules do not build paths themselves.
#[derive(Clone, Debug)]
pub struct Layout {
    home: PathBuf,
    name: String,
}

impl Layout {
    /// Layout in `home`, or in `~/.cache/mycelium` by default, for the cluster in [`NAME_VARIABLE`].
    ///
    /// # Errors
    /// The path is not absolute, it is too long for the sockets in it, or the name is invalid.
    pub fn new(home: Option<PathBuf>) -> Result<Self> {
        let name = env::var(NAME_VARIABLE).ok().filter(|name| !name.is_empty());
        Self::named(home, name.as_deref().unwrap_or(DEFAULT_NAME))
    }

    fn named(home: Option<PathBuf>, name: &str) -> Result<Self> {
        let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        if !is_plain || name.starts_with('-') || name.len() > NAME_BYTES_MAX {
            bail!(
                "{NAME_VARIABLE} `{name}` is invalid: use up to {NAME_BYTES_MAX} lowercase letters, digits and inner dashes"
            );
        }
        let home = match home {
            Some(home) => home,
            None => default_home()?,
        };
        if !home.is_absolute() {
            bail!("MYCELIUM_HOME `{}` is not absolute: use an absolute path", home.display());
        }
        let layout = Self { home, name: name.to_owned() };
        let length = layout.cluster().as_os_str().len() + SOCKET_TAIL_BYTES;
        if length > 107 {
            bail!(
                "MYCELIUM_HOME `{}` is too long by {} bytes for the sockets in it: choose a shorter path",
                layout.home.display(),
                length - 107
            );
        }
        Ok(layout)
    }

    /// Name of the cluster's network interface and cgroup, or of the kind cluster.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// An entry of the home directory that belongs to this cluster only.
    fn own(&self, entry: &str) -> PathBuf {
        self.home.join(if self.name == DEFAULT_NAME { entry.to_owned() } else { format!("{entry}-{}", self.name) })
    }

    /// Unpacked Debian packages with programs that tests start.
    pub fn unpacked(&self) -> PathBuf {
        self.home.join("unpacked")
    }

    /// The Python of the Makefile's environment. It has pip, and a version that the pinned packages support.
    pub fn python(&self) -> Result<PathBuf> {
        let python = self.home.join("venv/bin/python");
        if !python.exists() {
            bail!("`{}` does not exist: run `make package` first", python.display());
        }
        Ok(python)
    }

    /// Directory that contains all other paths.
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Built programs, one directory for each set. `down` keeps them.
    pub fn programs(&self) -> PathBuf {
        self.home.join("programs")
    }

    /// Links to the current `kubectl`, `helm` and `kubectl-mycelium`.
    pub fn bin(&self) -> PathBuf {
        self.home.join("bin")
    }

    /// Layers of base images and installed wheels. `down` keeps them.
    pub fn image_cache(&self) -> PathBuf {
        self.home.join("images")
    }

    /// Lock file. A run that changes the cluster holds the lock.
    pub fn lock_file(&self) -> PathBuf {
        self.home.join("lock")
    }

    /// Files of the running cluster. `down` removes them.
    pub fn cluster(&self) -> PathBuf {
        self.own("cluster")
    }

    /// Settings of the cluster, and kernel settings from before its first start.
    pub fn state_file(&self) -> PathBuf {
        self.cluster().join("state.json")
    }

    /// Keys and certificates.
    pub fn pki(&self) -> PathBuf {
        self.cluster().join("pki")
    }

    /// Configuration files of the processes.
    pub fn config(&self) -> PathBuf {
        self.cluster().join("config")
    }

    /// Names that pods resolve besides those of Kubernetes, in the format of `/etc/hosts`.
    pub fn hosts(&self) -> PathBuf {
        self.config().join("hosts")
    }

    /// Settings of image registries for containerd: one directory per host, with a `hosts.toml`.
    pub fn registries(&self) -> PathBuf {
        self.config().join("registries")
    }

    /// Process files and sockets.
    pub fn run(&self) -> PathBuf {
        self.cluster().join("run")
    }

    /// One log file for each process.
    pub fn logs(&self) -> PathBuf {
        self.cluster().join("logs")
    }

    /// Administrator's kubeconfig of the local cluster.
    pub fn kubeconfig(&self) -> PathBuf {
        self.cluster().join("kubeconfig")
    }

    /// Administrator's kubeconfig of the kind cluster.
    pub fn kind_kubeconfig(&self) -> PathBuf {
        self.own("kind.kubeconfig")
    }

    /// Images, containers and pods of a node.
    pub fn node(&self, name: &str) -> PathBuf {
        self.cluster().join("nodes").join(name)
    }

    /// Socket of a node's containerd.
    pub fn containerd_socket(&self, node: &str) -> PathBuf {
        self.run().join(node).join("containerd.sock")
    }

    /// Data of the provisioned volumes.
    pub fn volumes(&self) -> PathBuf {
        self.cluster().join("volumes")
    }
}

fn default_home() -> Result<PathBuf> {
    let user = env::var_os("HOME")
        .filter(|home| !home.is_empty())
        .context("neither MYCELIUM_HOME nor HOME is set: set MYCELIUM_HOME to a directory with 3 GB of free space")?;
    Ok(PathBuf::from(user).join(".cache/mycelium"))
}

/// Writes a file atomically and returns whether its content has changed.
///
/// An unchanged file is not written, so that its timestamp shows the last change.
pub fn write_file(path: &Path, content: &[u8], mode: u32) -> Result<bool> {
    if fs::read(path).is_ok_and(|present| present == content) {
        return Ok(false);
    }
    let folder = path.parent().with_context(|| format!("`{}` has no parent directory", path.display()))?;
    fs::create_dir_all(folder).with_context(|| format!("cannot create the directory `{}`", folder.display()))?;
    let mut draft = path.as_os_str().to_owned();
    draft.push(".draft");
    let draft = PathBuf::from(draft);
    // The draft of a killed run may have wider permissions than `mode`.
    let _ = fs::remove_file(&draft);
    let written = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&draft)
        .and_then(|mut file| file.write_all(content))
        .and_then(|()| fs::rename(&draft, path));
    written.with_context(|| format!("cannot write `{}`", path.display()))?;
    Ok(true)
}

/// A temporary directory beside a cache entry. Its name starts with the entry's, so that [`keep_only`] also removes the
/// directory of a killed run.
pub(crate) fn scratch_beside(entry: &Path) -> Result<TempDir> {
    let (cache, name) = entry.parent().zip(entry.file_name()).context("the cache entry has no name")?;
    fs::create_dir_all(cache).with_context(|| format!("cannot create `{}`", cache.display()))?;
    TempDir::with_prefix_in(name, cache).with_context(|| format!("cannot write to `{}`", cache.display()))
}

/// Removes all entries whose names start with `prefix`, except `keep`. Older versions in a cache are never used again.
pub(crate) fn keep_only(folder: &Path, prefix: &str, keep: &Path) -> Result<()> {
    let entries = fs::read_dir(folder).with_context(|| format!("cannot read `{}`", folder.display()))?;
    for entry in entries.flatten() {
        if entry.file_name().to_string_lossy().starts_with(prefix) && entry.path() != keep {
            let path = entry.path();
            let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            removed.with_context(|| format!("cannot remove `{}`", path.display()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn too_long_or_relative_home_is_rejected() {
        assert!(Layout::new(Some(PathBuf::from("/home/me/.cache/mycelium"))).is_ok());
        let long = PathBuf::from("/").join("x".repeat(70));
        let error = Layout::new(Some(long)).unwrap_err().to_string();
        assert!(error.contains("too long by"), "{error}");
        let error = Layout::new(Some(PathBuf::from("here"))).unwrap_err().to_string();
        assert!(error.contains("absolute"), "{error}");
    }

    #[test]
    fn clusters_with_different_names_share_only_the_cache() {
        let named = |name| Layout::named(Some(PathBuf::from("/cache")), name);
        let (usual, other) = (named(DEFAULT_NAME).unwrap(), named("tests").unwrap());
        assert_eq!(usual.cluster(), Path::new("/cache/cluster"));
        assert!(!other.cluster().starts_with(usual.cluster()));
        assert_ne!(other.kind_kubeconfig(), usual.kind_kubeconfig());
        assert_eq!(other.programs(), usual.programs());
        for invalid in ["../x", "-x", "sixteen-letters-"] {
            assert!(named(invalid).unwrap_err().to_string().contains("lowercase letters"), "{invalid}");
        }
    }

    #[test]
    fn unchanged_file_is_not_written_again() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a/b");
        assert!(write_file(&path, b"one", 0o600).unwrap());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!write_file(&path, b"one", 0o600).unwrap());
        assert!(write_file(&path, b"two", 0o600).unwrap());
        assert_eq!(fs::read(&path).unwrap(), b"two");
    }

    #[test]
    fn keep_only_removes_other_entries_with_the_prefix() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["wheel-a.tar", "wheel-b.tar", "base-1"] {
            fs::write(folder.path().join(name), "").unwrap();
        }
        fs::create_dir(folder.path().join("wheel-c")).unwrap();
        keep_only(folder.path(), "wheel-", &folder.path().join("wheel-b.tar")).unwrap();
        let mut left: Vec<_> = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["base-1", "wheel-b.tar"]);
    }
}
