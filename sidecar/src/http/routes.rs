//! The table of all routes. A test compares the table with the `OpenAPI` description.

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::Method;
use warp::reply::Response;

use super::{
    Call, Problem, admin, chain, consensus, nodes, outcome, read, requests, sign, store, submissions, wallet, watch,
};
use crate::principal::Role::{self, Anonymous, Owner};

/// Maximum size of most bodies. The weights of a large subnet have some 60 kB.
const BODY_BYTES_MAX: usize = 256 * 1024;

/// Maximum size of HTTP requests to sign or to verify. For larger bodies, clients send the hash.
const HTTP_BODY_BYTES_MAX: usize = 12 * 1024 * 1024;

/// Maximum size of a request to sign a message of a wallet: 16 MiB in base64, and the JSON around it.
const MESSAGE_BODY_BYTES_MAX: usize = 22 * 1024 * 1024;

/// A method of a path.
pub(crate) struct Route {
    pub(crate) method: Method,
    /// Path with at most one parameter, such as `/v1/nodes/{id}`.
    pub(crate) path: &'static str,
    /// Minimum role of the sender.
    pub(crate) role: Role,
    /// Maximum size of the body. 0 means that the body is not read.
    pub(crate) body_bytes_max: usize,
    pub(crate) handler: fn(Call) -> BoxFuture<'static, Response>,
}

pub(crate) static ROUTES: [Route; 32] = [
    get("/healthz", Anonymous, |_| now(admin::healthz())),
    get("/readyz", Anonymous, |call| now(admin::readyz(&call.app))),
    get("/metrics", Anonymous, |call| now(admin::metrics(&call.app))),
    get("/v1/openapi.json", Anonymous, |_| now(admin::openapi())),
    get("/v1/status", Anonymous, |call| now(read::status(&call))),
    get("/v1/metagraph", Anonymous, |call| async move { read::metagraph(&call).await }.boxed()),
    get("/v1/validators", Anonymous, |call| now(read::validators(&call))),
    get("/v1/validators/{hotkey}/verify", Anonymous, |call| async move { outcome(read::verify(&call).await) }.boxed()),
    get("/v1/consensus", Owner, |call| async move { outcome(consensus::ranking(&call).await) }.boxed()),
    get("/v1/store/access", Owner, |call| now(outcome(store::access(&call)))),
    get("/v1/store/author", Owner, |call| now(outcome(store::author(&call)))),
    get("/v1/nodes", Anonymous, |call| now(nodes::list(&call))),
    get("/v1/nodes/{id}", Anonymous, |call| now(nodes::one(&call))),
    get("/v1/watch", Anonymous, |call| now(watch::watch(&call))),
    // These routes read the chain, whose endpoints limit the rate.
    get("/v1/weights", Owner, |call| async move { outcome(chain::weights(&call).await) }.boxed()),
    get("/v1/bonds", Owner, |call| async move { outcome(chain::bonds(&call).await) }.boxed()),
    get("/v1/hyperparameters", Owner, |call| async move { outcome(chain::hyperparameters(&call).await) }.boxed()),
    get("/v1/identities", Owner, |call| async move { outcome(chain::identities(&call).await) }.boxed()),
    get("/v1/balances/{coldkey}", Owner, |call| async move { outcome(chain::balance(&call).await) }.boxed()),
    // These routes use the hotkey.
    post("/v1/requests/sign", HTTP_BODY_BYTES_MAX, |call| async move { outcome(requests::sign(&call).await) }.boxed()),
    post("/v1/requests/verify", HTTP_BODY_BYTES_MAX, |call| {
        async move { outcome(requests::verify(&call).await) }.boxed()
    }),
    post("/v1/sign", BODY_BYTES_MAX, |call| async move { outcome(sign::sign(&call).await) }.boxed()),
    get("/v1/signer", Owner, |call| now(outcome(sign::signer(&call)))),
    post("/v1/signer/acknowledge", BODY_BYTES_MAX, |call| now(outcome(sign::acknowledge(&call)))),
    post("/v1/weights", BODY_BYTES_MAX, |call| {
        async move { submissions::respond(submissions::weights(&call).await) }.boxed()
    }),
    post("/v1/axon", BODY_BYTES_MAX, |call| {
        async move { submissions::respond(submissions::axon(&call).await) }.boxed()
    }),
    post("/v1/commitments", BODY_BYTES_MAX, |call| {
        async move { submissions::respond(submissions::commitment(&call).await) }.boxed()
    }),
    get("/v1/submissions", Owner, |call| async move { outcome(submissions::list(&call).await) }.boxed()),
    get("/v1/submissions/{key}", Owner, |call| async move { outcome(submissions::one(&call).await) }.boxed()),
    post("/v1/wallet/sign", MESSAGE_BODY_BYTES_MAX, |call| async move { outcome(wallet::sign(&call).await) }.boxed()),
    post("/v1/wallet/calls", BODY_BYTES_MAX, |call| {
        async move { submissions::respond(wallet::submit(&call).await) }.boxed()
    }),
    post("/v1/wallet/report", BODY_BYTES_MAX, |call| now(outcome(wallet::report(&call)))),
];

