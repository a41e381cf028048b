//! Starts the watches, the leader election and the controllers, and shuts them down in order.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use crds::v1alpha1::Network;
use futures::future::OptionFuture;
use kube::{Client, ResourceExt as _};
use kube_runtime::events::Reporter;
use parking_lot::Mutex;
use sidecar_metagraph::{Connect, SubxtConnect};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::args::Args;
use crate::cluster::controller::{self, Trigger};
use crate::cluster::dry_run::DryRuns;
use crate::cluster::events::Recorder;
use crate::cluster::hotkeys::Hotkeys;
use crate::cluster::leader::Leadership;
use crate::cluster::stores::{Guarded, StoredWorkload, Stores};
use crate::cluster::throttle::Throttle;
use crate::cluster::triggers::Triggers;
use crate::cluster::watches::{WATCH_TIMEOUT, Watches};
use crate::context::Context;
use crate::dispatch::{self, Dispatcher};
use crate::model::labels;
use crate::network;
use crate::notify::Notifier;
use crate::probes::chains::Chains;
use crate::probes::gateways::Gateways;
use crate::probes::leases::Leases;
use crate::probes::registries::{self, CheckFn, Registries};
use crate::probes::sidecars::{PollFn, Sidecars, poll};
use crate::resources::pod::DefaultImage;
use crate::rollout::disruptions::Disruptions;
use crate::rollout::ended_pods::EndedPods;
use crate::rollout::endpoints::Endpoints;
use crate::telemetry::admin;
use crate::telemetry::metrics::{Fleet, Metrics};
use crate::workload::hold::Renewals;
use crate::workload::{finalize, reconcile};

/// Read timeout of a request to the API server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long reconciles may continue after a stop signal. This is well below the pod's 30 s grace period, which leaves
/// time to release the Lease.
const GRACE: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
#[error("the Lease was lost")]
struct LeaseLost;

/// Runs the operator until it receives a stop signal.
///
/// An operator that loses its Lease restarts in the same process, because the kubelet would delay a container restart
/// by up to five minutes. It replaces the whole Tokio runtime, so that no task of the former leader survives.
pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    loop {
        let runtime = Runtime::new()?;
        let result = runtime.block_on(run_once(args));
        runtime.shutdown_timeout(GRACE);
        match result {
            Err(error) if error.is::<LeaseLost>() => {
                tracing::warn!("the Lease was lost, so the operator waits for it again");
            }
            result => return result,
        }
    }
}

async fn run_once(args: &Args) -> anyhow::Result<()> {
    let stop = stop_on_signal()?;
    let metrics = Metrics::new();
    let watches = Arc::new(Watches::default());
    let endpoints = tokio::spawn(admin::serve(args.listen, metrics.clone(), Arc::clone(&watches), stop.clone()));
    let (client, watching) = kube_clients().await?;
    let clients = Clients {
        client,
        watching,
        connect: Arc::new(SubxtConnect),
        poll: Arc::new(poll),
        check: Arc::new(registries::check),
    };
    let result = operate(args, clients, metrics, watches, &stop).await;
    stop.cancel();
    endpoints.await.context("the HTTP server panicked")??;
    result
}

/// The clients for everything outside the process. The simulation replaces them.
pub(crate) struct Clients {
    /// Kubernetes client for ordinary requests, with a short timeout.
    pub(crate) client: Client,
    /// Kubernetes client for watches, which stay open.
    pub(crate) watching: Client,
    /// Connects to a chain.
    pub(crate) connect: Arc<dyn Connect>,
    /// Requests the status of a sidecar.
    pub(crate) poll: PollFn,
    /// Queries a registry or git server for the newest release.
    pub(crate) check: CheckFn,
}

/// Waits for the Lease, and runs the controllers until `stop` or until the Lease is lost.
pub(crate) async fn operate(
    args: &Args,
    clients: Clients,
    metrics: Metrics,
    watches: Arc<Watches>,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let (client, watching) = (clients.client.clone(), clients.watching.clone());
    let ctx = Arc::new(context(args, clients, metrics));
    // A standby replica fills its caches, too, so that it can take over at once.
    let _dispatcher = Dispatcher::start(&ctx, watching.clone(), watches.clone(), args.namespaces());
    tracing::info!(lease = args.lease_name, identity = args.identity, "waiting for the Lease");
    lead(Leadership::seek(client, watching, args, watches), &ctx, Notifier::new(args), stop).await
}

/// Creates two Kubernetes clients: one for ordinary requests, and one with a longer read timeout for watches.
async fn kube_clients() -> anyhow::Result<(Client, Client)> {
    let mut config = kube::Config::infer()
        .await
        .context("cannot configure the Kubernetes client: run the operator in a cluster, or provide a kubeconfig")?;
    config.reset_reader_on_write = true;
    let mut client = |silence: Duration| {
        config.read_timeout = Some(silence);
        Client::try_from(config.clone()).context("cannot create a client for the API server")
    };
    Ok((client(REQUEST_TIMEOUT)?, client(WATCH_TIMEOUT + REQUEST_TIMEOUT)?))
}

fn stop_on_signal() -> anyhow::Result<CancellationToken> {
    let stop = CancellationToken::new();
    let mut terminate = signal(SignalKind::terminate()).context("cannot handle SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle SIGINT")?;
    let token = stop.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM received, stopping"),
            _ = interrupt.recv() => tracing::info!("SIGINT received, stopping"),
            () = token.cancelled() => {}
        }
        token.cancel();
    });
    Ok(stop)
}

