//! Starts the watches, the leader election and the controllers, and shuts them down in order.

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use crds::v1alpha1::{HotkeyReservation, Miner, Network, NodeStatus, Validator};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{ConfigMap, Node as Machine, PersistentVolumeClaim, Pod, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::{Api, Client, ResourceExt as _};
use kube_runtime::events::Reporter;
use kube_runtime::watcher::{self, Event};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use sidecar_metagraph::{Connect, SubxtConnect};
use sidecar_util::{Hotkey, Neuron};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::args::Args;
use crate::axons::Axons;
use crate::caches::{CacheEvent, Cached};
use crate::chains::{ChainState, Chains, Problem};
use crate::context::{Context, DefaultImage, Guarded, Stores, Triggers};
use crate::controller::{self, Trigger};
use crate::dry_run::DryRuns;
use crate::events::Recorder;
use crate::hotkeys::Hotkeys;
use crate::interruptions::Disruptions;
use crate::leader::Leadership;
use crate::machines::Cordoned;
use crate::metrics::{Fleet, Metrics};
use crate::node::{Kind, Node, NodeKey};
use crate::retries::{EndedPods, Throttle};
use crate::sidecars::{PollFn, Sidecars, poll};
use crate::watches::{WATCH_TIMEOUT, Watches};
use crate::{admin, finalize, labels, machines, network, reconcile, status};

/// Read timeout of a request to the API server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long reconciles may go on after the signal to stop: well below a pod's 30 s, so that the Lease is given back.
const GRACE: Duration = Duration::from_secs(10);

/// Runs until a signal comes or the Lease is lost.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let stop = stop_on_signal()?;
    let metrics = Metrics::new();
    let watches = Arc::new(Watches::default());
    let endpoints = tokio::spawn(admin::serve(args.listen, metrics.clone(), Arc::clone(&watches), stop.clone()));
    let (client, watching) = clients().await?;
    let clients = Clients { client, watching, connect: Arc::new(SubxtConnect), poll: Arc::new(poll) };
    let result = operate(&args, clients, metrics, watches, &stop).await;
    stop.cancel();
    endpoints.await.context("the HTTP server panicked")??;
    result
}

/// The clients for everything outside the process. The simulation replaces them.
pub(crate) struct Clients {
    /// For requests, which have a deadline.
    pub(crate) client: Client,
    /// For watches, which stay open.
    pub(crate) watching: Client,
    /// Connects to a chain.
    pub(crate) connect: Arc<dyn Connect>,
    /// Requests the status of a sidecar.
    pub(crate) poll: PollFn,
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
    let _dispatcher = Dispatcher::start(&ctx, watching.clone(), watches, args.namespaces());
    tracing::info!(lease = args.lease_name, identity = args.identity, "waiting for the Lease");
    lead(Leadership::seek(client, watching, args), &ctx, stop).await
}

