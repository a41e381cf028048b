//! Finds the newest image or git commit of each feed that a workload follows.
//!
//! Registries enforce rate limits. Workloads with the same feed and pull secrets therefore share one check, and each
//! failure doubles the delay before the next check. When a registry reports that its limit is exceeded, all of its
//! feeds are paused.

mod body;
mod credentials;
mod git;
mod oci;

pub(crate) use oci::root_cause;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crds::v1alpha1::conditions::reason;
use futures::future::BoxFuture;
use kube::Client;
use oci_client::secrets::RegistryAuth;
use parking_lot::Mutex;
use tokio::time::{Instant, interval, timeout};
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::credentials::PullSecrets;
use crate::cluster::triggers::Triggers;
use crate::model::feed::{Feed, FeedProblem, Protocol, Release};
use crate::model::workload::WorkloadKey;
use crate::probes::chains::Chains;

/// Timeout for a whole check, including all pages of tags.
const CHECK_MAX: Duration = Duration::from_mins(1);
/// Maximum backoff after failed checks, unless the configured interval is longer.
const BACKOFF_MAX: Duration = Duration::from_hours(1);
/// How long a workload counts as following a feed (an image or git repository) after it last asked for the newest
/// release. Every workload is reconciled at least every ten minutes.
const FOLLOWER_TTL: Duration = Duration::from_mins(15);
/// Interval between reads of a subnet's version key. Each read costs one call to the chain endpoint.
const VERSION_KEY_INTERVAL: Duration = Duration::from_mins(1);

pub(crate) type Answer = Result<Release, FeedProblem>;

/// Queries a registry or git server for the newest release.
pub(crate) type CheckFn = Arc<dyn Fn(Feed, RegistryAuth) -> BoxFuture<'static, Answer> + Send + Sync>;

/// The [`CheckFn`] for real servers.
pub(crate) fn check(feed: Feed, auth: RegistryAuth) -> BoxFuture<'static, Answer> {
    if feed.protocol == Protocol::Git { Box::pin(git::check(feed, auth)) } else { oci::check(feed, auth) }
}

/// The result of a feed's last check, and the time until the workload should ask again.
#[derive(Debug, Clone, Default)]
pub(crate) struct Checked {
    pub(crate) answer: Option<Answer>,
    pub(crate) next_in: Option<Duration>,
}

/// The latest answers from the registries and the git server in which a workload looks for new releases.
#[derive(Debug, Clone, Default)]
pub(crate) struct Checks {
    /// Results by container name.
    pub(crate) answers: HashMap<String, Answer>,
    pub(crate) next_in: Option<Duration>,
    /// Version key of the workload's subnet.
    pub(crate) version_key: Option<u64>,
}

/// A workload that checks an image or git repository for new releases.
pub(crate) struct Follower<'a> {
    pub(crate) key: &'a WorkloadKey,
    pub(crate) network: &'a str,
    pub(crate) interval: Duration,
    /// The user's request to update to the newest release. Each new value starts a check.
    pub(crate) request: Option<&'a String>,
}

type Key = (Feed, Option<PullSecrets>);

#[derive(Default)]
struct Entry {
    answer: Option<Answer>,
    /// When the last check finished, or `None` if a check is due immediately.
    checked_at: Option<Instant>,
    failures: u32,
    running: Option<AbortOnDropHandle<()>>,
    /// For each following workload, its Network and when it last asked for the feed.
    followers: HashMap<WorkloadKey, (String, Instant)>,
    /// The last update request of each workload.
    requests: HashMap<WorkloadKey, String>,
}

#[derive(Default)]
struct State {
    feeds: HashMap<Key, Entry>,
    /// Registries that have reported a rate limit, each with the end of its pause and the problem to report.
    limited: HashMap<String, (Instant, FeedProblem)>,
    /// The subnet's version key, by Network.
    version_keys: HashMap<String, u64>,
}

pub(crate) struct Registries {
    state: Arc<Mutex<State>>,
    client: Client,
    check: CheckFn,
    triggers: Arc<Triggers>,
}

impl Registries {
    pub(crate) fn new(client: Client, check: CheckFn, triggers: Arc<Triggers>) -> Self {
        Self { state: Arc::default(), client, check, triggers }
    }

