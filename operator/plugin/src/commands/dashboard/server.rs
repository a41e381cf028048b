//! The dashboard's HTTP server. The static files contain no data and are public, while the data requires the token.
//!
//! The token is sent in a header, because browsers would send a cookie to every port of 127.0.0.1, including ports that
//! other users listen on.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Json, Router};
use subtle::ConstantTimeEq as _;

use super::cluster::Cluster;

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The path, content type and content of each static file.
const FILES: [(&str, &str, &str); 10] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
    ("/style.css", "text/css; charset=utf-8", include_str!("page/style.css")),
    ("/main.js", SCRIPT, include_str!("page/main.js")),
    ("/dom.js", SCRIPT, include_str!("page/dom.js")),
    ("/fleet.js", SCRIPT, include_str!("page/fleet.js")),
    ("/node.js", SCRIPT, include_str!("page/node.js")),
    ("/plot.js", SCRIPT, include_str!("page/plot.js")),
    ("/timeline.js", SCRIPT, include_str!("page/timeline.js")),
    ("/week.js", SCRIPT, include_str!("page/week.js")),
];

/// The Content Security Policy. It requires Trusted Types but allows no policy, so the browser refuses to parse any
/// string as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(HeaderName, &str); 6] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::CACHE_CONTROL, "no-store"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

struct App {
    cluster: Cluster,
    authorization: String,
}

pub(super) fn router(cluster: Cluster, token: &str) -> Router {
    let mut router = Router::new().route("/data/", get(data)).route("/data/{*node}", get(data));
    for (path, type_, content) in FILES {
        router = router.route(path, get(([(header::CONTENT_TYPE, type_)], content)));
    }
    let app = App { cluster, authorization: format!("Bearer {token}") };
    router.layer(middleware::from_fn(guard)).with_state(Arc::new(app))
}

/// Rejects requests for other host names, which prevents DNS rebinding, and adds the security headers.
async fn guard(request: Request, next: Next) -> Response {
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let mut response = if host.is_some_and(is_loopback) {
        next.run(request).await
    } else {
        (StatusCode::FORBIDDEN, "the dashboard answers only as 127.0.0.1 or localhost\n").into_response()
    };
    response.headers_mut().extend(HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

/// Returns whether a `Host` header names the loopback interface. Any port is accepted, because an SSH tunnel may use a
/// different port.
fn is_loopback(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    matches!(name, "127.0.0.1" | "localhost")
}

async fn data(State(app): State<Arc<App>>, uri: Uri, headers: HeaderMap) -> Response {
    let given = headers.get(header::AUTHORIZATION).map_or(&[][..], HeaderValue::as_bytes);
    if !bool::from(given.ct_eq(app.authorization.as_bytes())) {
        let message = "wrong token: open the address that `kubectl mycelium dashboard` has printed\n";
        return (StatusCode::UNAUTHORIZED, message).into_response();
    }
    Json(app.cluster.view(uri.path().strip_prefix("/data/")).await).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_loopback_pass() {
        for host in ["127.0.0.1", "127.0.0.1:8480", "localhost:1"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["", "site.example", "127.0.0.1.site.example:80", "localhost:80@site.example", "a.localhost:80"] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
