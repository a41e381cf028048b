//! `GET /v1/watch`: changes of the registry, as server-sent events.
//!
//! The registry numbers and buffers the events, and decides which watcher needs a snapshot. An event is encoded when a
//! watcher reads it, so a stalled watcher costs nothing.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use http::{HeaderValue, header};
use serde::Serialize;
use sidecar_peer::{Entry, Registry, Watch, WatchEvent};
use sidecar_util::http::{EntryBody, WatchBlock, WatchChange, WatchSnapshot};
use tokio_util::sync::CancellationToken;
use warp::reply::{Reply as _, Response};

use super::{Call, Problem};
use crate::net::budget::{Budget, Reserved};
use crate::net::client::Origin;

/// Maximum number of open `/v1/watch` streams. A [`Budget`] limits each client to a share of them.
const WATCHERS_MAX: usize = 128;

/// Idle time after which an SSE comment is sent. It keeps the stream open through proxies, which close it after a
/// minute of silence, and detects clients that have disappeared.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// Limits the number of open `/v1/watch` streams, and ends them at shutdown.
pub(crate) struct Watchers {
    places: Arc<Budget>,
    closed: CancellationToken,
}

impl Default for Watchers {
    fn default() -> Self {
        Self { places: Budget::new(WATCHERS_MAX), closed: CancellationToken::new() }
    }
}

impl Watchers {
    /// Ends all streams at shutdown.
    pub(crate) fn close(&self) {
        self.closed.cancel();
    }

    /// Creates a watcher that continues after the event `seen`. Returns `None` if the client has reached its limit of
    /// open streams.
    fn admit(&self, registry: &Arc<Registry>, origins: Vec<Origin>, seen: Option<u64>) -> Option<Watcher> {
        let place = self.places.reserve(origins, 1)?;
        Some(Watcher { watch: registry.watch(seen), closed: self.closed.clone(), _place: place })
    }
}

/// One client of the stream.
struct Watcher {
    watch: Watch,
    closed: CancellationToken,
    _place: Reserved,
}

impl Watcher {
    /// Waits for the next event to send, and returns it encoded. Returns `None` at shutdown.
    ///
    /// # Cancel safety
    /// Nothing is lost when the future is dropped.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            let event = self.closed.run_until_cancelled(self.watch.next()).await?;
            if let Some(frame) = frame(event) {
                return Some(frame);
            }
        }
    }
}

/// Encodes an event for the stream. Returns `None` if only amounts or addresses changed, because clients get those from
/// the metagraph.
fn frame(event: WatchEvent) -> Option<Bytes> {
    let sequence = event.seq();
    Some(match event {
        WatchEvent::Snapshot(snapshot) => {
            let entries = snapshot.entries.iter().map(body).collect();
            lines("snapshot", sequence, &WatchSnapshot { sequence, block: snapshot.block, entries })
        }
        WatchEvent::Entry { change, .. } => {
            let event = change.event()?;
            let entry = body(change.after.as_ref().or(change.before.as_ref())?);
            lines("registry", sequence, &WatchChange { sequence, event, entry })
        }
        WatchEvent::Metagraph { block, block_hash, .. } => {
            lines("metagraph", sequence, &WatchBlock { sequence, block, block_hash })
        }
    })
}

fn body(entry: &Entry) -> EntryBody {
    EntryBody {
        hotkey: entry.hotkey,
        kind: entry.kind,
        uid: entry.uid,
        state: entry.state,
        reason: entry.reason,
        stake: entry.stake,
        validator_permit: entry.validator_permit,
        block: entry.block,
    }
}

/// Formats one server-sent event. The JSON contains no line breaks, so it fits in a single `data` line.
fn lines<T: Serialize>(event: &str, sequence: u64, data: &T) -> Bytes {
    let data = serde_json::to_string(data).expect("strings and numbers always serialize");
    format!("event: {event}\nid: {sequence}\ndata: {data}\n\n").into()
}

