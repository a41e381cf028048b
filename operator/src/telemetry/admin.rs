//! The operator's own endpoints: /healthz, /readyz, /metrics.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use anyhow::Context as _;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use warp::http::{StatusCode, header};
use warp::reply::{self, Response};
use warp::{Filter, Rejection, Reply as _};

use crate::cluster::watches::Watches;
use crate::telemetry::metrics::Metrics;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Serves `/healthz`, `/readyz` and `/metrics` on `listen` until `stop` is cancelled.
pub(crate) async fn serve(
    listen: SocketAddr,
    metrics: Metrics,
    watches: Arc<Watches>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let listener = match TcpListener::bind(listen).await {
        // Fall back to IPv4, so that `[::]` also works on Kubernetes nodes without IPv6.
        Err(_) if listen.ip() == Ipv6Addr::UNSPECIFIED => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, listen.port())).await
        }
        bound => bound,
    };
    let listener = listener.with_context(|| format!("--listen: cannot listen on {listen}"))?;
    warp::serve(routes(metrics, watches)).incoming(listener).graceful(stop.cancelled_owned()).run().await;
    Ok(())
}

fn routes(metrics: Metrics, watches: Arc<Watches>) -> impl Filter<Extract = (Response,), Error = Rejection> + Clone {
    let get = |name| warp::path(name).and(warp::path::end()).and(warp::get().or(warp::head()).unify());
    let healthz = get("healthz").map(|| "ok\n".into_response());
    let readyz = get("readyz").map(move || readyz(&watches));
    let metrics = get("metrics").map(move || metrics_text(&metrics));
    healthz.or(readyz).unify().or(metrics).unify()
}

/// Reports ready when all watches and the leader election work. This includes a standby replica, which can then take
/// over.
fn readyz(watches: &Watches) -> Response {
    let Some(problems) = watches.problems() else { return "ok\n".into_response() };
    let text = format!("the operator cannot work\n{problems}");
    reply::with_status(text, StatusCode::SERVICE_UNAVAILABLE).into_response()
}

fn metrics_text(metrics: &Metrics) -> Response {
    match metrics.text() {
        Ok(text) => reply::with_header(text, header::CONTENT_TYPE, OPEN_METRICS).into_response(),
        Err(error) => reply::with_status(error.to_string(), StatusCode::INTERNAL_SERVER_ERROR).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_operator_without_watches_is_alive_but_not_ready() {
        let routes = routes(Metrics::new(), Arc::default());
        let get = |path| warp::test::request().path(path).reply(&routes);
        assert_eq!(get("/healthz").await.status(), StatusCode::OK);
        assert_eq!(get("/readyz").await.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(get("/metrics").await.headers()[header::CONTENT_TYPE], OPEN_METRICS);
        assert_eq!(get("/metrics/more").await.status(), StatusCode::NOT_FOUND);
    }
}
