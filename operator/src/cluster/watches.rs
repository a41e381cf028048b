//! The operator's watches. Each kind has its own task and backoff, so a failing watch does not delay the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::{Debug, Write as _};
use std::sync::Arc;
use std::time::Duration;

use backon::ExponentialBuilder;
use futures::StreamExt as _;
use futures::stream::{BoxStream, SelectAll};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::api::Api;
use kube_runtime::WatchStreamExt as _;
use kube_runtime::utils::ResetTimerBackoff;
use kube_runtime::watcher::{self, Event, ExponentialBackoff, watcher};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use crate::error::chain;

/// The API server closes a watch after this time. A watch that stays silent for longer has lost its connection.
pub(crate) const WATCH_TIMEOUT: Duration = Duration::from_mins(1);
/// Initial backoff before a failed watch is retried. It doubles with each failure, and jitter adds up to 100%.
const RETRY_FIRST: Duration = Duration::from_millis(125);
/// Maximum backoff before a failed watch is retried. It is short, because changes made during an outage only arrive
/// with the next attempt.
const RETRY_LAST: Duration = Duration::from_secs(2);
/// How long a watch error is reported if it does not recur. A timer is needed because a resumed watch yields no event
/// until an object changes.
const ERROR_TTL: Duration = Duration::from_secs(15);
/// Maximum number of objects in one page of a list request. The operator holds one page of each kind in memory while it
/// starts.
const PAGE: u32 = 100;

/// The health of each watch, by kind.
#[derive(Debug, Default)]
pub(crate) struct Watches(Mutex<BTreeMap<String, Option<String>>>);

impl Watches {
    /// Returns the failing watches, one per line, or `None` if all are healthy. Before any watch has started, returns
    /// an empty string.
    pub(crate) fn problems(&self) -> Option<String> {
        let kinds = self.0.lock();
        let mut text = String::new();
        for (kind, problem) in kinds.iter().filter_map(|(kind, problem)| Some((kind, problem.as_ref()?))) {
            let _ = writeln!(text, "{kind}: {problem}");
        }
        (kinds.is_empty() || !text.is_empty()).then_some(text)
    }

    /// Removes a health entry that does not belong to a watch, such as the leader election's.
    pub(super) fn clear(&self, name: &str) {
        self.0.lock().remove(name);
    }

    pub(super) fn set(&self, kind: &str, problem: Option<String>) -> bool {
        self.0.lock().insert(kind.to_owned(), problem.clone()) != Some(problem)
    }

    /// Watches a kind, and passes all events to `handle`. A kind whose CRD is missing is treated as an empty list,
    /// because the CRD may be installed later.
    pub(crate) async fn follow<K>(
        self: Arc<Self>,
        places: Vec<Api<K>>,
        config: watcher::Config,
        handle: impl Fn(Event<K>),
    ) where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
    {
        let kind = K::kind(&());
        self.set(&kind, Some("not read yet".into()));
        let config = config.timeout(u32::try_from(WATCH_TIMEOUT.as_secs()).unwrap_or(u32::MAX)).page_size(PAGE);
        let mut events = std::pin::pin!(watch(places, config));
        let (mut read, mut is_listing, mut has_failed) = (false, true, false);
        loop {
            let event = tokio::select! {
                event = events.next() => event,
                () = tokio::time::sleep(ERROR_TTL), if has_failed && !is_listing => {
                    self.set(&kind, None);
                    has_failed = false;
                    continue;
                }
            };
            let Some(event) = event else { return };
            has_failed = event.is_err();
            match event {
                Ok(event) => {
                    is_listing = matches!(event, Event::Init | Event::InitApply(_));
                    if !is_listing {
                        read = true;
                        if self.set(&kind, None) {
                            tracing::debug!(%kind, "watching");
                        }
                    }
                    handle(event.modify(|object| strip(object.meta_mut())));
                }
                Err(error) => {
                    let missing = is_missing(&error);
                    let problem = if missing {
                        format!("the API server does not know {}: install the chart mycelium-crds", K::plural(&()))
                    } else {
                        chain(&error)
                    };
                    if self.set(&kind, Some(problem.clone())) {
                        tracing::warn!(%kind, problem, "cannot watch, will retry");
                    }
                    if missing && !read {
                        read = true;
                        handle(Event::Init);
                        handle(Event::InitDone);
                    }
                }
            }
        }
    }
}

fn is_missing(error: &watcher::Error) -> bool {
    refused_with(error) == Some(404)
}

/// Returns the HTTP status code if the API server rejected the initial list or the watch request.
fn refused_with(error: &watcher::Error) -> Option<u16> {
    match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status)) => Some(status.code),
        _ => None,
    }
}

type Events<K> = BoxStream<'static, watcher::Result<Event<K>>>;

/// Merges the watches of several namespaces into one stream. When one watch has to relist, all of them do.
struct Merged<K> {
    places: Vec<Api<K>>,
    config: watcher::Config,
    watches: SelectAll<BoxStream<'static, (usize, watcher::Result<Event<K>>)>>,
    /// Indexes of the namespaces whose initial list is not complete yet.
    reading: BTreeSet<usize>,
    /// Events from namespaces that are already listed, held back until all lists are complete.
    later: VecDeque<Event<K>>,
}

