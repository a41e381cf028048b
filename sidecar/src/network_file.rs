//! Loads the Network's configuration from `network.json`, which the operator writes, or from the equivalent flags.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use sidecar_util::MemberId;
use sidecar_util::ValueError;
use sidecar_util::config::{GroupConfig, Member, NetworkConfig, SharedGroup};
use tokio::sync::watch;

use crate::watched_file::{FileContent, WatchedFile};

/// Valid numbers of voters. An even number tolerates no more failures than the next lower odd number.
const VOTERS: [u8; 3] = [3, 5, 7];

/// Where the Network's configuration comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NetworkSource {
    /// `--config`.
    File(PathBuf),
    /// `--endpoint`, `--netuid` and the flags that depend on them.
    Flags(Box<NetworkConfig>),
}

/// The last valid content of the network file, and the error if its current content is invalid.
#[derive(Debug, Clone)]
pub(crate) struct NetworkFile {
    /// The last valid version.
    pub(crate) network: watch::Receiver<Arc<NetworkConfig>>,
    /// The error, if the current version is invalid.
    pub(crate) error: watch::Receiver<Option<String>>,
}

impl NetworkFile {
    /// Loads the Network's configuration. Also returns a future that applies later changes to the file.
    ///
    /// # Errors
    /// The file is missing or invalid.
    pub(crate) async fn of(source: &NetworkSource) -> anyhow::Result<(Self, BoxFuture<'static, ()>)> {
        match source {
            NetworkSource::File(path) => {
                let (file, watched) = Self::open(path.clone()).await?;
                Ok((file, Box::pin(watched.run())))
            }
            NetworkSource::Flags(network) => {
                let (sender, network) = watch::channel(Arc::new((**network).clone()));
                let file = Self { network, error: watch::Sender::default().subscribe() };
                // Keep the sender alive, because some components treat a dropped sender as a shutdown.
                Ok((file, Box::pin(async move { sender.closed().await })))
            }
        }
    }

    /// Reads the file for the first time.
    pub(crate) async fn open(path: PathBuf) -> anyhow::Result<(Self, WatchedFile<NetworkConfig>)> {
        let file = WatchedFile::open(path, |path, read| Ok(parse_network(path, read)?)).await?;
        let FileContent { content, error } = file.subscribe();
        Ok((Self { network: content, error }, file))
    }
}

/// Reason why the network file cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NetworkConfigError {
    #[error("network file `{}` cannot be read ({cause}): check --config", path.display())]
    Read { path: PathBuf, cause: String },
    #[error("network file `{}` is invalid: {cause}", path.display())]
    Parse { path: PathBuf, cause: String },
    #[error("network file `{}`: {cause}", path.display())]
    Field { path: PathBuf, cause: ValueError },
}

/// Parses and checks the network file.
///
/// # Errors
/// The content is invalid. The error names the file, the field and the fix.
pub(crate) fn parse_network(path: &Path, read: std::io::Result<Vec<u8>>) -> Result<NetworkConfig, NetworkConfigError> {
    let bytes = read.map_err(|error| NetworkConfigError::Read { path: path.to_owned(), cause: error.to_string() })?;
    let network: NetworkConfig = serde_json::from_slice(&sidecar_util::to_utf8(&bytes))
        .map_err(|error| NetworkConfigError::Parse { path: path.to_owned(), cause: error.to_string() })?;
    check(&network).map_err(|cause| NetworkConfigError::Field { path: path.to_owned(), cause })?;
    Ok(network)
}

pub(crate) fn check(network: &NetworkConfig) -> Result<(), ValueError> {
    if network.endpoints.is_empty() {
        return Err(ValueError::new("endpoints", "[]", "is empty: give at least one chain endpoint"));
    }
    for (field, endpoints) in [("endpoints", &network.endpoints), ("archive_endpoints", &network.archive_endpoints)] {
        for endpoint in endpoints {
            endpoint.check().map_err(|error| error.of_field(field))?;
        }
    }
    if network.verification_ttl_s == 0 {
        let expected = "would query the chain for every verification: give at least 1 second";
        return Err(ValueError::new("verification_ttl_s", 0, expected));
    }
    network.store.check().map_err(|error| error.of_field("store"))?;
    if let Some(problem) = network.store.ignored_prefix() {
        // Stored files can contain such a prefix, and it must not stop a validator from starting.
        tracing::warn!(%problem, "a prefix in the rules for the store is ignored");
    }
    if let Some(store) = &network.remote_store {
        check_members("remote_store.validators", &store.validators)?;
    }
    network.group.as_ref().map_or(Ok(()), check_group)
}

