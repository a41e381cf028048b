//! The few requests with which commands stop, hold and start a workload.
//!
//! Commands run concurrently and can be killed at any moment. The code that orders these requests is therefore written
//! against [`Control`], so that a simulation can interleave it.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use crds::v1alpha1::GROUP;
use crds::v1alpha1::annotations::FIRST_START;
use crds::v1alpha1::hold::{self, EXPIRY, FILES_OF, HoldReason, HoldStatus, Holds};
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::json;

use super::kubectl::is_conflict;
use super::suspension::{self, Suspension};
use super::target::Target;
use super::wait::{Progress, Timeout};
use crate::host;

/// How often a backup or a shell renews its hold. Several renewals in a row can fail before the hold expires.
const RENEWAL: Duration = Duration::from_secs(EXPIRY.as_secs() / 6);

/// What a command needs to know about a workload and its pod.
#[derive(Debug, Clone, Default)]
pub(crate) struct Seen {
    /// The workload's `resourceVersion`.
    pub(crate) version: Option<String>,
    pub(crate) suspension: Option<Suspension>,
    /// The holds that the operator has acknowledged.
    pub(crate) holds: Vec<HoldStatus>,
    /// Whether the operator has seen the current spec.
    pub(crate) is_current: bool,
    /// Whether there is a pod in which the subnet's code can run.
    pub(crate) may_run: bool,
    /// Whether `adopt` has created the workload, and has not finished.
    pub(crate) is_migrating: bool,
}

/// A workload's holds as they are stored.
#[derive(Debug, Clone, Default)]
pub(crate) struct Record {
    pub(crate) holds: Holds,
    /// The `resourceVersion`, or `None` if the record does not exist yet.
    pub(crate) version: Option<String>,
}

