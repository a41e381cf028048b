//! Builds every part and owns the order of their end.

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
use crate::caches::{Kept, News};
use crate::chains::{ChainState, Chains, Problem};
use crate::context::{Context, DefaultImage, Guarded, Stores, Triggers};
use crate::controller::{self, Trigger};
use crate::dry_run::DryRuns;
use crate::events::Recorder;
use crate::hotkeys::Hotkeys;
use crate::interruptions::Interruptions;
use crate::leader::Leadership;
use crate::machines::Cordoned;
use crate::metrics::{Fleet, Metrics};
use crate::node::{Kind, Node, NodeKey};
use crate::retries::{EndedPods, Pace};
use crate::sidecars::{Ask, Sidecars, ask};
use crate::watches::{WATCH_TIME, Watches};
use crate::{admin, finalize, labels, machines, network, reconcile, status};

/// An API server that says nothing for this long does not answer.
const REQUEST_TIME: Duration = Duration::from_secs(10);
/// How long reconciles may go on after the signal to stop: well below a pod's 30 s, so that the Lease is given back.
const GRACE: Duration = Duration::from_secs(10);

/// Runs until a signal comes or the Lease is lost.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let stop = stop_on_signal()?;
    let metrics = Metrics::new();
    let watches = Arc::new(Watches::default());
    let endpoints = tokio::spawn(admin::serve(args.listen, metrics.clone(), Arc::clone(&watches), stop.clone()));
    let (client, watching) = clients().await?;
    let outside = Outside { client, watching, connect: Arc::new(SubxtConnect), ask: Arc::new(ask) };
    let result = operate(&args, outside, metrics, watches, &stop).await;
    stop.cancel();
    endpoints.await.context("the HTTP server panicked")??;
    result
}

/// Everything that the operator talks to.
pub(crate) struct Outside {
    /// For requests, which have a deadline.
    pub(crate) client: Client,
    /// For watches, which stay open.
    pub(crate) watching: Client,
    /// The way to the chains.
    pub(crate) connect: Arc<dyn Connect>,
    /// The way to the sidecars.
    pub(crate) ask: Ask,
}

/// Waits for the Lease, and runs the controllers until told to stop or until the Lease is lost.
pub(crate) async fn operate(
    args: &Args,
    outside: Outside,
    metrics: Metrics,
    watches: Arc<Watches>,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let (client, watching) = (outside.client.clone(), outside.watching.clone());
    let ctx = Arc::new(context(args, outside, metrics));
    // A replica that waits for the Lease listens, too, so that it can take over at once.
    let _listening = Listener::start(&ctx, watching.clone(), watches, args.namespaces());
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
    Ok((client(REQUEST_TIME)?, client(WATCH_TIME + REQUEST_TIME)?))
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

/// Waits for the Lease, acts while it is held, and gives it back.
async fn lead(mut leadership: Leadership, ctx: &Arc<Context>, stop: &CancellationToken) -> anyhow::Result<()> {
    if let Some(gained) = stop.run_until_cancelled(leadership.gained()).await {
        gained?;
        tracing::info!("Lease acquired, starting the controllers");
        let acting = stop.child_token();
        let mut controllers = tokio::spawn(act(Arc::clone(ctx), acting));
        tokio::select! {
            ended = &mut controllers => ended.context("the controllers panicked")??,
            () = leadership.lost() => {
                // Another replica may act already, so nothing is brought to its end.
                controllers.abort();
                anyhow::bail!("the Lease was lost");
            }
        }
    }
    leadership.release().await;
    Ok(())
}

/// Runs the controllers until told to stop.
async fn act(ctx: Arc<Context>, stop: CancellationToken) -> anyhow::Result<()> {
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
        // Before everything that exists has been read once, what is missing is only not read yet.
        if stop.run_until_cancelled(ctx.ready()).await.is_some() {
            tokio::join!(
                run_networks(&ctx, &stop),
                run_nodes(&ctx, &ctx.triggers.validators, &stop),
                run_nodes(&ctx, &ctx.triggers.miners, &stop),
            );
        }
    };
    let abandoned = finalize::release_abandoned(&ctx);
    let patience = async {
        stop.cancelled().await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        () = controllers => {}
        () = abandoned => {}
        () = patience => tracing::warn!(grace = ?GRACE, "stopping before all reconciles have finished"),
    }
    sidecars.await.context("the task that polls the sidecars panicked")?;
    axons.await.context("the task that connects to the axons panicked")?;
    ctx.chains.shutdown().await;
    Ok(())
}

