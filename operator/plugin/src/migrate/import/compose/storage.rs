//! Reads a Compose service's mounts.

use std::env;
use std::path::{Component, Path, PathBuf};

use anyhow::Result;

use super::Reader;
use crate::migrate::import::service::{self, Mount, Source};
use crate::migrate::import::tree::Node;
use crate::migrate::import::variables::Scope;

impl Reader<'_, '_> {
    /// Reads a Compose key that configures storage, such as `volumes`. Returns `false` for any other key.
    pub(super) fn storage(&mut self, key: &str, node: &Node) -> Result<bool> {
        match key {
            "volumes" => node.items().iter().try_for_each(|volume| self.volume(volume))?,
            "tmpfs" => {
                for text in self.strings(node)? {
                    let (target, options) = text.split_once(':').unwrap_or((&text, ""));
                    let size = options.split(',').find_map(|option| service::bytes(option.strip_prefix("size=")?));
                    self.mount(node, Source::Memory(size), target, false)?;
                }
            }
            "shm_size" => {
                let size = self.bytes(node)?;
                self.mount(node, Source::Memory(Some(size)), "/dev/shm", false)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn volume(&mut self, node: &Node) -> Result<()> {
        if !node.is_map() {
            let text = self.expand(node, Scope::HostPath)?.reveal();
            let (source, rest) = text.split_once(':').unwrap_or(("", &text));
            let (target, options) = rest.split_once(':').unwrap_or((rest, ""));
            let source = self.source(node, source, target, source.starts_with(['.', '/', '~']));
            return self.mount(node, source, target, options.split(',').any(|option| option == "ro"));
        }
        self.only(
            node,
            "volumes",
            &["type", "source", "target", "read_only", "tmpfs", "consistency", "bind", "volume"],
        );
        if let Some(options) = node.get("volume") {
            self.only(options, "volumes.volume", &["nocopy", "labels"]);
        }
        let mut field = |key| {
            node.get(key).map_or(Ok(String::new()), |node| self.expand(node, Scope::HostPath).map(|text| text.reveal()))
        };
        let (kind, source, target) = (field("type")?, field("source")?, field("target")?);
        if !matches!(&*kind, "" | "bind" | "volume" | "tmpfs") {
            self.unsupported(node, &target, "import only converts mounts of the types `bind`, `volume` and `tmpfs`");
            return Ok(());
        }
        let source = if kind == "tmpfs" {
            Source::Memory(
                node.get("tmpfs").and_then(|tmpfs| tmpfs.get("size")).map(|size| self.bytes(size)).transpose()?,
            )
        } else {
            self.source(node, &source, &target, kind == "bind")
        };
        let is_read_only = node.get("read_only").map_or(Ok(false), |flag| self.flag(flag))?;
        self.mount(node, source, &target, is_read_only)
    }

    fn source(&self, node: &Node, source: &str, target: &str, is_bind: bool) -> Source {
        match source {
            _ if is_bind => Source::Bind(node.place.resolve(source).components().collect()),
            "" => Source::Volume(format!("{}{target}", self.service.name)),
            name => Source::Volume(name.into()),
        }
    }

    pub(super) fn mount(&mut self, node: &Node, source: Source, target: &str, is_read_only: bool) -> Result<()> {
        // Users write `~/.bittensor:~/.bittensor`, where the second `~` means the container's home directory.
        let written = node.get("target").unwrap_or(node).scalar().unwrap_or_default();
        if target.starts_with("~/")
            && !written.contains('~')
            && env::home_dir().is_some_and(|home| home != Path::new("/root"))
        {
            let message =
                "`$HOME` in the target becomes /root: if the service expects your own path, pass `--env HOME`";
            self.service.report.warn(&node.place, message);
        }
        let target = target.strip_prefix("~/").map_or(PathBuf::from(target), |rest| Path::new("/root").join(rest));
        let target: PathBuf = target.components().collect();
        if !target.has_root()
            || target.parent().is_none()
            || target.components().any(|part| part == Component::ParentDir)
        {
            return Err(node.place.error("the mount has no valid target: write it like `data:/app/data`"));
        }
        let target = target.to_string_lossy().into_owned();
        self.service.mounts.retain(|other| other.target != target);
        self.service.mounts.push(Mount::new(&node.place, source, &target, is_read_only));
        Ok(())
    }
}
