//! Pauses a wait until a workload or its pod changes, so that the wait does not start kubectl again and again.
//!
//! The watches only say when to read the objects. Two watches are not ordered, so a decision from their events could
//! combine a new status with an old pod.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::wait::PAUSE_MIN;

/// How long a wait trusts silent watches, because a broken connection looks the same.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// How long a state must last before a command relies on it.
const CONFIRMATION: Duration = Duration::from_secs(4);

/// Tracks how long a state has lasted. [`Changes`] makes sure that a check follows when that time is enough.
#[derive(Default)]
pub(crate) struct Lasting(Option<Instant>);

impl Lasting {
    /// Records whether the state holds now, and returns whether it has held for long enough.
    pub(crate) fn confirms(&mut self, holds: bool) -> bool {
        if !holds {
            self.0 = None;
            return false;
        }
        self.0.get_or_insert_with(Instant::now).elapsed() >= CONFIRMATION
    }
}

/// Watches objects with `kubectl get --watch`. Dropping the value ends those processes.
pub(crate) struct Changes {
    watches: Vec<Child>,
    changed: Receiver<()>,
    /// Whether the last pause has ended with a change.
    has_changed: bool,
}

impl Changes {
    /// Starts to watch objects, each given as its resource type and name. They need not exist.
    pub(crate) fn watch(kubectl: &Kubectl, objects: &[(&str, &str)]) -> Self {
        let (sender, changed) = sync_channel(1);
        let watches = objects.iter().filter_map(|(resource, name)| start(kubectl, resource, name, sender.clone()));
        // The first check counts as a change.
        Self { watches: watches.collect(), changed, has_changed: true }
    }

    /// Pauses until the objects should be read again, but for no longer than `left`. Without working watches, such as
    /// for a user who lacks the permission, the pause is `fallback`.
    ///
    /// Checks are at least [`PAUSE_MIN`] apart. The last change is checked again after [`CONFIRMATION`].
    pub(crate) fn pause(&mut self, fallback: Duration, left: Duration) {
        thread::sleep(PAUSE_MIN.min(left));
        let is_working = self.watches.iter_mut().all(|watch| matches!(watch.try_wait(), Ok(None)));
        if self.watches.is_empty() || !is_working {
            thread::sleep(fallback.min(left).saturating_sub(PAUSE_MIN));
            return;
        }
        let silence = if self.has_changed { CONFIRMATION } else { SILENCE_MAX };
        self.has_changed = self.changed.recv_timeout(silence.min(left).saturating_sub(PAUSE_MIN)).is_ok();
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        for watch in &mut self.watches {
            // An error means that the process has ended already.
            let _ = watch.kill();
            let _ = watch.wait();
        }
    }
}

/// Starts a watch that reports each change to `sender`, and also its own end.
fn start(kubectl: &Kubectl, resource: &str, name: &str, sender: SyncSender<()>) -> Option<Child> {
    let selector = format!("--field-selector=metadata.name={name}");
    let mut command = kubectl.command(&["get", resource, &selector, "--watch", "--output=name"]);
    let mut watch = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()?;
    let lines = BufReader::new(watch.stdout.take()?).lines();
    thread::spawn(move || {
        // If the channel is full, a change is pending already.
        for _ in lines.map_while(Result::ok) {
            let _ = sender.try_send(());
        }
        let _ = sender.try_send(());
    });
    Some(watch)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Returns changes whose only watch is a shell script, and the sender of that watch.
    fn with_watch(script: &str) -> (Changes, SyncSender<()>) {
        let (sender, changed) = sync_channel(1);
        let watch = Command::new("sh").args(["-c", script]).spawn().unwrap();
        (Changes { watches: vec![watch], changed, has_changed: false }, sender)
    }

    fn pause_of(changes: &mut Changes) -> Duration {
        let start = Instant::now();
        changes.pause(Duration::ZERO, Duration::MAX);
        start.elapsed()
    }

    #[test]
    fn change_is_checked_again_when_it_has_lasted() {
        let (mut changes, sender) = with_watch("exec sleep 60");
        let mut lasting = Lasting::default();
        sender.send(()).unwrap();
        assert!(pause_of(&mut changes) < SILENCE_MAX);
        assert!(!lasting.confirms(true));
        assert!(pause_of(&mut changes) < SILENCE_MAX);
        assert_eq!([true, false, true].map(|holds| lasting.confirms(holds)), [true, false, false]);
    }

    #[test]
    fn wait_polls_if_a_watch_has_ended() {
        let (mut changes, _sender) = with_watch("exit 1");
        changes.watches[0].wait().unwrap();
        assert!(pause_of(&mut changes) < SILENCE_MAX);
    }
}