/// The client for requests, and the one for watches.
async fn clients() -> anyhow::Result<(Client, Client)> {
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
async fn lead(mut leadership: Leadership, ctx: &Arc<Context>, stop: &CancellationToken) -> anyhow::Result<()> {
    if let Some(gained) = stop.run_until_cancelled(leadership.gained()).await {
        gained?;
        tracing::info!("Lease acquired, starting the controllers");
        let leading = stop.child_token();
        let mut controllers = tokio::spawn(run_controllers(Arc::clone(ctx), leading));
        tokio::select! {
            ended = &mut controllers => ended.context("the controllers panicked")??,
            () = leadership.lost() => {
                // Another replica may lead already, so running reconciles are cancelled.
                controllers.abort();
                anyhow::bail!("the Lease was lost");
            }
        }
    }
    leadership.release().await;
    Ok(())
}

/// Runs the controllers until `stop`.
async fn run_controllers(ctx: Arc<Context>, stop: CancellationToken) -> anyhow::Result<()> {
    let axons = Arc::new(Axons::default());
    ctx.metrics.follow(Fleet {
        stores: ctx.stores.clone(),
        chains: Arc::clone(&ctx.chains),
        sidecars: Arc::clone(&ctx.sidecars),
        axons: Arc::clone(&axons),
    });
    let sidecars = tokio::spawn(Arc::clone(&ctx.sidecars).run(stop.clone()));
    let (stores, until) = (ctx.stores.clone(), stop.clone());
    let axons = tokio::spawn(async move { axons.run(stores, until).await });
    let controllers = async {
        // Before the initial lists are complete, a reconcile would take existing objects for missing.
        if stop.run_until_cancelled(ctx.ready()).await.is_some() {
            tokio::join!(
                run_networks(&ctx, &stop),
                run_nodes(&ctx, &ctx.triggers.validators, &stop),
                run_nodes(&ctx, &ctx.triggers.miners, &stop),
            );
        }
    };
    let abandoned = finalize::release_abandoned(&ctx);
    let grace_period = async {
        stop.cancelled().await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        () = controllers => {}
        () = abandoned => {}
        () = grace_period => tracing::warn!(grace = ?GRACE, "stopping before all reconciles have finished"),
    }
    sidecars.await.context("the task that polls the sidecars panicked")?;
    axons.await.context("the task that connects to the axons panicked")?;
    ctx.chains.shutdown().await;
    Ok(())
}

/// Starts one watch task per kind. Each updates its store or cache, and triggers the affected reconciles.
struct Dispatcher {
    ctx: Arc<Context>,
    client: Client,
    watches: Arc<Watches>,
    /// All, if there are none.
    namespaces: Vec<String>,
    tasks: JoinSet<()>,
}

impl Dispatcher {
    fn start(ctx: &Arc<Context>, client: Client, watches: Arc<Watches>, namespaces: Vec<String>) -> JoinSet<()> {
        let mut dispatcher = Self { ctx: Arc::clone(ctx), client, watches, namespaces, tasks: JoinSet::new() };
        dispatcher.watch_networks();
        dispatcher.watch_nodes::<Validator>();
        dispatcher.watch_nodes::<Miner>();
        dispatcher.watch_reservations();
        dispatcher.watch_machines();
        dispatcher.watch_owned::<Pod>();
        dispatcher.watch_owned::<PersistentVolumeClaim>();
        dispatcher.watch_owned::<ConfigMap>();
        dispatcher.watch_owned::<Service>();
        dispatcher.watch_owned::<ServiceAccount>();
        dispatcher.watch_owned::<Role>();
        dispatcher.watch_owned::<RoleBinding>();
        dispatcher.watch_owned::<PodDisruptionBudget>();
        dispatcher.tasks
    }

    fn watch<K>(&mut self, places: Vec<Api<K>>, config: watcher::Config, handle: fn(&Context, Event<K>))
    where
        K: kube::Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    {
        let ctx = Arc::clone(&self.ctx);
        self.tasks.spawn(Arc::clone(&self.watches).follow(places, config, move |event| handle(&ctx, event)));
    }

    fn everywhere<K: kube::Resource<DynamicType = ()>>(&self) -> Vec<Api<K>> {
        vec![Api::all(self.client.clone())]
    }

    fn in_namespaces<K>(&self) -> Vec<Api<K>>
    where
        K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        if self.namespaces.is_empty() {
            return self.everywhere();
        }
        self.namespaces.iter().map(|namespace| Api::namespaced(self.client.clone(), namespace)).collect()
    }

    fn watch_networks(&mut self) {
        self.watch(self.everywhere(), watcher::Config::default(), |ctx, event: Event<Guarded<Network>>| {
            ctx.stores.networks.handle(&event, |network| {
                ctx.triggers.network(&network.name_any());
                if network.0.is_err() {
                    ctx.trigger_nodes_of(&network.name_any());
                }
            });
        });
    }

    fn watch_nodes<N: Node>(&mut self) {
        self.watch(self.in_namespaces(), watcher::Config::default(), |ctx, event: Event<Guarded<N>>| {
            N::watched(&ctx.stores).handle(&event, |node| {
                let (namespace, name) = (node.namespace().unwrap_or_default(), node.name_any());
                ctx.triggers.node(&NodeKey { kind: N::KIND, namespace, name });
                // The status of the Network aggregates its nodes.
                node.0.iter().for_each(|node| ctx.triggers.network(node.network()));
            });
        });
    }

    /// A released hotkey triggers the nodes that wait for it.
    fn watch_reservations(&mut self) {
        self.watch(self.everywhere(), watcher::Config::default(), |ctx, event: Event<HotkeyReservation>| {
            ctx.caches.reservations.handle(&event, |changed| match changed {
                CacheEvent::Changed(_) => {}
                CacheEvent::Deleted(reservation) => {
                    let wants = |status: &NodeStatus| status.hotkey.as_ref() == Some(&reservation.spec.hotkey);
                    ctx.stores.keys_with(wants).iter().for_each(|key| ctx.triggers.node(key));
                }
                CacheEvent::DeletedUnknown => ctx.trigger_all(),
            });
        });
    }

    fn watch_machines(&mut self) {
        let cordoned = watcher::Config::default().fields(Cordoned::SELECTOR);
        self.watch(self.everywhere(), cordoned, |ctx, event: Event<Machine>| {
            machines::tell(&ctx.stores, &ctx.triggers, &ctx.cordoned.handle(&event));
        });
    }

    /// A kind that the operator creates. A change triggers the owner.
    fn watch_owned<K: Cached + kube::Resource<Scope = NamespaceResourceScope>>(&mut self) {
        let managed = watcher::Config::default().labels(labels::MANAGED);
        self.watch(self.in_namespaces(), managed, |ctx, event: Event<K>| {
            K::cache(&ctx.caches).handle(&event, |changed| match changed {
                CacheEvent::Changed(object) | CacheEvent::Deleted(object) => ctx.trigger_owner(object.meta()),
                CacheEvent::DeletedUnknown => ctx.trigger_all(),
            });
        });
    }
}

