//! All routes as warp filters, with the role that each of them requires.
//!
//! The API serves only what its `OpenAPI` description contains. A test compares both.

use std::cell::RefCell;
use std::future::ready;
use std::sync::{Arc, LazyLock};

use http::Method;
use serde::Serialize;
use sidecar_signer::WALLET_BODY_BYTES_MAX;
use sidecar_util::http::SubmissionBody;
use sidecar_util::{Coldkey, Hotkey};
use warp::filters::BoxedFilter;
use warp::reply::Response;
use warp::{Filter, Rejection, path};

use super::parameters::{Segment, query};
use super::principal::Role::{self, Anonymous, Owner};
use super::{
    Call, Exchange, Problem, admin, chain, checkpoint, commitments, consensus, nodes, read, requests, serving, sign,
    store, submissions, wallet, watch,
};

/// Maximum size of most bodies. The weights of a large subnet have some 60 kB.
const BODY_BYTES_MAX: usize = 256 * 1024;

/// Maximum size of HTTP requests to sign or to verify. For larger bodies, clients send the hash.
const HTTP_BODY_BYTES_MAX: usize = 12 * 1024 * 1024;

/// Maximum size of a checkpoint's list of parts, and of a part in base64. Both must fit into one value of the store.
const CHECKPOINT_BODY_BYTES_MAX: usize = 1024 * 1024;

type HotkeySegment = Segment<Hotkey>;
type ColdkeySegment = Segment<Coldkey>;
type NodeSegment = Segment<nodes::NodeId>;
type PartSegment = Segment<checkpoint::PartId>;
type KeySegment = Segment<sign::IdempotencyKey>;

/// One route of the API: a method and a path, with the requirements for its requests.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub(crate) method: Method,
    /// Path as in the description and in the metrics, such as `/v1/nodes/{id}`.
    pub(crate) path: &'static str,
    /// Minimum role of the sender.
    pub(crate) role: Role,
    /// Maximum size of the body. 0 means that the body is not read.
    pub(crate) body_bytes_max: usize,
}

/// All routes, and the filter that serves them.
pub(crate) struct Router {
    pub(crate) routes: Vec<Route>,
    pub(crate) filter: BoxedFilter<(Response,)>,
}

pub(crate) static ROUTER: LazyLock<Router> = LazyLock::new(router);

fn router() -> Router {
    let routes = RefCell::new(Vec::new());
    let add = |route: Route| {
        routes.borrow_mut().push(route.clone());
        route.filter()
    };
    let get = |path, role| add(Route { method: Method::GET, path, role, body_bytes_max: 0 });
    let post = |path, body_bytes_max| add(Route { method: Method::POST, path, role: Owner, body_bytes_max });

    #[rustfmt::skip]
    let filters = [
        // A request is compared with each route in turn, so those that are called for every peer come first.
        json(path!("v1" / "wallet" / "sign").and(post("/v1/wallet/sign", WALLET_BODY_BYTES_MAX)).then(wallet::sign)),
        json(path!("v1" / "requests" / "sign").and(post("/v1/requests/sign", HTTP_BODY_BYTES_MAX)).then(requests::sign)),
        json(path!("v1" / "requests" / "verify").and(post("/v1/requests/verify", HTTP_BODY_BYTES_MAX)).then(requests::verify)),
        json(path!("v1" / "sign").and(post("/v1/sign", BODY_BYTES_MAX)).then(sign::sign)),
        // These routes report what the sidecar knows.
        json(path!("healthz").and(get("/healthz", Anonymous)).map(|_| admin::healthz())),
        json(path!("readyz").and(get("/readyz", Anonymous)).map(admin::readyz)),
        raw(path!("metrics").and(get("/metrics", Anonymous)).map(admin::metrics)),
        raw(path!("v1" / "openapi.json").and(get("/v1/openapi.json", Anonymous)).map(|_| admin::openapi())),
        json(path!("v1" / "status").and(get("/v1/status", Anonymous)).map(read::status)),
        json(path!("v1" / "serving" / "idle").and(get("/v1/serving/idle", Anonymous)).and(query()).then(serving::idle)),
        raw(path!("v1" / "metagraph").and(get("/v1/metagraph", Anonymous)).and(query()).then(read::metagraph)),
        raw(path!("v1" / "validators").and(get("/v1/validators", Anonymous)).map(read::validators)),
        json(path!("v1" / "validators" / HotkeySegment / "verify").and(get("/v1/validators/{hotkey}/verify", Anonymous)).then(read::verify)),
        json(path!("v1" / "consensus").and(get("/v1/consensus", Owner)).then(consensus::ranking)),
        json(path!("v1" / "store" / "access").and(get("/v1/store/access", Owner)).and(query()).map(store::access)),
        json(path!("v1" / "store" / "author").and(get("/v1/store/author", Owner)).and(query()).map(store::author)),
        json(path!("v1" / "store" / "authors").and(get("/v1/store/authors", Owner)).and(query()).then(store::authors)),
        raw(path!("v1" / "nodes").and(get("/v1/nodes", Anonymous)).and(query()).map(nodes::list)),
        raw(path!("v1" / "nodes" / NodeSegment).and(get("/v1/nodes/{id}", Anonymous)).map(nodes::one)),
        raw(path!("v1" / "watch").and(get("/v1/watch", Anonymous)).map(watch::watch)),
        // These routes read the chain, whose endpoints limit the rate.
        json(path!("v1" / "weights").and(get("/v1/weights", Owner)).and(query()).then(chain::weights)),
        json(path!("v1" / "bonds").and(get("/v1/bonds", Owner)).and(query()).then(chain::bonds)),
        json(path!("v1" / "hyperparameters").and(get("/v1/hyperparameters", Owner)).and(query()).then(chain::hyperparameters)),
        json(path!("v1" / "identities").and(get("/v1/identities", Owner)).and(query()).then(chain::identities)),
        json(path!("v1" / "balances" / ColdkeySegment).and(get("/v1/balances/{coldkey}", Owner)).and(query()).then(chain::balance)),
        json(path!("v1" / "commitments").and(get("/v1/commitments", Owner)).and(query()).then(commitments::commitments)),
        json(path!("v1" / "commitments" / "revealed").and(get("/v1/commitments/revealed", Owner)).and(query()).then(commitments::revealed_commitments)),
        // These routes use the hotkey.
        json(path!("v1" / "signer").and(get("/v1/signer", Owner)).map(sign::signer)),
        json(path!("v1" / "signer" / "acknowledge").and(post("/v1/signer/acknowledge", BODY_BYTES_MAX)).map(sign::acknowledge)),
        submitted(path!("v1" / "weights").and(post("/v1/weights", BODY_BYTES_MAX)).then(submissions::weights)),
        submitted(path!("v1" / "axon").and(post("/v1/axon", BODY_BYTES_MAX)).then(submissions::axon)),
        submitted(path!("v1" / "commitments").and(post("/v1/commitments", BODY_BYTES_MAX)).then(submissions::commitment)),
        json(path!("v1" / "submissions").and(get("/v1/submissions", Owner)).then(submissions::list)),
        json(path!("v1" / "submissions" / KeySegment).and(get("/v1/submissions/{key}", Owner)).then(submissions::one)),
        submitted(path!("v1" / "wallet" / "calls").and(post("/v1/wallet/calls", BODY_BYTES_MAX)).then(wallet::submit)),
        json(path!("v1" / "wallet" / "report").and(post("/v1/wallet/report", BODY_BYTES_MAX)).map(wallet::report)),
        // These routes copy the program's directory.
        json(path!("v1" / "checkpoint").and(get("/v1/checkpoint", Owner)).then(checkpoint::newest)),
        json(path!("v1" / "checkpoint").and(post("/v1/checkpoint", CHECKPOINT_BODY_BYTES_MAX)).then(checkpoint::publish)),
        raw(path!("v1" / "checkpoint" / "parts" / PartSegment).and(get("/v1/checkpoint/parts/{id}", Owner)).and(query()).map(checkpoint::part)),
        json(path!("v1" / "checkpoint" / "parts").and(post("/v1/checkpoint/parts", CHECKPOINT_BODY_BYTES_MAX)).then(checkpoint::add_part)),
        json(path!("v1" / "checkpoint" / "report").and(post("/v1/checkpoint/report", BODY_BYTES_MAX)).and(query()).map(checkpoint::report)),
    ];

    // Without boxes, the type of the filter and the size of its future would grow with each route.
    let filter = filters.into_iter().rev().reduce(|later, first| first.or(later).unify().boxed());
    Router { routes: routes.into_inner(), filter: filter.expect("the list is not empty") }
}

