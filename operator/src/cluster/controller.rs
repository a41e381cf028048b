//! Runs a kube-runtime `Controller` for one kind. Reconciles run concurrently, but never for the same object.
//!
//! The controllers do not start their own watches. All three need the same kinds, so they share one watch per kind, and
//! receive the names of changed objects through a [`Trigger`].

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::channel::mpsc::{self, UnboundedSender};
use futures::{StreamExt as _, TryFutureExt as _, stream};
use kube::{Resource, ResourceExt as _};
use kube_runtime::controller::{self, Action, Config, Controller};
use kube_runtime::reflector::{ObjectRef, Store};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, chain};

/// Maximum number of reconciles that run at the same time for each resource kind.
const CONCURRENCY: u16 = 16;
/// Delay before the first retry of a failed reconcile. It doubles with each further failure.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
/// Maximum delay between retries of a failed reconcile.
const BACKOFF_MAX: Duration = Duration::from_mins(1);

/// Requests reconciles from one controller.
///
/// The channel can be unbounded, because the controller immediately moves each request into its work queue, which
/// deduplicates them.
pub(crate) struct Trigger<K: Resource>(OnceLock<UnboundedSender<ObjectRef<K>>>);

impl<K: Resource> Default for Trigger<K> {
    fn default() -> Self {
        Self(OnceLock::new())
    }
}

impl<K: Resource> Trigger<K> {
    /// Requests a reconcile of an object. Does nothing before the controller has started, because the controller
    /// reconciles all objects at startup.
    pub(crate) fn send(&self, object: ObjectRef<K>) {
        if let Some(sender) = self.0.get() {
            let _ = sender.unbounded_send(object);
        }
    }
}

/// Reconciles all objects in `store`, and then each object that is sent to `trigger`. Returns once `stop` is cancelled
/// and the running reconciles have finished.
///
/// `reconcile` returns the requeue delay. `on_deleted` receives the name of a triggered object that no longer exists.
pub(crate) async fn run<K, F>(
    store: Store<K>,
    trigger: &Trigger<K>,
    stop: &CancellationToken,
    reconcile: impl Fn(Arc<K>) -> F,
    on_deleted: impl Fn(&str),
) where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    F: Future<Output = Result<Option<Duration>, Error>> + Send + 'static,
{
    let (sender, requests) = mpsc::unbounded();
    assert!(trigger.0.set(sender).is_ok(), "a replica becomes the leader only once");

    let backoff = Backoff::default();
    let action = |delay: Option<Duration>| delay.map_or_else(Action::await_change, Action::requeue);
    let error_policy = |object: Arc<K>, error: &Error, _| {
        let delay = backoff.next(object.namespace(), object.name_any());
        let object = ObjectRef::from_obj(&*object);
        tracing::warn!(%object, error = chain(error), ?delay, "reconcile failed, will retry");
        Action::requeue(delay)
    };
    let results = Controller::for_stream(stream::pending(), store)
        .reconcile_all_on(stream::iter([()]))
        .reconcile_on(requests)
        .with_config(Config::default().concurrency(CONCURRENCY))
        .graceful_shutdown_on(stop.clone().cancelled_owned())
        .run(|object, _| reconcile(object).map_ok(action), error_policy, Arc::new(()));

    let mut results = std::pin::pin!(results);
    while let Some(result) = results.next().await {
        match result {
            Ok((object, _)) => backoff.reset(object.namespace, object.name),
            Err(controller::Error::ObjectNotFound(object)) => {
                on_deleted(&object.name);
                backoff.reset(object.namespace, object.name);
            }
            // `error_policy` has already logged this error.
            Err(controller::Error::ReconcilerFailed(..)) => {}
            Err(error) => tracing::error!(%error, "controller failed"),
        }
    }
}

/// The next retry delay of each object whose last reconcile failed, by namespace and name.
#[derive(Default)]
struct Backoff(Mutex<HashMap<(Option<String>, String), Duration>>);