    /// Returns the result of the last check for a feed's newest release, and starts another check if one is due. A
    /// finished check triggers a reconcile of every workload that follows the feed.
    pub(crate) fn newest(&self, feed: &Feed, secrets: Option<PullSecrets>, follower: &Follower<'_>) -> Checked {
        let (key, now) = ((feed.clone(), secrets), Instant::now());
        let mut state = self.state.lock();
        let limited = state.limited.get(&feed.registry).filter(|(until, _)| *until > now).cloned();
        let entry = state.feeds.entry(key.clone()).or_default();
        entry.followers.insert(follower.key.clone(), (follower.network.to_owned(), now));
        if let Some(request) = follower.request
            && entry.requests.insert(follower.key.clone(), request.clone()).as_ref() != Some(request)
        {
            (entry.answer, entry.checked_at) = (None, None);
        }

        let mut due = entry.checked_at.map_or(now, |at| at + backoff(follower.interval, entry.failures));
        if let Some((until, problem)) = limited.filter(|_| due <= now && entry.running.is_none()) {
            (due, entry.answer) = (until, Some(Err(problem)));
        }
        if due <= now && entry.running.is_none() {
            entry.running = Some(self.start(key, follower.interval));
        }
        Checked { answer: entry.answer.clone(), next_in: (due > now).then(|| due - now) }
    }

    /// Returns the version key of a Network's subnet. It is only known if one of the Network's workloads follows a
    /// feed.
    pub(crate) fn version_key(&self, network: &str) -> Option<u64> {
        self.state.lock().version_keys.get(network).copied()
    }

    fn start(&self, key: Key, interval: Duration) -> AbortOnDropHandle<()> {
        let (state, triggers) = (Arc::downgrade(&self.state), Arc::clone(&self.triggers));
        let (client, check) = (self.client.clone(), Arc::clone(&self.check));
        AbortOnDropHandle::new(tokio::spawn(async move {
            let (feed, secrets) = &key;
            let checked = async {
                let logins = match secrets {
                    Some(secrets) if feed.protocol == Protocol::Git => {
                        vec![credentials::of_git(&client, secrets).await?]
                    }
                    _ => credentials::find(&client, secrets.as_ref(), feed).await?,
                };
                check_with_each(&check, feed, logins).await
            };
            let unreachable = if feed.protocol == Protocol::Git { git::unreachable } else { oci::unreachable };
            let answer =
                timeout(CHECK_MAX, checked).await.unwrap_or_else(|_| Err(unreachable(feed, "no answer in a minute")));

            let Some(state) = state.upgrade() else { return };
            let State { feeds, limited, .. } = &mut *state.lock();
            let Some(entry) = feeds.get_mut(&key) else { return };
            entry.failures = if answer.is_ok() { 0 } else { entry.failures.saturating_add(1) };
            if let Some(problem) =
                answer.as_ref().err().filter(|problem| problem.reason == reason::REGISTRY_RATE_LIMITED)
            {
                let until = Instant::now() + backoff(interval, entry.failures).min(BACKOFF_MAX);
                limited.insert(feed.registry.clone(), (until, problem.clone()));
            }
            (entry.answer, entry.checked_at, entry.running) = (Some(answer), Some(Instant::now()), None);
            entry.followers.keys().for_each(|follower| triggers.workload(follower));
        }))
    }

    /// Schedules an immediate check of the feeds that a Network's workloads follow, except for feeds in backoff.
    fn check_now(&self, network: &str) {
        for entry in self.state.lock().feeds.values_mut().filter(|entry| entry.failures == 0) {
            for (follower, _) in entry.followers.iter().filter(|(_, (of, _))| of == network) {
                entry.checked_at = None;
                self.triggers.workload(follower);
            }
        }
    }

    /// Drops the feeds that no workload has asked for recently, and returns the Networks of the workloads that follow
    /// the remaining feeds.
    fn followed_networks(&self) -> Vec<String> {
        let mut state = self.state.lock();
        state.limited.retain(|_, (until, _)| *until > Instant::now());
        state.feeds.retain(|_, entry| {
            entry.followers.retain(|_, (_, asked)| asked.elapsed() < FOLLOWER_TTL);
            entry.requests.retain(|workload, _| entry.followers.contains_key(workload));
            !entry.followers.is_empty()
        });
        let mut networks: Vec<_> = state
            .feeds
            .values()
            .flat_map(|entry| entry.followers.values())
            .map(|(network, _)| network.clone())
            .collect();
        networks.sort();
        networks.dedup();
        networks
    }

    /// Polls the subnets' version keys, and starts a check when one increases, because the chain then rejects weights
    /// from older code.
    pub(crate) async fn follow_version_keys(&self, chains: &Chains) {
        let mut rounds = interval(VERSION_KEY_INTERVAL);
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            let networks = self.followed_networks();
            self.state.lock().version_keys.retain(|network, _| networks.contains(network));
            for network in networks {
                let Some(key) = chains.version_key(&network).await else { continue };
                // The first read counts as an increase, because the key may have risen since the first check.
                let known = self.state.lock().version_keys.insert(network.clone(), key);
                if known.unwrap_or(0) < key {
                    tracing::info!(network, key, "version key of the subnet is new, checking the registries");
                    self.check_now(&network);
                }
            }
        }
    }
}