impl Route {
    /// Returns the filter to apply after the path has matched. It checks the method and the sender's role, and reads
    /// the body.
    fn filter(self) -> BoxedFilter<(Call,)> {
        let path = self.path;
        let matched = Exchange::filter().map(move |exchange: Arc<Exchange>| {
            exchange.path.get_or_init(|| path);
            exchange
        });
        let method = if self.method == Method::GET {
            warp::get().or(warp::head()).unify().boxed()
        } else {
            warp::post().boxed()
        };
        let admit = move |exchange: Arc<Exchange>, headers, body| {
            let route = self.clone();
            async move { exchange.admit(&route, headers, body).await.map_err(Rejection::from) }
        };
        matched.and(method).and(warp::header::headers_cloned()).and(warp::body::stream()).and_then(admit).boxed()
    }

    /// Returns whether this route matches a method and a path. A handler cannot find that out by running the filters,
    /// because warp does not support nested requests.
    pub(crate) fn serves(&self, method: &str, path: &str) -> bool {
        let (own, other) = (self.path.split('/'), path.split('/'));
        (self.method == method || (self.method == Method::GET && method == "HEAD"))
            && own.clone().count() == other.clone().count()
            && own.zip(other).all(|(own, other)| own == other || own.starts_with('{'))
    }
}

impl Router {
    /// Returns the value of the `Allow` header for a route's path.
    pub(crate) fn allow(&self, path: &str) -> String {
        let routes = self.routes.iter().filter(|route| route.path == path);
        let mut methods: Vec<&str> = routes.map(|route| route.method.as_str()).collect();
        if methods.contains(&"GET") {
            methods.push("HEAD");
        }
        methods.push("OPTIONS");
        methods.join(", ")
    }
}

/// A warp filter that matches a route and runs its handler.
trait Handler<T>: Filter<Extract = (Result<T, Problem>,), Error = Rejection> + Send + Sync + 'static {}

impl<T, F> Handler<T> for F where F: Filter<Extract = (Result<T, Problem>,), Error = Rejection> + Send + Sync + 'static {}

fn json<T: Serialize + Send + 'static>(handler: impl Handler<T>) -> BoxedFilter<(Response,)> {
    reply(handler, |body| super::json(&body))
}

fn submitted(handler: impl Handler<SubmissionBody>) -> BoxedFilter<(Response,)> {
    reply(handler, |body| submissions::respond(&body))
}

fn raw(handler: impl Handler<Response>) -> BoxedFilter<(Response,)> {
    reply(handler, |response| response)
}

/// Turns the result of a handler into a response, or its error into a rejection.
fn reply<T: Send + 'static>(handler: impl Handler<T>, respond: fn(T) -> Response) -> BoxedFilter<(Response,)> {
    handler.and_then(move |result: Result<T, Problem>| ready(result.map(respond).map_err(Rejection::from))).boxed()
}