/// Acquires the Lease, runs the controllers while it is held, and releases it.
async fn lead(
    mut leadership: Leadership,
    ctx: &Arc<Context>,
    notifier: Option<Notifier>,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    if let Some(gained) = stop.run_until_cancelled(leadership.gained()).await {
        gained?;
        tracing::info!("Lease acquired, starting the controllers");
        let leading = stop.child_token();
        let mut controllers = tokio::spawn(run_controllers(Arc::clone(ctx), notifier, leading));
        tokio::select! {
            ended = &mut controllers => ended.context("the controllers panicked")??,
            () = leadership.lost() => {
                // Another replica may already be the leader, so cancel the running reconciles.
                controllers.abort();
                return if stop.is_cancelled() { Ok(()) } else { Err(LeaseLost.into()) };
            }
        }
    }
    leadership.release().await;
    Ok(())
}

/// Runs the controllers until `stop`.
async fn run_controllers(ctx: Arc<Context>, notifier: Option<Notifier>, stop: CancellationToken) -> anyhow::Result<()> {
    ctx.metrics.follow(Fleet {
        stores: ctx.stores.clone(),
        chains: Arc::clone(&ctx.chains),
        sidecars: Arc::clone(&ctx.sidecars),
        axons: Arc::clone(&ctx.axons),
    });
    let sidecars = tokio::spawn(Arc::clone(&ctx.sidecars).run(stop.clone()));
    let (shared, until) = (Arc::clone(&ctx), stop.clone());
    let axons = tokio::spawn(async move { shared.axons.run(&shared.stores, &shared.triggers, until).await });
    let controllers = async {
        // Wait for the initial lists. Otherwise a reconcile would treat existing objects as missing.
        if stop.run_until_cancelled(ctx.ready()).await.is_some() {
            tokio::join!(
                run_networks(&ctx, &stop),
                run_workloads(&ctx, &ctx.triggers.validators, &stop),
                run_workloads(&ctx, &ctx.triggers.miners, &stop),
                OptionFuture::from(notifier.as_ref().map(|notifier| notifier.run(&ctx, &stop))),
            );
        }
    };
    let abandoned = finalize::release_abandoned(&ctx);
    let grace_period = async {
        stop.cancelled().await;
        tokio::time::sleep(GRACE).await;
    };
    let trigger_networks =
        || ctx.stores.all_networks().iter().for_each(|network| ctx.triggers.network(&network.name_any()));
    tokio::select! {
        () = controllers => {}
        never = ctx.gateways.run(&ctx.client, trigger_networks) => match never {},
        () = abandoned => {}
        () = ctx.registries.follow_version_keys(&ctx.chains) => {}
        () = grace_period => tracing::warn!(grace = ?GRACE, "stopping before all reconciles have finished"),
    }
    sidecars.await.context("the task that polls the sidecars panicked")?;
    axons.await.context("the task that connects to the axons panicked")?;
    ctx.chains.shutdown().await;
    Ok(())
}

async fn run_networks(ctx: &Arc<Context>, stop: &CancellationToken) {
    let reconcile = |network: Arc<Guarded<Network>>| {
        let ctx = Arc::clone(ctx);
        async move { network::reconcile(&network, &ctx).await }
    };
    let forget = |name: &str| network::forget(name, ctx);
    controller::run(ctx.stores.networks.store(), &ctx.triggers.networks, stop, reconcile, forget).await;
}

async fn run_workloads<N: StoredWorkload>(ctx: &Arc<Context>, trigger: &Trigger<Guarded<N>>, stop: &CancellationToken) {
    let reconcile = |workload: Arc<Guarded<N>>| {
        let ctx = Arc::clone(ctx);
        async move { reconcile::reconcile(&workload, &ctx).await }
    };
    controller::run(N::watched(&ctx.stores).store(), trigger, stop, reconcile, |_| {}).await;
}

fn context(args: &Args, clients: Clients, metrics: Metrics) -> Context {
    let Clients { client, connect, poll, check, .. } = clients;
    let (stores, triggers) = (Stores::default(), Arc::new(Triggers::default()));
    let on_chain_change = dispatch::on_chain_change(stores.clone(), Arc::clone(&triggers));
    let on_sidecar_change = dispatch::on_sidecar_change(stores.clone(), Arc::clone(&triggers));
    let reporter = Reporter { controller: labels::FIELD_MANAGER.into(), instance: Some(args.identity.clone()) };
    Context {
        chains: Arc::new(Chains::new(connect, on_chain_change)),
        gateways: Gateways::new(args),
        sidecars: Arc::new(Sidecars::new(poll, on_sidecar_change)),
        axons: Arc::default(),
        registries: Registries::new(client.clone(), check, Arc::clone(&triggers)),
        endpoints: Endpoints::default(),
        recorder: Recorder::new(client.clone(), reporter),
        client,
        stores,
        caches: Arc::default(),
        hotkeys: Hotkeys::default(),
        triggers,
        metrics,
        ended_pods: EndedPods::default(),
        renewals: Renewals::default(),
        reconcile_throttle: Throttle::default(),
        file_throttle: Throttle::default(),
        dry_runs: DryRuns::default(),
        disruptions: Disruptions::default(),
        leases: Leases::default(),
        default_image: DefaultImage {
            name: args.sidecar_image.clone(),
            pull_secrets: args.image_pull_secrets.iter().filter(|name| !name.is_empty()).cloned().collect(),
        },
        default_endpoints: args.chain_endpoints.clone(),
        versions: Mutex::default(),
    }
}