/// Tries each login until the registry accepts one, and otherwise returns the first refusal. Without any login, the
/// check is anonymous.
async fn check_with_each(check: &CheckFn, feed: &Feed, logins: Vec<RegistryAuth>) -> Answer {
    // Many registries answer with 404 if a login has no access to the repository.
    let is_refused = |answer: &Answer| {
        answer
            .as_ref()
            .is_err_and(|problem| [reason::REGISTRY_DENIED, reason::IMAGE_NOT_FOUND].contains(&problem.reason))
    };
    let mut logins = logins.into_iter();
    let first = check(feed.clone(), logins.next().unwrap_or(RegistryAuth::Anonymous)).await;
    if is_refused(&first) {
        for login in logins {
            let answer = check(feed.clone(), login).await;
            if !is_refused(&answer) {
                return answer;
            }
        }
    }
    first
}

fn backoff(interval: Duration, failures: u32) -> Duration {
    interval.saturating_mul(2_u32.saturating_pow(failures)).min(BACKOFF_MAX.max(interval))
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::fixtures::api_server::ApiServer;
    use crate::fixtures::key;
    use crate::model::feed::Selector;

    /// Returns the seconds at which repositories are checked while two workloads ask for each of them once per second.
    async fn checks(repositories: &[&str], problem: Option<&'static str>, version_key_at: u64) -> Vec<u64> {
        let (times, start) = (Arc::new(Mutex::new(Vec::new())), Instant::now());
        let record = Arc::clone(&times);
        let check: CheckFn = Arc::new(move |_, _| {
            record.lock().push(start.elapsed().as_secs());
            let release = Release { tag: String::new(), digest: String::new(), skipped: None };
            let answer = problem.map_or(Ok(release), |reason| Err(FeedProblem { reason, message: String::new() }));
            Box::pin(async { answer })
        });
        let registries = Registries::new(ApiServer::start().1, check, Arc::default());
        for second in 0..100 {
            if second == version_key_at {
                registries.check_now("default");
            }
            for (repository, name) in repositories.iter().flat_map(|repository| [(repository, "a"), (repository, "b")])
            {
                let selector = Selector::Tag("latest".into());
                let feed = Feed {
                    registry: "registry.example".into(),
                    repository: (*repository).into(),
                    selector,
                    protocol: Protocol::Https,
                };
                let key = WorkloadKey { name: name.into(), ..key() };
                registries.newest(
                    &feed,
                    None,
                    &Follower { key: &key, network: "default", interval: Duration::from_secs(20), request: None },
                );
                tokio::task::yield_now().await;
            }
            sleep(Duration::from_secs(1)).await;
        }
        times.lock().clone()
    }

    #[tokio::test]
    async fn a_refused_login_does_not_hide_the_next_one() {
        let check: CheckFn = Arc::new(|_, login| {
            let refusal = |reason| Err(FeedProblem { reason, message: String::new() });
            let answer = match login {
                RegistryAuth::Basic(user, _) if user == "expired" => refusal(reason::REGISTRY_DENIED),
                RegistryAuth::Basic(user, _) if user == "stranger" => refusal(reason::IMAGE_NOT_FOUND),
                _ => Ok(Release { tag: "1".into(), digest: String::new(), skipped: None }),
            };
            Box::pin(async { answer })
        });
        let selector = Selector::Tag("1".into());
        let feed = Feed { registry: "a.example".into(), repository: "x".into(), selector, protocol: Protocol::Https };
        for (users, expected) in [
            (&["expired", "stranger", "member"][..], None),
            (&["expired", "stranger"], Some(reason::REGISTRY_DENIED)),
            (&[], None),
        ] {
            let logins = users.iter().map(|user| RegistryAuth::Basic((*user).into(), String::new())).collect();
            assert_eq!(check_with_each(&check, &feed, logins).await.err().map(|problem| problem.reason), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn workloads_share_a_check_and_a_version_key_starts_one() {
        assert_eq!(checks(&["x"], None, 45).await, [0, 20, 40, 45, 65, 85]);
    }

    #[tokio::test(start_paused = true)]
    async fn failures_back_off_and_a_rate_limit_stops_all_feeds_of_the_registry() {
        assert_eq!(checks(&["x", "y"], Some(reason::REGISTRY_UNREACHABLE), 10).await, [0, 0, 40, 40]);
        assert_eq!(checks(&["x", "y"], Some(reason::REGISTRY_RATE_LIMITED), 10).await, [0, 40]);
        assert_eq!(backoff(Duration::from_mins(5), u32::MAX), BACKOFF_MAX);
    }
}
