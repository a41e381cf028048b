//! Sends notifications about problems, updates and rollbacks, a daily summary, and a heartbeat.
//!
//! A separate task reads the statuses that the reconciles have written, so a slow receiver never delays a reconcile.
//! There is no queue: [`pending`] compares the statuses with a record of what was sent, which a ConfigMap preserves
//! across restarts. The URLs are secrets, and must not appear in any message.

mod daily;
#[cfg(test)]
mod month;
mod pending;
mod receiver;
mod sent;

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use crds::v1alpha1::conditions::CHAIN_SYNCED;
use jiff::civil::Time;
use k8s_openapi::api::core::v1::{ConfigMap, ObjectReference, Secret};
use kube::api::{Api, Patch};
use kube::{Client, Resource as _};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::daily::Daily;
use self::pending::{Message, PendingNotifications};
use self::receiver::Failure;
use self::sent::Sent;
use crate::args::Args;
use crate::clock;
use crate::cluster::events::{self, EventMessage};
use crate::cluster::writes;
use crate::context::Context;
use crate::error::chain;
use crate::model::labels;

/// Interval between checks of the statuses. It keeps notifications below the rate limits of all receivers.
const PENDING_INTERVAL: Duration = Duration::from_secs(15);
/// Interval between heartbeats, and between reads of the Secret.
const HEARTBEAT_INTERVAL: Duration = Duration::from_mins(1);
/// Maximum backoff after a failed notification.
const BACKOFF_MAX: Duration = Duration::from_mins(10);
/// The heartbeat stops after this many consecutive failed notifications, because the heartbeat service is then the only
/// remaining way to alert the user.
const FAILURES_MAX: u32 = 5;

const URL: &str = "url";
const HEARTBEAT_URL: &str = "heartbeatUrl";

/// The URLs from the Secret. This type does not implement `Debug`, so that they cannot be logged.
#[derive(Clone, Default)]
struct Urls {
    messages: Option<String>,
    heartbeat: Option<String>,
}

pub(crate) struct Notifier {
    namespace: String,
    secret: String,
    /// Name of the ConfigMap that records what was sent.
    record: String,
    /// Time of the daily summary in UTC, or `None` if it is disabled.
    daily: Option<Time>,
    urls: Mutex<Urls>,
    /// Number of consecutive failed notifications.
    failures: Mutex<u32>,
}

impl Notifier {
    /// Creates the notifier, or returns `None` if no notification Secret is configured.
    pub(crate) fn new(args: &Args) -> Option<Self> {
        let secret = args.notification_secret.clone().filter(|name| !name.is_empty())?;
        let (namespace, record) = (args.lease_namespace.clone(), format!("{}-notifications", args.lease_name));
        Some(Self {
            namespace,
            secret,
            record,
            daily: args.daily_message.0,
            urls: Mutex::default(),
            failures: Mutex::default(),
        })
    }

    /// Runs until `stop`. A notification that is being sent is completed and recorded first.
    pub(crate) async fn run(&self, ctx: &Context, stop: &CancellationToken) {
        tokio::join!(stop.run_until_cancelled(self.beat(ctx)), self.tell(ctx, stop));
    }

    async fn read_urls(&self, client: &Client) -> kube::Result<Urls> {
        let secret = Api::<Secret>::namespaced(client.clone(), &self.namespace).get_opt(&self.secret).await?;
        let data = secret.and_then(|secret| secret.data).unwrap_or_default();
        // A value read from a file may end with a line break.
        let text =
            |key: &str| Some(String::from_utf8_lossy(&sidecar_util::to_utf8(&data.get(key)?.0)).trim().to_owned());
        let [messages, heartbeat] = [URL, HEARTBEAT_URL].map(|key| text(key).filter(|url| !url.is_empty()));
        Ok(Urls { messages, heartbeat })
    }