const fn get(path: &'static str, role: Role, handler: fn(Call) -> BoxFuture<'static, Response>) -> Route {
    Route { method: Method::GET, path, role, body_bytes_max: 0, handler }
}

const fn post(path: &'static str, body_bytes_max: usize, handler: fn(Call) -> BoxFuture<'static, Response>) -> Route {
    Route { method: Method::POST, path, role: Owner, body_bytes_max, handler }
}

fn now(response: Response) -> BoxFuture<'static, Response> {
    ready(response).boxed()
}

impl Route {
    /// Returns the parameter in a path, or an empty text if the route has none. `None` if this is another path.
    pub(crate) fn parameter<'a>(&self, path: &'a str) -> Option<&'a str> {
        let Some((prefix, rest)) = self.path.split_once('{') else { return (path == self.path).then_some("") };
        let suffix = rest.split_once('}').map_or("", |(_, suffix)| suffix);
        let parameter = path.strip_prefix(prefix)?.strip_suffix(suffix)?;
        (!parameter.is_empty() && !parameter.contains('/')).then_some(parameter)
    }
}

/// Result of [`find`].
pub(crate) enum Found<'a> {
    /// The route, and the parameter of its path.
    Route(&'static Route, &'a str),
    /// The client asks for the methods of an existing path.
    Options { allow: String },
}

/// Finds the route of a request. `HEAD` uses the route of `GET`.
pub(crate) fn find<'a>(method: &Method, path: &'a str) -> Result<Found<'a>, Problem> {
    let routes = || ROUTES.iter().filter_map(|route| Some((route, route.parameter(path)?)));
    let wanted = if *method == Method::HEAD { &Method::GET } else { method };
    if let Some((route, parameter)) = routes().find(|(route, _)| route.method == *wanted) {
        return Ok(Found::Route(route, parameter));
    }
    let mut allow: Vec<&str> = routes().map(|(route, _)| route.method.as_str()).collect();
    if allow.is_empty() {
        return Err(Problem::NotFound);
    }
    if allow.contains(&"GET") {
        allow.push("HEAD");
    }
    allow.push("OPTIONS");
    let allow = allow.join(", ");
    if *method == Method::OPTIONS { Ok(Found::Options { allow }) } else { Err(Problem::MethodNotAllowed { allow }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_match_whole_segments() {
        let find = |path: &str| match find(&Method::GET, path) {
            Ok(Found::Route(route, parameter)) => Some((route.path, parameter.to_owned())),
            _ => None,
        };
        assert_eq!(find("/v1/status"), Some(("/v1/status", String::new())));
        assert_eq!(find("/v1/validators/5Grw/verify"), Some(("/v1/validators/{hotkey}/verify", "5Grw".into())));
        assert_eq!(find("/v1/nodes/7"), Some(("/v1/nodes/{id}", "7".into())));
        for path in ["", "/", "/v1", "/v1/", "/v1/status/", "//v1/status", "/v1/validators//verify", "/v1/nodes/7/x"] {
            assert_eq!(find(path), None, "{path}");
        }
    }
}