async fn run_networks(ctx: &Arc<Context>, stop: &CancellationToken) {
    let reconcile = |network: Arc<Guarded<Network>>| {
        let ctx = Arc::clone(ctx);
        async move { network::reconcile(&network, &ctx).await }
    };
    let forget = |name: &str| network::forget(name, ctx);
    controller::run(ctx.stores.networks.store(), &ctx.triggers.networks, stop, reconcile, forget).await;
}

async fn run_nodes<N: Node>(ctx: &Arc<Context>, trigger: &Trigger<Guarded<N>>, stop: &CancellationToken) {
    let reconcile = |node: Arc<Guarded<N>>| {
        let ctx = Arc::clone(ctx);
        async move { reconcile::reconcile(&node, &ctx).await }
    };
    controller::run(N::watched(&ctx.stores).store(), trigger, stop, reconcile, |_| {}).await;
}

fn context(args: &Args, clients: Clients, metrics: Metrics) -> Context {
    let Clients { client, connect, poll, .. } = clients;
    let (stores, triggers) = (Stores::default(), Arc::new(Triggers::default()));
    let (queues, known) = (Arc::clone(&triggers), stores.clone());
    let on_change = move |key: &NodeKey| {
        queues.node(key);
        let network = (key.kind == Kind::Validator).then(|| known.node(key)).flatten();
        if let Some((_, network)) = network {
            queues.network(&network);
        }
    };
    let reporter = Reporter { controller: labels::FIELD_MANAGER.into(), instance: Some(args.identity.clone()) };
    Context {
        chains: Arc::new(Chains::new(connect, on_chain_change(stores.clone(), Arc::clone(&triggers)))),
        sidecars: Arc::new(Sidecars::new(poll, Arc::new(on_change))),
        recorder: Recorder::new(client.clone(), reporter),
        client,
        stores,
        caches: Arc::default(),
        hotkeys: Hotkeys::default(),
        triggers,
        metrics,
        ended_pods: EndedPods::default(),
        reconcile_throttle: Throttle::default(),
        file_throttle: Throttle::default(),
        dry_runs: DryRuns::default(),
        disruptions: Disruptions::default(),
        cordoned: Arc::new(Cordoned::default()),
        default_image: DefaultImage {
            name: args.sidecar_image.clone(),
            pull_secrets: args.image_pull_secrets.iter().filter(|name| !name.is_empty()).cloned().collect(),
        },
        versions: Mutex::default(),
    }
}

/// Triggers the Network and all its nodes when a chain problem starts or ends, and otherwise the nodes whose values changed.
fn on_chain_change(stores: Stores, triggers: Arc<Triggers>) -> crate::chains::OnChange {
    let previous: Mutex<HashMap<String, (Option<Problem>, bool)>> = Mutex::default();
    Arc::new(move |network, state| {
        let now = (state.problem.clone(), state.metagraph.is_some());
        let health_changed = previous.lock().insert(network.to_owned(), now.clone()) != Some(now);
        if health_changed {
            triggers.network(network);
            stores.keys_of(network).iter().for_each(|key| triggers.node(key));
        } else {
            trigger_for_block(&stores, &triggers, network, state);
        }
    })
}

fn trigger_for_block(stores: &Stores, triggers: &Triggers, network: &str, state: &ChainState) {
    let (Some(metagraph), Some(object)) = (&state.metagraph, stores.network(network)) else { return };
    let minimum_stake = object.spec.minimum_stake.0;
    let by_hotkey: HashMap<Hotkey, &Neuron> = metagraph.neurons.iter().map(|neuron| (neuron.hotkey, neuron)).collect();
    let changed = |status: &NodeStatus| {
        let hotkey = status.hotkey.as_ref().and_then(|hotkey| hotkey.parse::<Hotkey>().ok());
        let neuron = hotkey.and_then(|hotkey| by_hotkey.get(&hotkey).copied());
        hotkey.is_some() && status::chain_changed(status, neuron, metagraph, minimum_stake)
    };
    stores.visit_nodes(|key, of, status| {
        if of == network && changed(status) {
            triggers.node(key);
        }
    });
    let written = object.status.as_ref().and_then(|status| status.chain.as_ref()?.block).unwrap_or(0);
    if metagraph.block.abs_diff(written) >= u64::from(metagraph.tempo) {
        triggers.network(network);
    }
}