fn check_group(group: &GroupConfig) -> Result<(), ValueError> {
    if group.cluster_id.is_empty() {
        return Err(ValueError::new("group.cluster_id", "", "is empty: give the group an ID"));
    }
    if !VOTERS.contains(&group.voters) {
        return Err(ValueError::new("group.voters", group.voters, "is not 3, 5 or 7"));
    }
    let SharedGroup { external, addresses, join } = &group.shared;
    let external: Vec<Member> = external.iter().map(Member::from).collect();
    let lists = [
        ("members", &group.members),
        ("shared.external", &external),
        ("shared.addresses", addresses),
        ("shared.join", join),
    ];
    for (field, members) in lists {
        check_members(&format!("group.{field}"), members)?;
    }
    if let (Some(first), false) = (external.first(), join.is_empty()) {
        let expected =
            "is listed in a group of another owner: only the founder lists members, so remove `external` or `join`";
        return Err(ValueError::new("group.shared.external", first.hotkey, expected));
    }
    let is_own = |other: &&Member| group.members.iter().any(|own| own.hotkey == other.hotkey);
    match external.iter().find(is_own) {
        Some(own) => {
            Err(ValueError::new("group.shared.external", own.hotkey, "is also in `members`: a hotkey has one owner"))
        }
        None => Ok(()),
    }
}

fn check_members(field: &str, members: &[Member]) -> Result<(), ValueError> {
    for (i, member) in members.iter().enumerate() {
        check_peer(&member.address).map_err(|error| error.of_field(&format!("{field}[{i}].address")))?;
        if member.replica > MemberId::REPLICA_MAX {
            let expected = format!("is too high: use 0 to {}", MemberId::REPLICA_MAX);
            return Err(ValueError::new(&format!("{field}[{i}].replica"), member.replica, &expected));
        }
        if members[..i].iter().any(|other| other.id() == member.id()) {
            let expected = "is in the list twice: give each sidecar of a hotkey its own `replica`";
            return Err(ValueError::new(&format!("{field}[{i}].hotkey"), member.hotkey, expected));
        }
    }
    Ok(())
}

pub(crate) fn check_peer(address: &str) -> Result<(), ValueError> {
    let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
    if port.and_then(|port| port.parse::<u16>().ok()).is_none_or(|port| port == 0) {
        let expected = "is not a host with a port, such as validator-a.default.svc:9101";
        return Err(ValueError::new("address", address, expected));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_file_errors_name_file_and_field() {
        let alice = "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY";
        let good = format!(
            r#"{{"network": "default", "endpoints": ["ws://chain:9944"], "netuid": 1, "genesis_hash": null,
                "minimum_stake": "1000", "verification_ttl_s": 60,
                "group": {{"cluster_id": "a", "bootstrap_member": "{alice}", "bootstrapped": false, "voters": 3,
                    "members": [{{"hotkey": "{alice}", "address": "a:7000"}}]}}}}"#
        );
        let path = Path::new("/etc/mycelium/network.json");
        let parse = |text: &str| parse_network(path, Ok(text.as_bytes().to_vec()));
        parse(&good).unwrap();
        let latin_1 =
            good.replacen("default", "d?fault", 1).bytes().map(|byte| if byte == b'?' { 0xe9 } else { byte }).collect();
        assert!(parse_network(path, Ok(latin_1)).unwrap_err().to_string().contains("line 1"));
        let refused = |from: &str, to: &str, part: &str| {
            let bad = good.replacen(from, to, 1);
            assert_ne!(bad, good);
            let error = parse(&bad).unwrap_err().to_string();
            assert!(error.starts_with("network file `/etc/mycelium/network.json`") && error.contains(part), "{error}");
        };
        refused("ws://chain:9944", "http://chain:9944", "endpoints: `http://chain:9944` is not a WebSocket URL");
        refused("[\"ws://chain:9944\"]", "[]", "endpoints: `[]` is empty");
        refused("\"netuid\"", "\"netuidd\"", "netuidd");
        refused(
            "\"netuid\"",
            "\"archive_endpoints\": [\"http://old:1\"], \"netuid\"",
            "archive_endpoints: `http://old:1` is not a WebSocket URL",
        );
        refused("\"1000\"", "1000", "line 2");
        refused("\"verification_ttl_s\": 60", "\"verification_ttl_s\": 0", "at least 1 second");
        refused("\"voters\": 3", "\"voters\": 4", "group.voters: `4` is not 3, 5 or 7");
        refused("a:7000", "a:0", "group.members[0].address: `a:0`");
        refused("a:7000", "a", "group.members[0].address: `a`");
        refused("\"cluster_id\": \"a\"", "\"cluster_id\": \"\"", "group.cluster_id");
        refused(
            &format!("{{\"hotkey\": \"{alice}\", \"address\": \"a:7000\"}}"),
            &format!(
                "{{\"hotkey\": \"{alice}\", \"address\": \"a:7000\"}}, {{\"hotkey\": \"{alice}\", \"address\": \"b:7000\"}}"
            ),
            "in the list twice",
        );
        refused(alice, "5Grw", "5Grw");
    }
}