/// The tasks that hear of everything. They end when this is dropped.
struct Listener {
    ctx: Arc<Context>,
    client: Client,
    watches: Arc<Watches>,
    /// All, if there are none.
    namespaces: Vec<String>,
    tasks: JoinSet<()>,
}

impl Listener {
    fn start(ctx: &Arc<Context>, client: Client, watches: Arc<Watches>, namespaces: Vec<String>) -> JoinSet<()> {
        let mut listener = Self { ctx: Arc::clone(ctx), client, watches, namespaces, tasks: JoinSet::new() };
        listener.hear_networks();
        listener.hear_nodes::<Validator>();
        listener.hear_nodes::<Miner>();
        listener.hear_reservations();
        listener.hear_machines();
        listener.hear_made::<Pod>();
        listener.hear_made::<PersistentVolumeClaim>();
        listener.hear_made::<ConfigMap>();
        listener.hear_made::<Service>();
        listener.hear_made::<ServiceAccount>();
        listener.hear_made::<Role>();
        listener.hear_made::<RoleBinding>();
        listener.hear_made::<PodDisruptionBudget>();
        listener.tasks
    }

    fn hear<K>(&mut self, places: Vec<Api<K>>, config: watcher::Config, hear: fn(&Context, Event<K>))
    where
        K: kube::Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    {
        let ctx = Arc::clone(&self.ctx);
        self.tasks.spawn(Arc::clone(&self.watches).follow(places, config, move |event| hear(&ctx, event)));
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

    fn hear_networks(&mut self) {
        self.hear(self.everywhere(), watcher::Config::default(), |ctx, event: Event<Guarded<Network>>| {
            ctx.stores.networks.hear(&event, |network| {
                ctx.triggers.network(&network.name_any());
                if network.0.is_err() {
                    ctx.tell_nodes_of(&network.name_any());
                }
            });
        });
    }

    fn hear_nodes<N: Node>(&mut self) {
        self.hear(self.in_namespaces(), watcher::Config::default(), |ctx, event: Event<Guarded<N>>| {
            N::watched(&ctx.stores).hear(&event, |node| {
                let (namespace, name) = (node.namespace().unwrap_or_default(), node.name_any());
                ctx.triggers.node(&NodeKey { kind: N::KIND, namespace, name });
                // The Network sums up its nodes.
                node.0.iter().for_each(|node| ctx.triggers.network(node.network()));
            });
        });
    }

    /// A hotkey that is free again is news for the nodes that wait for it.
    fn hear_reservations(&mut self) {
        self.hear(self.everywhere(), watcher::Config::default(), |ctx, event: Event<HotkeyReservation>| {
            ctx.caches.reservations.hear(&event, |news| match news {
                News::Put(_) => {}
                News::Gone(reservation) => {
                    let wants = |status: &NodeStatus| status.hotkey.as_ref() == Some(&reservation.spec.hotkey);
                    ctx.stores.keys_with(wants).iter().for_each(|key| ctx.triggers.node(key));
                }
                News::Lost => ctx.tell_all(),
            });
        });
    }

    fn hear_machines(&mut self) {
        let cordoned = watcher::Config::default().fields(Cordoned::SELECTOR);
        self.hear(self.everywhere(), cordoned, |ctx, event: Event<Machine>| {
            machines::tell(&ctx.stores, &ctx.triggers, &ctx.cordoned.hear(&event));
        });
    }

    /// What the operator makes, and somebody else may change.
    fn hear_made<K: Kept + kube::Resource<Scope = NamespaceResourceScope>>(&mut self) {
        let managed = watcher::Config::default().labels(labels::MANAGED);
        self.hear(self.in_namespaces(), managed, |ctx, event: Event<K>| {
            K::cache(&ctx.caches).hear(&event, |news| match news {
                News::Put(object) | News::Gone(object) => ctx.tell_owner(object.meta()),
                News::Lost => ctx.tell_all(),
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

fn context(args: &Args, outside: Outside, metrics: Metrics) -> Context {
    let Outside { client, connect, ask, .. } = outside;
    let (stores, triggers) = (Stores::default(), Arc::new(Triggers::default()));
    let (queues, known) = (Arc::clone(&triggers), stores.clone());
    let on_answer = move |key: &NodeKey| {
        queues.node(key);
        let network = (key.kind == Kind::Validator).then(|| known.node(key)).flatten();
        if let Some((_, network)) = network {
            queues.network(&network);
        }
    };
    let reporter = Reporter { controller: labels::FIELD_MANAGER.into(), instance: Some(args.identity.clone()) };
    Context {
        chains: Arc::new(Chains::new(connect, chain_teller(stores.clone(), Arc::clone(&triggers)))),
        sidecars: Arc::new(Sidecars::new(ask, Arc::new(on_answer))),
        recorder: Recorder::new(client.clone(), reporter),
        client,
        stores,
        caches: Arc::default(),
        hotkeys: Hotkeys::default(),
        triggers,
        metrics,
        ended_pods: EndedPods::default(),
        pace: Pace::default(),
        spread: Pace::default(),
        dry_runs: DryRuns::default(),
        interruptions: Interruptions::default(),
        cordoned: Arc::new(Cordoned::default()),
        default_image: DefaultImage {
            name: args.sidecar_image.clone(),
            pull_secrets: args.image_pull_secrets.iter().filter(|name| !name.is_empty()).cloned().collect(),
        },
        versions: Mutex::default(),
    }
}

/// Tells the controllers what a new view of a chain is news for: everything when a problem came or went, else the nodes
/// whose own values changed in a way that counts.
fn chain_teller(stores: Stores, triggers: Arc<Triggers>) -> crate::chains::OnChange {
    let told: Mutex<HashMap<String, (Option<Problem>, bool)>> = Mutex::default();
    Arc::new(move |network, state| {
        let now = (state.problem.clone(), state.metagraph.is_some());
        let turned = told.lock().insert(network.to_owned(), now.clone()) != Some(now);
        if turned {
            triggers.network(network);
            stores.keys_of(network).iter().for_each(|key| triggers.node(key));
        } else {
            tell_of_block(&stores, &triggers, network, state);
        }
    })
}

fn tell_of_block(stores: &Stores, triggers: &Triggers, network: &str, state: &ChainState) {
    let (Some(metagraph), Some(object)) = (&state.metagraph, stores.network(network)) else { return };
    let minimum_stake = object.spec.minimum_stake.0;
    let by_hotkey: HashMap<Hotkey, &Neuron> = metagraph.neurons.iter().map(|neuron| (neuron.hotkey, neuron)).collect();
    let news = |status: &NodeStatus| {
        let hotkey = status.hotkey.as_ref().and_then(|hotkey| hotkey.parse::<Hotkey>().ok());
        let neuron = hotkey.and_then(|hotkey| by_hotkey.get(&hotkey).copied());
        hotkey.is_some() && status::chain_news(status, neuron, metagraph, minimum_stake)
    };
    stores.visit_nodes(|key, of, status| {
        if of == network && news(status) {
            triggers.node(key);
        }
    });
    let written = object.status.as_ref().and_then(|status| status.chain.as_ref()?.block).unwrap_or(0);
    if metagraph.block.abs_diff(written) >= u64::from(metagraph.tempo) {
        triggers.network(network);
    }
}