fn watch<K>(places: Vec<Api<K>>, config: watcher::Config) -> Events<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
{
    if let [place] = &places[..] {
        return watch_one(place.clone(), config);
    }
    let merged = Merged { places, config, watches: SelectAll::new(), reading: BTreeSet::new(), later: VecDeque::new() };
    futures::stream::unfold(merged, |mut merged| async move { Some((merged.next().await?, merged)) }).boxed()
}

fn watch_one<K>(place: Api<K>, config: watcher::Config) -> Events<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let backoff = ExponentialBuilder::new()
        .with_min_delay(RETRY_FIRST)
        .with_max_delay(RETRY_LAST)
        .with_jitter()
        .without_max_times();
    // Every attempt begins with an event, even if it then fails, so the backoff is reset by a timer instead.
    watcher(place, config).backoff(ResetTimerBackoff::new(ExponentialBackoff::from(backoff), WATCH_TIMEOUT)).boxed()
}

impl<K> Merged<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
{
    async fn next(&mut self) -> Option<watcher::Result<Event<K>>> {
        loop {
            if self.watches.is_empty() {
                return Some(Ok(self.start()));
            }
            if self.reading.is_empty()
                && let Some(event) = self.later.pop_front()
            {
                return Some(Ok(event));
            }
            let (place, event) = self.watches.next().await?;
            match event {
                Ok(Event::Init) if self.reading.contains(&place) => {}
                Ok(Event::Init) => return Some(Ok(self.start())),
                Ok(Event::InitDone) => {
                    if self.read(place) {
                        return Some(Ok(Event::InitDone));
                    }
                }
                Ok(event @ (Event::Apply(_) | Event::Delete(_))) if !self.reading.is_empty() => {
                    self.later.push_back(event);
                }
                // A namespace in which the operator lacks permissions must not block the others.
                Err(error) if refused_with(&error) == Some(403) && self.read(place) => {
                    tracing::warn!(error = chain(&error), "cannot watch a namespace, will retry");
                    return Some(Ok(Event::InitDone));
                }
                event => return Some(event),
            }
        }
    }

    fn start(&mut self) -> Event<K> {
        let watches = self.places.iter().enumerate().map(|(number, place)| {
            let events = watch_one(place.clone(), self.config.clone());
            events.map(move |event| (number, event)).boxed()
        });
        self.watches = watches.collect();
        self.reading = (0..self.places.len()).collect();
        self.later.clear();
        Event::Init
    }

    /// Marks the initial list of the namespace at index `place` as complete. Returns whether it was the last incomplete
    /// list.
    fn read(&mut self, place: usize) -> bool {
        self.reading.remove(&place) && self.reading.is_empty()
    }
}

/// Removes `managedFields` and kubectl's last-applied annotation. They are as large as the object itself, and the
/// operator does not read them.
pub(crate) fn strip(meta: &mut ObjectMeta) {
    meta.managed_fields = None;
    meta.annotations.as_mut().map(|all| all.remove("kubectl.kubernetes.io/last-applied-configuration"));
}

#[cfg(test)]
mod tests {
    use crds::v1alpha1::Miner;
    use tokio::sync::mpsc;

    use super::*;
    use crate::fixtures::api_server::ApiServer;

    #[tokio::test(start_paused = true)]
    async fn error_of_a_watch_that_has_resumed_expires() {
        let attempts = Arc::new(Mutex::new(0));
        let counted = attempts.clone();
        // The list is empty, the first watch fails, and the next one stays silent.
        let service = tower::service_fn(move |_: http::Request<kube::client::Body>| {
            *counted.lock() += 1;
            let attempt = *counted.lock();
            async move {
                let list = br#"{"metadata": {"resourceVersion": "1"}, "items": []}"#;
                match attempt {
                    1 => Ok(http::Response::new(kube::client::Body::from(list.to_vec()))),
                    2 => Err(std::io::Error::other("connection reset")),
                    _ => std::future::pending().await,
                }
            }
        });
        let (watches, places) = (Arc::new(Watches::default()), vec![Api::all(kube::Client::new(service, "default"))]);
        let task = tokio::spawn(watches.clone().follow(places, watcher::Config::default(), |_: Event<Miner>| {}));
        tokio::time::sleep(ERROR_TTL / 2).await;
        assert!(watches.problems().unwrap().contains("connection reset"));
        tokio::time::sleep(ERROR_TTL).await;
        assert_eq!((watches.problems(), *attempts.lock()), (None, 3));
        task.abort();
    }

    #[tokio::test]
    async fn a_missing_crd_counts_as_no_objects_and_is_named() {
        let (server, client) = ApiServer::start();
        server.refuse("GET /apis/mycelium.network/v1alpha1/miners", 404, "404 page not found");
        let watches = Arc::new(Watches::default());
        let (events, mut received) = mpsc::unbounded_channel();
        let handle = move |event: Event<Miner>| {
            let _ = events.send(matches!(event, Event::InitDone));
        };
        let task =
            tokio::spawn(Arc::clone(&watches).follow(vec![Api::all(client)], watcher::Config::default(), handle));
        while received.recv().await == Some(false) {}
        let problems = watches.problems().unwrap();
        assert!(problems.contains("Miner: the API server does not know miners: install the chart"), "{problems}");
        task.abort();
    }
}