    async fn beat(&self, ctx: &Context) {
        loop {
            match self.read_urls(&ctx.client).await {
                Ok(urls) => {
                    let mut known = self.urls.lock();
                    if known.messages != urls.messages {
                        *self.failures.lock() = 0;
                    }
                    *known = urls;
                }
                // Stop the heartbeat, because the operator cannot detect problems without the API server.
                Err(error) => {
                    self.urls.lock().heartbeat = None;
                    tracing::warn!(
                        error = chain(&error),
                        secret = self.secret,
                        "cannot read the Secret for notifications"
                    );
                }
            }
            let url = self.urls.lock().heartbeat.clone();
            let can_tell = *self.failures.lock() < FAILURES_MAX;
            if let Some(url) = url
                && can_tell
                && reads_chain(ctx)
                && let Err(failure) = receiver::beat(&url).await
            {
                self.report(ctx, HEARTBEAT_URL, &failure).await;
            }
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    async fn tell(&self, ctx: &Context, stop: &CancellationToken) {
        let (mut state, mut pause) = (None, PENDING_INTERVAL);
        while stop.run_until_cancelled(sleep(pause)).await.is_some() {
            pause = PENDING_INTERVAL;
            let Some(url) = self.urls.lock().messages.clone() else { continue };
            if state.is_none() {
                state = self.load(&ctx.client).await.map(|sent| (PendingNotifications::new(sent.clone()), sent));
            }
            let Some((pending, stored)) = &mut state else { continue };

            if let Some(message) = self.next_message(ctx, pending) {
                match receiver::send(&url, &message.text).await {
                    Ok(()) => {
                        *self.failures.lock() = 0;
                        pending.confirm(message);
                    }
                    Err(failure) => {
                        pause = self.count_failure().max(failure.retry_after.unwrap_or_default());
                        self.report(ctx, URL, &failure).await;
                    }
                }
            }
            if pending.sent() != stored && self.store(&ctx.client, pending.sent()).await {
                stored.clone_from(pending.sent());
            }
        }
    }

    fn next_message(&self, ctx: &Context, pending: &mut PendingNotifications) -> Option<Message> {
        let (now, mut topics) = (clock::now(), Vec::new());
        ctx.stores.visit_workloads(|key, _, status| topics.push(pending::topics(key, status, now)));
        let message = pending.next(&topics, now, |key| ctx.stores.workload_json(key));
        if message.is_some() || !daily::is_due(self.daily?, pending.sent(), now) {
            return message;
        }
        let mut daily = Daily::default();
        ctx.stores.visit_workloads(|key, _, status| daily.add(key, status, now));
        daily.message(now)
    }

    /// Counts a failed notification, and returns the backoff.
    fn count_failure(&self) -> Duration {
        let mut failures = self.failures.lock();
        *failures = failures.saturating_add(1);
        PENDING_INTERVAL.saturating_mul(2_u32.saturating_pow(*failures)).min(BACKOFF_MAX)
    }

    /// Loads the record of sent notifications. Returns `None` if the API request fails.
    async fn load(&self, client: &Client) -> Option<Sent> {
        let found = Api::<ConfigMap>::namespaced(client.clone(), &self.namespace).get_opt(&self.record).await;
        let found =
            found.inspect_err(|error| tracing::warn!(error = chain(error), "cannot read what was sent")).ok()?;
        Some(sent::read(&found.and_then(|record| record.data).unwrap_or_default(), clock::now()))
    }

    async fn store(&self, client: &Client, sent: &Sent) -> bool {
        let data = json!({ sent::FILE: json!(sent).to_string() });
        let record =
            json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": self.record }, "data": data });
        let api = Api::<ConfigMap>::namespaced(client.clone(), &self.namespace);
        let stored = api.patch(&self.record, &writes::params(labels::FIELD_MANAGER), &Patch::Apply(record)).await;
        stored.inspect_err(|error| tracing::warn!(error = chain(error), "cannot record what was sent")).is_ok()
    }

    async fn report(&self, ctx: &Context, key: &str, failure: &Failure) {
        tracing::warn!(key, cause = failure.cause, "cannot send a notification");
        ctx.metrics.notification_failures.inc();
        let secret = ObjectReference {
            name: Some(self.secret.clone()),
            namespace: Some(self.namespace.clone()),
            ..Secret::default().object_ref(&())
        };
        let event = EventMessage::warning("NotificationFailed", format!("`{key}`: {}", failure.cause));
        events::publish(&ctx.recorder, &secret, &[event]).await;
    }
}

/// Returns whether the operator can read the chain of at least one Network, or has no Networks. If only some Networks
/// fail, their workloads report that.
fn reads_chain(ctx: &Context) -> bool {
    let networks = ctx.stores.all_networks();
    let mut conditions = networks.iter().flat_map(|network| &network.status).flat_map(|status| &status.conditions);
    networks.is_empty() || conditions.any(|condition| condition.type_ == CHAIN_SYNCED && condition.status == "True")
}

/// Implements `--test-notifications`.
pub(crate) async fn test(args: &Args) -> ExitCode {
    match send_test(args).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            writeln!(io::stderr(), "{error:#}").ok();
            ExitCode::FAILURE
        }
    }
}

async fn send_test(args: &Args) -> anyhow::Result<()> {
    let notifier =
        Notifier::new(args).context("notifications are disabled: set operator.notificationSecret in the chart")?;
    let Notifier { namespace, secret, .. } = &notifier;
    let urls = notifier.read_urls(&Client::try_default().await?).await?;
    ensure!(
        urls.messages.is_some() || urls.heartbeat.is_some(),
        "the Secret {namespace}/{secret} is missing, or has neither `{URL}` nor `{HEARTBEAT_URL}`: \
         run `kubectl create secret generic {secret} -n {namespace} --from-file={URL}=FILE`"
    );
    if let Some(url) = &urls.messages {
        let text = "Mycelium notifications are working. Problems, \
            updates and rollbacks of your validators and miners will appear here.";
        receiver::send(url, text).await.with_context(|| format!("`{URL}` of the Secret {namespace}/{secret}"))?;
        writeln!(io::stdout(), "sent a test notification")?;
    }
    if let Some(url) = &urls.heartbeat {
        receiver::beat(url).await.with_context(|| format!("`{HEARTBEAT_URL}` of the Secret {namespace}/{secret}"))?;
        writeln!(io::stdout(), "sent a heartbeat")?;
    }
    Ok(())
}