/// Watch changes of the registry and new metagraphs
///
/// The response is a stream of server-sent events. The first event is a `snapshot` of the whole registry (data:
/// `WatchSnapshot`). After it, each changed entry causes a `registry` event (`WatchChange`) and each new block a
/// `metagraph` event (`WatchBlock`). With `last-event-id` the stream continues after that event instead, if the sidecar
/// still has the missed events. A client that falls behind gets a new snapshot and discards its old state.
#[utoipa::path(
    get,
    path = "/v1/watch",
    tag = "subnet",
    params(("last-event-id" = Option<u64>, Header, description = "`id` of the last event that the client received")),
    responses(
        (status = 200, description = "Events, until the client disconnects or the sidecar stops", body = String, content_type = "text/event-stream"),
        (status = 503, description = "`urn:mycelium:too-many-watchers`: try again later"),
    )
)]
pub(crate) fn watch(call: Call) -> Result<Response, Problem> {
    // An invalid id is not from this sidecar. The client then gets a snapshot, like a new one.
    let seen = call.headers.get("last-event-id").and_then(|value| value.to_str().ok()?.parse().ok());
    let Some(watcher) = call.api.watchers.admit(&call.app.subnet.registry, call.principal.origins(), seen) else {
        return Err(Problem::TooManyWatchers);
    };
    // Every event and heartbeat marks the metagraph as used, so it stays current while the stream is open.
    let chain = call.app.subnet.chain.clone();
    let events = events(watcher).inspect(move |_| chain.mark_used());
    let mut response = warp::reply::stream(events).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    Ok(response)
}