impl Backoff {
    fn next(&self, namespace: Option<String>, name: String) -> Duration {
        let mut delays = self.0.lock();
        let delay = delays.entry((namespace, name)).or_insert(BACKOFF_MIN);
        std::mem::replace(delay, BACKOFF_MAX.min(*delay * 2))
    }

    fn reset(&self, namespace: Option<String>, name: String) {
        self.0.lock().remove(&(namespace, name));
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::fixtures::{network, watched};

    const SECOND: Duration = Duration::from_secs(1);

    /// Runs a controller for the Network `default`, triggers it at the given seconds, and stops it at `stop_at`.
    /// Returns the seconds at which reconciles began, and the second at which the controller ended.
    async fn reconciles<F>(triggers: &[u32], stop_at: u32, reconcile: fn(usize) -> F) -> (Vec<u64>, u64)
    where
        F: Future<Output = Result<Option<Duration>, Error>> + Send + 'static,
    {
        let (networks, trigger) = (watched(vec![network()]), Trigger::default());
        let (stop, begun, start) = (CancellationToken::new(), Mutex::new(Vec::new()), Instant::now());
        let record = |_| {
            let mut begun = begun.lock();
            begun.push(start.elapsed().as_secs());
            reconcile(begun.len())
        };
        let events = async {
            for second in triggers {
                tokio::time::sleep_until(start + SECOND * *second).await;
                trigger.send(ObjectRef::new("default"));
            }
            tokio::time::sleep_until(start + SECOND * stop_at).await;
            stop.cancel();
        };
        tokio::join!(run(networks.store(), &trigger, &stop, record, |_| {}), events);
        (begun.into_inner(), start.elapsed().as_secs())
    }

    async fn slow(_: usize) -> Result<Option<Duration>, Error> {
        sleep(SECOND * 10).await;
        Ok(None)
    }

    #[tokio::test(start_paused = true)]
    async fn changes_during_a_reconcile_cause_one_more_reconcile() {
        assert_eq!(reconciles(&[1, 2, 3], 60, slow).await.0, [0, 10]);
    }

    #[tokio::test(start_paused = true)]
    async fn shutdown_waits_for_running_reconciles() {
        assert_eq!(reconciles(&[], 1, slow).await, (vec![0], 10));
    }

    #[tokio::test(start_paused = true)]
    async fn a_trigger_replaces_the_requeue_delay() {
        let (begun, _) = reconciles(&[25], 40, |_| async { Ok(Some(SECOND * 10)) }).await;
        assert_eq!(begun, [0, 10, 20, 25, 35]);
    }

    #[tokio::test(start_paused = true)]
    async fn backoff_doubles_up_to_a_limit_and_resets_after_a_success() {
        let (begun, _) = reconciles(&[], 260, |count| async move {
            if count == 10 {
                Ok(Some(SECOND))
            } else {
                Err(Error::OwnedByAnother { object: "a".into(), owner: "b".into() })
            }
        })
        .await;
        assert_eq!(begun, [0, 0, 1, 3, 7, 15, 31, 63, 123, 183, 184, 185, 186, 188, 192, 200, 216, 248]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_deleted_object_is_reported_and_not_reconciled() {
        let (networks, trigger) = (watched(Vec::<crds::v1alpha1::Network>::new()), Trigger::default());
        let (stop, deleted) = (CancellationToken::new(), Mutex::new(Vec::new()));
        let on_deleted = |name: &str| deleted.lock().push(name.to_owned());
        let events = async {
            sleep(SECOND).await;
            trigger.send(ObjectRef::new("gone"));
            sleep(SECOND).await;
            stop.cancel();
        };
        tokio::join!(run(networks.store(), &trigger, &stop, |_| slow(0), on_deleted), events);
        assert_eq!(deleted.into_inner(), ["gone"]);
    }
}
