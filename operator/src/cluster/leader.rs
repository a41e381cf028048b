//! Leader election: only the replica that holds the Lease runs the controllers.
//!
//! All replicas watch the Lease, so a successor takes over as soon as the holder releases it, without waiting for it to
//! expire.
//!
//! Replicas never compare clocks. The holder measures the Lease duration from just before it sent the last renewal. The
//! others measure it from when they saw that renewal, so the Lease always expires for the holder first. The timestamps
//! in the Lease are informational only.
//!
//! kube-lease-manager 0.13 is not suitable. It keeps reporting leadership while it cannot renew. It also clears an
//! expired Lease without a precondition, and so can take the Lease from a replica that has just acquired it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::StreamExt as _;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::{Api, PostParams};
use kube::{Client, ResourceExt as _};
use kube_runtime::WatchStreamExt as _;
use kube_runtime::watcher::{self, Event, watcher};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::args::Args;
use crate::clock;
use crate::cluster::watches::Watches;
use crate::error::chain;
use crate::model::labels;

/// Name under which `/readyz` lists errors of the leader election.
const HEALTH: &str = "Lease";

/// Lease duration: a replica that stops renewing is replaced after this time. It is long because validators can keep
/// every CPU core busy, and do not need the operator in order to sign.
const DURATION: Duration = Duration::from_mins(1);
/// Safety margin: a leader that cannot renew its Lease stops acting this long before the Lease expires.
const MARGIN: Duration = Duration::from_secs(5);
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A handle to the leader election task, which shows whether this operator replica holds the Lease.
pub(crate) struct Leadership {
    held: watch::Receiver<bool>,
    release: CancellationToken,
    task: JoinHandle<()>,
}

impl Leadership {
    /// Starts the task that acquires and renews the Lease.
    pub(crate) fn seek(client: Client, watching: Client, args: &Args, health: Arc<Watches>) -> Self {
        let namespace = &args.lease_namespace;
        let election = Election {
            leases: Api::namespaced(client, namespace),
            watched: Api::namespaced(watching, namespace),
            name: args.lease_name.clone(),
            identity: args.identity.clone(),
            health,
        };
        let (sender, held) = watch::channel(false);
        let release = CancellationToken::new();
        let task = tokio::spawn(election.run(sender, release.clone()));
        Self { held, release, task }
    }

    /// Waits until this operator replica holds the Lease.
    pub(crate) async fn gained(&mut self) -> anyhow::Result<()> {
        self.held.wait_for(|held| *held).await.context("the task that renews the Lease ended")?;
        Ok(())
    }

    /// Waits until this replica has lost the Lease. From then on, another replica may act.
    pub(crate) async fn lost(&mut self) {
        // An error means that the renewal task has ended, so the Lease is lost too.
        let _ = self.held.wait_for(|held| !*held).await;
    }

    /// Releases the Lease, so that another replica need not wait until it expires.
    pub(crate) async fn release(self) {
        self.release.cancel();
        if let Err(error) = self.task.await {
            tracing::warn!(%error, "the task that renews the Lease failed");
        }
    }
}

struct Election {
    leases: Api<Lease>,
    watched: Api<Lease>,
    name: String,
    identity: String,
    /// Receives election errors for `/readyz`. A replica that cannot acquire the Lease never acts, so it must not
    /// report that it is ready.
    health: Arc<Watches>,
}

impl Election {
    async fn run(self, held: watch::Sender<bool>, release: CancellationToken) {
        let Some((lease, until)) = release.run_until_cancelled(self.acquire()).await else { return };
        held.send_replace(true);
        let lease = self.keep(lease, until, &release).await;
        held.send_replace(false);
        if let Some(lease) = lease
            && let Err(error) = self.write(Some(&lease), None).await
        {
            tracing::warn!(error = chain(&error), "Lease not released");
        }
    }

