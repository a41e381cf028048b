//! Checks and raises the kernel's per-user limit on inotify instances.
//!
//! With cgroup v2, containerd uses one of root's instances for every container, and Kubernetes itself uses dozens. The
//! usual limit of 128 is therefore reached at 15 to 30 validators. `kubectl logs --follow` then fails, as does every
//! other program that watches files as root.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

use super::write_file;
use crate::install::check::Check;
use crate::{host, output};

const SETTING: &str = "fs.inotify.max_user_instances";
/// The file that shows the running kernel's limit on inotify instances.
const KERNEL_FILE: &str = "/proc/sys/fs/inotify/max_user_instances";
/// The sysctl file that applies the raised limit again after a reboot.
const FILE: &str = "/etc/sysctl.d/90-mycelium.conf";
/// The limit on inotify instances that `install` sets if the current limit is too low. Unused instances cost nothing.
const WANTED: u32 = 8192;
/// `install` only raises the limit on inotify instances if it is below this value, which is enough for more pods than a
/// kubelet runs by default.
const ENOUGH: u32 = 1024;

/// A limit on inotify instances that is too low for a server with many validators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LowInotifyLimit(u32);

impl LowInotifyLimit {
    /// Reads this host's limit. Returns `None` if it is high enough, or if the kernel does not report it.
    pub(crate) fn read() -> Option<Self> {
        Self::parse(&fs::read_to_string(KERNEL_FILE).ok()?)
    }

    fn parse(text: &str) -> Option<Self> {
        let limit = text.trim().parse().ok()?;
        if limit < ENOUGH { Some(Self(limit)) } else { None }
    }

    /// Describes the step in the plan for a new k3s.
    pub(super) fn describe(self) -> String {
        format!("Raise {SETTING} from {} to {WANTED}, and save it in {FILE}", self.0)
    }

    /// Returns the warning for a k3s that is already installed.
    pub(crate) fn check(self) -> Check {
        Check::warning("inotify", self.advice())
    }

    fn advice(self) -> String {
        format!(
            "{SETTING} is {}, which a server with many validators exceeds: \
             echo {SETTING}={WANTED} | sudo tee {FILE} && sudo sysctl -p {FILE}",
            self.0
        )
    }

    /// Raises the limit. A failure is only a warning, because a few validators work with any limit, and a container
    /// such as LXC cannot change it.
    pub(super) fn raise(self) {
        if let Err(error) = save_and_apply() {
            output::note(&format!("warning: cannot raise the inotify limit: {error:#}\n{}", self.advice()));
        }
    }
}

fn save_and_apply() -> Result<()> {
    let text =
        format!("# Written by `kubectl mycelium install`. Each container needs an instance.\n{SETTING} = {WANTED}\n");
    write_file(&text, Path::new(FILE))?;
    host::run(host::as_root("sysctl").args(["-p", FILE]))?;
    // Check the result, because sysctl reports success even if it is not allowed to write the setting.
    ensure!(LowInotifyLimit::read().is_none(), "the kernel has not accepted the new value");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_low_limit_is_changed() {
        assert_eq!(LowInotifyLimit::parse("128\n"), Some(LowInotifyLimit(128)));
        for text in ["1024\n", "1048576\n", ""] {
            assert_eq!(LowInotifyLimit::parse(text), None, "{text}");
        }
    }
}