fn events(watcher: Watcher) -> impl Stream<Item = Result<Bytes, Infallible>> + Send + Sync {
    stream::unfold(watcher, |mut watcher| async move {
        let frame = match tokio::time::timeout(HEARTBEAT, watcher.next()).await {
            Ok(frame) => frame?,
            Err(_) => Bytes::from_static(b": heartbeat\n\n"),
        };
        Some((Ok(frame), watcher))
    })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use sidecar_metagraph::fake::{head, neuron};
    use sidecar_peer::Rules;
    use sidecar_util::{Metagraph, NetUid, Tao};

    use super::*;

    /// More events than any registry remembers.
    const LONG: u64 = 5_000;

    fn metagraph(block: u64, stakes: &[u64]) -> Metagraph {
        let neurons = stakes.iter().zip(0_u8..);
        Metagraph {
            netuid: NetUid(1),
            block,
            block_hash: head(block).hash,
            tempo: 360,
            last_step: 0,
            blocks_since_last_step: 0,
            other_mechanisms: Vec::new(),
            market: sidecar_util::Market::default(),
            epoch_consensus: sidecar_util::EpochConsensus::Yuma,
            limits: sidecar_util::SubnetLimits::default(),
            neurons: neurons
                .map(|(stake, uid)| neuron(uid.into(), [uid + 1; 32].into(), Tao::from_rao(*stake)))
                .collect(),
        }
    }

    fn pod() -> Vec<Origin> {
        vec![Origin::All, Origin::Container(1)]
    }

    struct Bench {
        registry: Arc<Registry>,
        watchers: Watchers,
    }

    impl Bench {
        fn new() -> Self {
            Self { registry: Arc::new(Registry::new()), watchers: Watchers::default() }
        }

        fn apply(&self, metagraph: &Metagraph) {
            let rules = Rules { minimum_stake: Tao::from_rao(100), ..Rules::default() };
            self.registry.apply(metagraph, &rules);
        }

        fn subscribe(&self, seen: Option<u64>) -> Watcher {
            self.watchers.admit(&self.registry, pod(), seen).unwrap()
        }
    }

    /// Everything that is there to be sent: event, id and data.
    fn drain(watcher: &mut Watcher) -> Vec<(String, u64, serde_json::Value)> {
        let mut events = vec![];
        while let Some(Some(frame)) = watcher.next().now_or_never() {
            let text = String::from_utf8(frame.to_vec()).unwrap();
            let lines: Vec<&str> = text.strip_suffix("\n\n").unwrap().lines().collect();
            let [event, id, data] = lines[..] else { panic!("{text}") };
            events.push((
                event.strip_prefix("event: ").unwrap().to_owned(),
                id.strip_prefix("id: ").unwrap().parse().unwrap(),
                serde_json::from_str(data.strip_prefix("data: ").unwrap()).unwrap(),
            ));
        }
        events
    }

    #[tokio::test]
    async fn a_new_watcher_gets_everything_and_then_every_change() {
        let bench = Bench::new();
        bench.apply(&metagraph(1, &[500, 50]));
        let mut watcher = bench.subscribe(None);
        let events = drain(&mut watcher);
        assert_eq!((events.len(), events[0].0.as_str(), &events[0].2["block"]), (1, "snapshot", &1.into()));
        assert_eq!(events[0].2["entries"].as_array().unwrap().len(), 2);
        bench.apply(&metagraph(2, &[50, 50]));
        let events = drain(&mut watcher);
        let names: Vec<&str> = events.iter().map(|(name, ..)| name.as_str()).collect();
        assert_eq!(names, ["registry", "metagraph"]);
        assert_eq!(
            (&events[0].2["event"], &events[0].2["entry"]["state"]),
            (&"deactivated".into(), &"below_stake".into())
        );
        assert!(events[0].1 < events[1].1, "numbers grow");
        // The same block again is no change, nor are amounts that change no standing.
        bench.apply(&metagraph(2, &[50, 50]));
        bench.apply(&metagraph(3, &[51, 50]));
        assert_eq!(drain(&mut watcher).len(), 1);
    }

    #[tokio::test]
    async fn who_comes_back_gets_what_it_missed_and_who_was_away_too_long_gets_everything() {
        let bench = Bench::new();
        bench.apply(&metagraph(1, &[500]));
        let mut watcher = bench.subscribe(None);
        let seen = drain(&mut watcher).pop().unwrap().1;
        drop(watcher);
        bench.apply(&metagraph(2, &[500]));
        let events = drain(&mut bench.subscribe(Some(seen)));
        assert_eq!((events.len(), &events[0].2["block"]), (1, &2.into()));
        assert!(drain(&mut bench.subscribe(Some(events[0].1))).is_empty(), "nothing was missed");
        for unknown in [0, seen - 100, events[0].1 + 1, u64::MAX] {
            assert_eq!(drain(&mut bench.subscribe(Some(unknown)))[0].0, "snapshot", "{unknown}");
        }
        for block in 0..LONG {
            bench.apply(&metagraph(10 + block, &[500]));
        }
        assert_eq!(drain(&mut bench.subscribe(Some(seen)))[0].0, "snapshot");
    }

    #[tokio::test]
    async fn who_is_too_slow_gets_everything_anew_and_then_goes_on() {
        let bench = Bench::new();
        let mut watcher = bench.subscribe(None);
        drain(&mut watcher);
        for block in 1..=LONG {
            bench.apply(&metagraph(block, &[500]));
        }
        let events = drain(&mut watcher);
        assert_eq!((events.len(), events[0].0.as_str()), (1, "snapshot"));
        bench.apply(&metagraph(LONG + 1, &[500]));
        assert_eq!(drain(&mut watcher).last().unwrap().2["block"], LONG + 1);
    }

    #[tokio::test]
    async fn watchers_are_few_and_end_with_the_process() {
        let bench = Bench::new();
        let mut watchers: Vec<Watcher> = (0..WATCHERS_MAX / 2).map(|_| bench.subscribe(None)).collect();
        assert!(bench.watchers.admit(&bench.registry, pod(), None).is_none());
        watchers.pop();
        let mut watcher = bench.subscribe(None);
        drain(&mut watcher);
        bench.watchers.close();
        assert_eq!(watcher.next().await, None);
    }
}
