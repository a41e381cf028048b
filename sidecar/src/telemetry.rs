//! Sets up logs (one line per event on standard error), trace export to a collector, and [`metrics`].

mod process;
mod tasks;

pub(crate) mod metrics;

use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::ValueEnum;
use http::{HeaderMap, Method, StatusCode};
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{Status, TraceContextExt as _, TracerProvider as _};
use opentelemetry::{KeyValue, Value};
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use sidecar_util::{Hotkey, NetUid};
use tracing::{Level, Span, info_span, warn};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer};

/// Timeout for sending a batch of spans to the collector, including the final batch at shutdown.
const EXPORT_DEADLINE: Duration = Duration::from_secs(5);

/// Whether a collector is configured. Without one, requests create no spans.
static EXPORTING: AtomicBool = AtomicBool::new(false);

/// Log formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

/// Collector for traces, and the attributes of all traces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Traces {
    /// OTLP endpoint of the collector (gRPC), such as `http://collector:4317`.
    pub endpoint: String,
    /// Hotkey of this sidecar.
    pub hotkey: Hotkey,
    /// Subnet of this sidecar.
    pub netuid: NetUid,
}

/// Running telemetry. Dropping it sends the remaining traces.
#[derive(Debug, Default)]
pub struct Telemetry {
    traces: Option<SdkTracerProvider>,
}

impl Drop for Telemetry {
    fn drop(&mut self) {
        let Some(traces) = self.traces.take() else { return };
        EXPORTING.store(false, Ordering::Relaxed);
        if let Err(error) = traces.shutdown_with_timeout(EXPORT_DEADLINE) {
            warn!(%error, "could not deliver the last traces");
        }
    }
}

/// Starts logging, and tracing if `traces` is set. `filter` has the syntax of `RUST_LOG`. With traces the caller must
/// be inside a runtime, because the exporter uses it.
///
/// # Errors
/// The filter or the endpoint is invalid, or logging was started before.
pub fn start(format: LogFormat, filter: &str, traces: Option<&Traces>) -> anyhow::Result<Telemetry> {
    let filter = EnvFilter::try_new(filter).map_err(|error| anyhow::anyhow!("--log: {error}"))?;
    let filter = filter.add_directive(sidecar_transport::LOG_DIRECTIVE.parse()?);
    let ansi = std::io::stderr().is_terminal();
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(ansi);
    let lines = match format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    let provider = traces.map(provider).transpose()?;
    let spans = provider.as_ref().map(|provider| {
        // Only spans of this program. The exporter must not export spans about itself.
        let own = filter_fn(|metadata| metadata.target().starts_with("sidecar") && *metadata.level() <= Level::INFO);
        tracing_opentelemetry::layer().with_tracer(provider.tracer("mycelium-sidecar")).with_filter(own)
    });
    tracing_subscriber::registry().with(lines.with_filter(filter)).with(spans).try_init()?;
    EXPORTING.store(provider.is_some(), Ordering::Relaxed);
    Ok(Telemetry { traces: provider })
}

fn provider(traces: &Traces) -> anyhow::Result<SdkTracerProvider> {
    let exporter = SpanExporter::builder().with_tonic().with_endpoint(&traces.endpoint).with_timeout(EXPORT_DEADLINE);
    let exporter = exporter.build().map_err(|error| {
        anyhow::anyhow!(
            "--otlp-endpoint: `{}` is invalid ({error}): give a URL such as http://collector:4317",
            traces.endpoint
        )
    })?;
    let resource = Resource::builder_empty()
        .with_service_name("mycelium-sidecar")
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .with_attribute(KeyValue::new("hotkey", traces.hotkey.to_string()))
        .with_attribute(KeyValue::new("netuid", i64::from(traces.netuid.0)));
    Ok(SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource.build()).build())
}

/// Creates the span of a request. The span belongs to the caller's trace if the request has a `traceparent` header
/// (W3C).
pub(crate) fn request_span(method: &Method, headers: &HeaderMap) -> Span {
    if !EXPORTING.load(Ordering::Relaxed) {
        return Span::none();
    }
    let span = info_span!(
        "request",
        otel.kind = "server",
        http.request.method = %method);
    let parent = TraceContextPropagator::new().extract(&Headers(headers));
    // This fails only if spans are not exported.
    let _ = span.set_parent(parent);
    span
}

/// Adds the route and the status of the response to the span of its request.
pub(crate) fn end_request_span(span: &Span, method: &Method, route: &'static str, status: StatusCode) {
    if span.is_none() {
        return;
    }
    span.context().span().update_name(format!("{method} {route}"));
    span.set_attribute("http.route", route);
    span.set_attribute("http.response.status_code", Value::I64(i64::from(status.as_u16())));
    if status.is_server_error() {
        span.set_status(Status::error(status.as_str().to_owned()));
    }
}

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(http::HeaderName::as_str).collect()
    }
}