    /// Waits until the Lease is free, and acquires it. Returns the Lease and the deadline for renewing it.
    async fn acquire(&self) -> (Lease, Instant) {
        let config = watcher::Config::default().fields(&format!("metadata.name={}", self.name));
        let mut events = std::pin::pin!(watcher(self.watched.clone(), config).default_backoff());
        let (mut lease, mut read, mut try_at): (Option<Lease>, _, _) = (None, false, Instant::now());
        loop {
            tokio::select! {
                Some(event) = events.next() => match event {
                    Ok(Event::Init | Event::Delete(_)) => lease = None,
                    Ok(Event::InitApply(seen) | Event::Apply(seen)) => {
                        self.health.clear(HEALTH);
                        try_at = Instant::now() + self.time_left(&seen);
                        lease = Some(seen);
                    }
                    Ok(Event::InitDone) => read = true,
                    Err(error) => tracing::warn!(error = chain(&error), "cannot watch the Lease, will retry"),
                },
                () = sleep_until(try_at), if read => {
                    let sent = Instant::now();
                    match self.write(lease.as_ref(), Some(&self.identity)).await {
                        Ok(lease) => {
                            self.health.clear(HEALTH);
                            return (lease, sent + DURATION - MARGIN);
                        }
                        Err(kube::Error::Api(status)) if status.code == 409 => {}
                        Err(error) => {
                            tracing::warn!(error = chain(&error), "cannot take the Lease, will retry");
                            self.health.set(HEALTH, Some(format!("cannot take `{}`: {}", self.name, chain(&error))));
                        }
                    }
                    try_at = Instant::now() + RETRY_INTERVAL;
                }
            }
        }
    }

    /// Returns how long this replica must wait after seeing a renewal of the Lease. There is no wait if the Lease is
    /// free or held under this replica's own identity, which means an earlier process in the same pod.
    fn time_left(&self, lease: &Lease) -> Duration {
        let spec = lease.spec.as_ref();
        let holder = spec.and_then(|spec| spec.holder_identity.as_ref()).filter(|holder| !holder.is_empty());
        if holder.is_none_or(|holder| *holder == self.identity) {
            return Duration::ZERO;
        }
        let seconds = spec.and_then(|spec| u64::try_from(spec.lease_duration_seconds?).ok());
        seconds.map_or(DURATION, Duration::from_secs)
    }

    /// Renews the Lease until `release` is cancelled, and returns its latest version. Returns `None` if the Lease is
    /// lost. `until` is the deadline for the first renewal.
    async fn keep(&self, mut lease: Lease, mut until: Instant, release: &CancellationToken) -> Option<Lease> {
        let mut pause = RENEW_INTERVAL;
        loop {
            tokio::select! {
                () = release.cancelled() => return Some(lease),
                () = sleep(pause) => {}
            }
            let sent = Instant::now();
            match timeout_at(until, self.write(Some(&lease), Some(&self.identity))).await {
                Ok(Ok(renewed)) => (lease, until, pause) = (renewed, sent + DURATION - MARGIN, RENEW_INTERVAL),
                Ok(Err(error)) => {
                    tracing::warn!(error = chain(&error), "cannot renew the Lease, will retry");
                    pause = RETRY_INTERVAL;
                    // The write may have conflicted with an unrelated change, such as a label, so read the Lease again.
                    if let Ok(Ok(found)) = timeout_at(until, self.leases.get(&self.name)).await {
                        if !self.time_left(&found).is_zero() {
                            return None;
                        }
                        lease = found;
                    }
                }
                Err(_) => return None,
            }
        }
    }

    /// Sets the holder of the Lease, or creates the Lease if `before` is `None`. Fails with a conflict if the Lease has
    /// changed since `before` was read.
    async fn write(&self, before: Option<&Lease>, holder: Option<&str>) -> Result<Lease, kube::Error> {
        let now = MicroTime(clock::now());
        let mut spec = before.and_then(|before| before.spec.clone()).unwrap_or_default();
        if holder.is_some() && spec.holder_identity.as_deref() != holder {
            spec.lease_transitions = Some(spec.lease_transitions.unwrap_or_default().saturating_add(1));
            spec.acquire_time = Some(now.clone());
        }
        let mut metadata = before.map_or_else(
            || ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() },
            |before| before.metadata.clone(),
        );
        // The plugin finds the Lease by these labels.
        let labels = [("app.kubernetes.io/name", "mycelium"), (labels::COMPONENT, "operator")];
        metadata.labels.get_or_insert_default().extend(labels.map(|(name, value)| (name.into(), value.into())));
        let spec = LeaseSpec {
            holder_identity: Some(holder.unwrap_or_default().to_owned()),
            lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
            renew_time: Some(now),
            ..spec
        };
        let lease = Lease { metadata, spec: Some(spec) };
        match before {
            Some(before) => self.leases.replace(&before.name_any(), &PostParams::default(), &lease).await,
            None => self.leases.create(&PostParams::default(), &lease).await,
        }
    }
}