/// Selects temporary pods of a workload.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Pods<'a> {
    All,
    Only(&'a str),
    Except(&'a str),
}

/// Access to one workload, which need not exist.
pub(crate) trait Control {
    /// Returns `KIND/NAME`.
    fn name(&self) -> String;
    /// Returns the owner of the holds that this process takes.
    fn owner(&self) -> String;
    /// Reads the workload and then its pod. Returns `None` if the workload does not exist.
    fn observe(&self) -> Result<Option<Seen>>;
    fn read_holds(&self) -> Result<Record>;
    /// Stores the holds. Returns false, and changes nothing, if the record has changed since it was read.
    fn write_holds(&self, record: &Record) -> Result<bool>;
    /// Suspends or resumes the workload. Returns false, and changes nothing, if it has changed since it was seen.
    fn write_suspension(&self, seen: &Seen, wanted: Option<Suspension>) -> Result<bool>;
    /// Deletes temporary pods, and waits until they are gone.
    fn remove_pods(&self, pods: Pods<'_>) -> Result<()>;
    /// Repeats `check` until it is done or fails.
    fn wait(&self, timeout: &Timeout, check: impl FnMut() -> Result<Progress<()>>) -> Result<()>;
    /// Runs `work`, and calls `renew` regularly in the meantime.
    fn renewing<T>(&self, renew: impl Fn(&Self) + Send, work: impl FnOnce() -> T) -> T;
}

impl Seen {
    pub(crate) fn of(target: &Target) -> Self {
        let workload = &target.workload;
        Self {
            version: workload.metadata.resource_version.clone(),
            suspension: Suspension::of(workload),
            holds: workload.status.holds.clone(),
            is_current: workload.status.observed_generation == workload.metadata.generation,
            may_run: target.may_run(),
            is_migrating: workload.annotation(FIRST_START).is_some(),
        }
    }

    pub(crate) fn hold(&self, reason: HoldReason) -> Option<&HoldStatus> {
        self.holds.iter().find(|hold| hold.reason == reason)
    }

    /// Returns whether the workload is waiting for its data. The record is newer than the status, but only the status
    /// shows a wait that the manifest has requested.
    pub(crate) fn is_waiting(&self, holds: &Holds) -> bool {
        let is_requested = self.hold(HoldReason::WaitingForData).is_some() && !holds.has_arrived;
        is_requested || holds.get(HoldReason::WaitingForData).is_some()
    }

    /// Returns whether the workload is waiting for `adopt`. The hold also shows this while the workload is deleted.
    pub(crate) fn awaits_migration(&self, holds: &Holds) -> bool {
        let is_marked = holds.get(HoldReason::WaitingForData).is_some_and(|hold| hold.is_migration);
        is_marked || (self.is_migrating && self.is_waiting(holds))
    }
}

/// Returns `configmap/NAME` for the record of a workload's holds.
pub(crate) fn record_name(target: &Target) -> String {
    format!("configmap/{}", hold::config_map(&target.object_name()))
}

impl Control for Target {
    fn name(&self) -> String {
        self.workload.reference()
    }

    fn owner(&self) -> String {
        host::user_at_host()
    }

    fn observe(&self) -> Result<Option<Seen>> {
        Ok(self.reload()?.as_ref().map(Seen::of))
    }

    fn read_holds(&self) -> Result<Record> {
        let name = record_name(self);
        let Some(found) = self.kubectl.find::<ConfigMap>(&name)? else { return Ok(Record::default()) };
        let holds = Holds::read(&found.data.unwrap_or_default()).with_context(|| format!("cannot read {name}"))?;
        Ok(Record { holds, version: found.metadata.resource_version })
    }

    fn write_holds(&self, record: &Record) -> Result<bool> {
        let data = record.holds.to_data();
        if let Some(version) = &record.version {
            let patch = json!({ "metadata": { "resourceVersion": version }, "data": data });
            return is_conflict(self.patch(&record_name(self), &patch)).map(|conflict| !conflict);
        }
        // The operator finds the record by these labels, and then adds its owners.
        let labels = BTreeMap::from([
            ("app.kubernetes.io/name".to_owned(), "mycelium".to_owned()),
            ("app.kubernetes.io/managed-by".to_owned(), "mycelium".to_owned()),
            (format!("{GROUP}/kind"), self.workload.kind.to_lowercase()),
            (format!("{GROUP}/node"), self.workload.name().to_owned()),
        ]);
        let metadata = json!({ "name": hold::config_map(&self.object_name()), "labels": labels });
        let manifest = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data });
        is_conflict(self.create(&manifest)).map(|conflict| !conflict)
    }

    fn write_suspension(&self, seen: &Seen, wanted: Option<Suspension>) -> Result<bool> {
        is_conflict(self.patch_workload(&suspension::patch(seen, wanted))).map(|conflict| !conflict)
    }

    fn remove_pods(&self, pods: Pods<'_>) -> Result<()> {
        let mut selectors = vec![format!("--selector={FILES_OF}={}", self.object_name())];
        match pods {
            Pods::All => {}
            Pods::Only(name) => selectors.push(format!("--field-selector=metadata.name={name}")),
            Pods::Except(name) => selectors.push(format!("--field-selector=metadata.name!={name}")),
        }
        let mut delete = vec!["delete", "pods", "--ignore-not-found", "--timeout=5m"];
        delete.extend(selectors.iter().map(String::as_str));
        self.kubectl.run(&delete).map(drop).context("cannot delete a temporary pod that mounts its volumes")
    }

    fn wait(&self, timeout: &Timeout, mut check: impl FnMut() -> Result<Progress<()>>) -> Result<()> {
        timeout.until(|| Ok(check()?.of(&self.name())))
    }

    fn renewing<T>(&self, renew: impl Fn(&Self) + Send, work: impl FnOnce() -> T) -> T {
        let (working, ended) = mpsc::channel::<()>();
        thread::scope(|scope| {
            scope.spawn(move || {
                while ended.recv_timeout(RENEWAL) == Err(RecvTimeoutError::Timeout) {
                    // A request that hangs must not use up the whole hold.
                    renew(&Self { kubectl: self.kubectl.until(Instant::now() + 2 * RENEWAL), ..self.clone() });
                }
            });
            let _working = working;
            work()
        })
    }
}
