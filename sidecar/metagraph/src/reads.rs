//! Reads chain data on demand, at the last finalised block or at any other block.
//!
//! Reads share the querier's connection, because public endpoints limit the number of connections. [`Reads::over`] uses
//! a connection without a querier. Each block is decoded with its own runtime (see `runtime.rs`). If the subtensor node
//! has pruned the block or its state, the read falls back to an archive endpoint, if one is configured. The archive
//! connection is opened on first use.
//!
//! Like a metagraph refresh, a read looks up names in the live metadata, and returns an error if the runtime lacks one.
//! `by_name.rs` reads anything that does not have a dedicated function.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use scale_decode::DecodeAsType;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use sidecar_util::chain::{
    AtBlock, Balance, Channel, Commitment, CommitmentField, HyperparamValue, Hyperparameters, Identity,
    RevealedCommitment, Stake, SubnetIdentity, WeightMatrix, WeightRow,
};
use sidecar_util::{Alpha, Axon, BlockHash, Coldkey, Hotkey, Metagraph, NetUid, Tao, Uid, ValueError};
use tokio::sync::{Mutex, watch};

use self::block::{Block, unsupported};
use crate::client::{ChainConnection, undecodable};
use crate::convert::to_axon;
use crate::querier::{ChainConfig, ChainView};
use crate::queries::RawAxon;
use crate::request_limiter::RequestLimiters;
use crate::rpc::CONNECT_DEADLINE;
use crate::source::ChainSource as _;
use crate::{ChainError, ChainProblem};

pub(crate) mod block;
mod by_name;
pub(crate) mod commits;
mod mechanisms;
mod revealed;

/// Timeout of one complete read, which can take several RPC calls: a weight matrix, for example, is read in pages. Each
/// call also has its own timeout.
pub const READ_DEADLINE: Duration = Duration::from_mins(1);

/// Number of storage indices per mechanism. A 16-bit index combines the mechanism and the netuid.
const NETUIDS_PER_MECHANISM: u16 = 4096;

/// The block at which to read chain data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum At {
    /// The last final block.
    #[default]
    Head,
    /// The newest block, which may still be reverted.
    Best,
    /// The block with this number on the best chain.
    Block(u64),
    /// The block with this hash.
    Hash(BlockHash),
}

/// Reads data of one chain. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Reads {
    connection: watch::Receiver<Option<ChainConnection>>,
    config: watch::Receiver<ChainConfig>,
    view: watch::Receiver<Arc<ChainView>>,
    limiters: RequestLimiters,
    /// The connection to an archive node, after its first use.
    archive: Arc<Mutex<Option<ChainConnection>>>,
}

impl Reads {
    pub(crate) fn new(
        connection: watch::Receiver<Option<ChainConnection>>,
        config: watch::Receiver<ChainConfig>,
        view: watch::Receiver<Arc<ChainView>>,
        limiters: RequestLimiters,
    ) -> Self {
        Self { connection, config, view, limiters, archive: Arc::default() }
    }

    /// Creates a reader that uses a single connection, without a querier. Once that connection is lost, all reads fail.
    pub fn over(connection: ChainConnection) -> Self {
        let config = ChainConfig::new(Vec::new(), NetUid(0));
        let (connection, config) = (watch::channel(Some(connection)).1, watch::channel(config).1);
        Self::new(connection, config, watch::channel(Arc::default()).1, RequestLimiters::default())
    }

    #[cfg(feature = "signing")]
    pub(crate) fn connections(&self) -> watch::Receiver<Option<ChainConnection>> {
        self.connection.clone()
    }

    /// Returns the current connection. If there is none, waits for one until a connection attempt would time out.
    ///
    /// # Errors
    /// [`ChainError::NotConnected`] with the reason.
    pub async fn connection(&self) -> Result<ChainConnection, ChainError> {
        self.connection_other_than(None).await
    }

    /// All neurons of a subnet, or `None` if the chain has no such subnet.
    pub async fn metagraph(&self, netuid: NetUid, at: At) -> Result<Option<Metagraph>, ChainError> {
        let read = move |block: Block| async move { block.subnet(netuid, None).await };
        Ok(self.read(at, read).await?.value.map(|subnet| subnet.metagraph).transpose()?)
    }

    /// Weights that the validators set in one mechanism of a subnet.
    pub async fn weights(&self, netuid: NetUid, mechanism: u8, at: At) -> Result<AtBlock<WeightMatrix>, ChainError> {
        self.matrix("Weights", netuid, mechanism, at).await
    }

    /// Bonds of the validators in one mechanism of a subnet.
    pub async fn bonds(&self, netuid: NetUid, mechanism: u8, at: At) -> Result<AtBlock<WeightMatrix>, ChainError> {
        self.matrix("Bonds", netuid, mechanism, at).await
    }

    /// Weights of one validator. The row is empty if the validator has set none.
    pub async fn weights_of(
        &self,
        netuid: NetUid,
        mechanism: u8,
        uid: Uid,
        at: At,
    ) -> Result<AtBlock<WeightRow>, ChainError> {
        self.row("Weights", netuid, mechanism, uid, at).await
    }

    /// Bonds of one validator. The row is empty if the validator has none.
    pub async fn bonds_of(
        &self,
        netuid: NetUid,
        mechanism: u8,
        uid: Uid,
        at: At,
    ) -> Result<AtBlock<WeightRow>, ChainError> {
        self.row("Bonds", netuid, mechanism, uid, at).await
    }

    /// The identity that the owner of a coldkey has published.
    pub async fn identity(&self, coldkey: Coldkey, at: At) -> Result<AtBlock<Option<Identity>>, ChainError> {
        let raw = self.value("the identity", (PALLET, "IdentitiesV2"), [json!(coldkey)], at).await?;
        Ok(raw.map(|raw: Option<RawIdentity>| {
            raw.map(|raw| Identity {
                name: text(&raw.name),
                url: text(&raw.url),
                github_repo: text(&raw.github_repo),
                image: text(&raw.image),
                discord: text(&raw.discord),
                description: text(&raw.description),
                additional: text(&raw.additional),
            })
        }))
    }

    /// The identity that the owner of a subnet has published.
    pub async fn subnet_identity(&self, netuid: NetUid, at: At) -> Result<AtBlock<Option<SubnetIdentity>>, ChainError> {
        let raw = self.value("the subnet's identity", (PALLET, "SubnetIdentitiesV3"), [json!(netuid)], at).await?;
        Ok(raw.map(|raw: Option<RawSubnetIdentity>| {
            raw.map(|raw| SubnetIdentity {
                subnet_name: text(&raw.subnet_name),
                github_repo: text(&raw.github_repo),
                subnet_contact: text(&raw.subnet_contact),
                subnet_url: text(&raw.subnet_url),
                discord: text(&raw.discord),
                description: text(&raw.description),
                logo_url: text(&raw.logo_url),
                additional: text(&raw.additional),
            })
        }))
    }

    /// Hyperparameters of a subnet, in the newest version that the runtime supports, or `None` if the chain has no such
    /// subnet.
    pub async fn hyperparameters(
        &self,
        netuid: NetUid,
        at: At,
    ) -> Result<AtBlock<Option<Hyperparameters>>, ChainError> {
        const WHAT: &str = "the hyperparameters";
        let read = move |block: Block| async move {
            let (version, method) = hyperparameters_method(&block)?;
            let answer = block.call(WHAT, ("SubnetInfoRuntimeApi", &method), &[json!(netuid)]).await?.json(WHAT)?;
            if answer.is_null() {
                return Ok(None);
            }
            let values =
                hyperparameters(&answer).ok_or_else(|| undecodable(WHAT)(format!("{method} has an unknown format")))?;
            Ok(Some(Hyperparameters { netuid, version, values }))
        };
        self.read(at, read).await
    }

    /// Balance of an account. All values are zero if the account does not exist.
    pub async fn balance(&self, coldkey: Coldkey, at: At) -> Result<AtBlock<Balance>, ChainError> {
        let raw = self.value("the balance", ("System", "Account"), [json!(coldkey)], at).await?;
        Ok(raw.map(|raw: Option<RawAccount>| {
            raw.map_or_else(Balance::default, |raw| Balance {
                free: Tao::from_rao(raw.data.free),
                reserved: Tao::from_rao(raw.data.reserved),
                frozen: Tao::from_rao(raw.data.frozen),
                nonce: raw.nonce,
            })
        }))
    }

    /// Stake of a coldkey on a hotkey in a subnet, or `None` if the hotkey does not exist.
    pub async fn stake(
        &self,
        hotkey: Hotkey,
        coldkey: Coldkey,
        netuid: NetUid,
        at: At,
    ) -> Result<AtBlock<Option<Stake>>, ChainError> {
        const WHAT: &str = "the stake";
        let read = move |block: Block| async move {
            let call = ("StakeInfoRuntimeApi", "get_stake_info_for_hotkey_coldkey_netuid");
            let arguments = [json!(hotkey), json!(coldkey), json!(netuid)];
            let raw: Option<RawStake> = block.call(WHAT, call, &arguments).await?.decode(WHAT)?;
            let stake = |raw: RawStake| Stake {
                hotkey,
                coldkey,
                netuid,
                stake: Alpha::from_rao(raw.stake),
                is_registered: raw.is_registered,
            };
            Ok(raw.map(stake))
        };
        self.read(at, read).await
    }

    /// The data that a neuron published with `set_commitment`.
    pub async fn commitment(
        &self,
        netuid: NetUid,
        hotkey: Hotkey,
        at: At,
    ) -> Result<AtBlock<Option<Commitment>>, ChainError> {
        let raw = self.storage((COMMITMENTS, "CommitmentOf"), &[json!(netuid), json!(hotkey)], at).await?;
        raw.try_map(|raw| commitment(hotkey, raw))
    }

    /// The data that all neurons of a subnet published with `set_commitment`, sorted by hotkey.
    pub async fn commitments(&self, netuid: NetUid, at: At) -> Result<AtBlock<Vec<Commitment>>, ChainError> {
        let entries = self.storage_entries((COMMITMENTS, "CommitmentOf"), &[json!(netuid)], at).await?;
        entries.try_map(|entries| {
            let mut all = Vec::with_capacity(entries.len());
            for (keys, raw) in entries {
                let hotkey = keys.get(1).cloned().unwrap_or_default();
                let hotkey = serde_json::from_value(hotkey).map_err(undecodable("the commitments"))?;
                all.extend(commitment(hotkey, raw)?);
            }
            all.sort_by_key(|commitment| commitment.hotkey);
            Ok(all)
        })
    }

    /// The data that a neuron published in a channel with `set_commitment_to`.
    pub async fn channel_commitment(
        &self,
        channel: Channel,
        hotkey: Hotkey,
        at: At,
    ) -> Result<AtBlock<Option<Commitment>>, ChainError> {
        let keys = [json!(index_of(channel.netuid, channel.mechanism)?), json!(hotkey), json!(channel.channel)];
        self.storage((COMMITMENTS, "ChannelCommitmentOf"), &keys, at).await?.try_map(|raw| commitment(hotkey, raw))
    }

    /// Returns a neuron's timelocked commitments that the chain has decrypted. The chain keeps only the most recent
    /// ones. Without a channel, returns those that were published with `set_commitment`.
    pub async fn revealed_commitments(
        &self,
        netuid: NetUid,
        hotkey: Hotkey,
        channel: Option<Channel>,
        at: At,
    ) -> Result<AtBlock<Vec<RevealedCommitment>>, ChainError> {
        let what = "the revealed commitments";
        let raw = match channel {
            None => self.value(what, (COMMITMENTS, "RevealedCommitments"), [json!(netuid), json!(hotkey)], at).await?,
            Some(Channel { netuid, mechanism, channel }) => {
                let keys = [json!(index_of(netuid, mechanism)?), json!(hotkey), json!(channel)];
                self.value(what, (COMMITMENTS, "ChannelRevealedCommitments"), keys, at).await?
            }
        };
        Ok(raw.map(|raw: Option<Vec<_>>| raw.unwrap_or_default().into_iter().map(revealed::revealed).collect()))
    }

    /// The published axon of a neuron.
    pub async fn axon(&self, netuid: NetUid, hotkey: Hotkey, at: At) -> Result<AtBlock<Option<Axon>>, ChainError> {
        let raw = self.value("the axon", (PALLET, "Axons"), [json!(netuid), json!(hotkey)], at).await?;
        Ok(raw.map(|raw: Option<RawAxon>| raw.and_then(|raw| to_axon(&raw))))
    }

    async fn value<V: DecodeAsType, const N: usize>(
        &self,
        what: &'static str,
        name: (&'static str, &'static str),
        keys: [Json; N],
        at: At,
    ) -> Result<AtBlock<Option<V>>, ChainError> {
        let keys = &keys;
        let read = move |block: Block| async move {
            block.storage(what, name, keys).await?.map(|value| value.decode(what)).transpose()
        };
        self.read(at, read).await
    }

    async fn matrix(
        &self,
        entry: &'static str,
        netuid: NetUid,
        mechanism: u8,
        at: At,
    ) -> Result<AtBlock<WeightMatrix>, ChainError> {
        const WHAT: &str = "the weights";
        let index = index_of(netuid, mechanism)?;
        let read = move |block: Block| async move {
            let mut rows = Vec::new();
            for (keys, row) in block.entries(WHAT, (PALLET, entry), &[json!(index)]).await? {
                let row: Vec<(u16, u16)> = row.decode(WHAT)?;
                if let Some(uid) = keys.get(1).filter(|_| !row.is_empty()) {
                    rows.push(weight_row(Uid(uid.decode(WHAT)?), row));
                }
            }
            rows.sort_by_key(|row| row.uid);
            Ok(WeightMatrix { netuid, mechanism, rows })
        };
        self.read(at, read).await
    }

    async fn row(
        &self,
        entry: &'static str,
        netuid: NetUid,
        mechanism: u8,
        uid: Uid,
        at: At,
    ) -> Result<AtBlock<WeightRow>, ChainError> {
        let keys = [json!(index_of(netuid, mechanism)?), json!(uid)];
        let row = self.value("the weights", (PALLET, entry), keys, at).await?;
        Ok(row.map(|row: Option<Vec<(u16, u16)>>| weight_row(uid, row.unwrap_or_default())))
    }

    /// Runs `read` at the block `at`. If the connection is lost, retries once on the querier's next connection. If the
    /// subtensor node lacks the block or its state, retries on an archive endpoint, if one is configured.
    pub(crate) async fn read<T, F>(&self, at: At, read: impl Fn(Block) -> F) -> Result<AtBlock<T>, ChainError>
    where
        F: Future<Output = Result<T, ChainError>>,
    {
        let reading = async {
            let connection = self.connection().await?;
            match Self::read_on(&connection, at, &read).await {
                Err(error) if error.is_connection_lost() && self.connection.has_changed().is_ok() => {
                    let other = self.connection_other_than(Some(&connection)).await?;
                    Self::read_on(&other, at, &read).await
                }
                Err(ChainError::StateDiscarded { .. } | ChainError::NoBlock { .. })
                    if !self.config.borrow().archive_endpoints.is_empty() =>
                {
                    let archive = self.archive(&connection).await?;
                    Self::read_on(&archive, at, &read).await
                }
                answer => answer,
            }
        };
        let timeout = |_| Err(ChainError::Timeout { operation: "a read", after: READ_DEADLINE });
        tokio::time::timeout(READ_DEADLINE, reading).await.unwrap_or_else(timeout)
    }

    async fn read_on<T, F>(
        connection: &ChainConnection,
        at: At,
        read: &impl Fn(Block) -> F,
    ) -> Result<AtBlock<T>, ChainError>
    where
        F: Future<Output = Result<T, ChainError>>,
    {
        let block = Block::of(connection, at).await?;
        let head = block.head;
        let value = match read(block).await {
            // The runtime may have changed without an announcement.
            Err(error) if error.is_decode() && at == At::Head => {
                connection.runtimes().invalidate();
                let runtimes = connection.runtimes().at_head(head).await?;
                read(Block { connection: connection.clone(), head, runtimes }).await?
            }
            answer => answer?,
        };
        Ok(AtBlock { block: head.number, block_hash: head.hash, value })
    }

    async fn connection_other_than(&self, lost: Option<&ChainConnection>) -> Result<ChainConnection, ChainError> {
        let mut connections = self.connection.clone();
        let usable = |connection: &Option<ChainConnection>| {
            connection.as_ref().is_some_and(|connection| lost.is_none_or(|lost| !lost.is_same(connection)))
        };
        let mut view = self.view.clone();
        // If all endpoints have failed, waiting does not help.
        let is_down = |view: &Arc<ChainView>| {
            let down = |problem: &ChainProblem| problem.is_configuration() || problem.reason() == "EndpointDown";
            view.problem.as_ref().is_some_and(down)
        };
        let found = async {
            tokio::select! {
                biased;
                found = connections.wait_for(usable) => found.ok().and_then(|connection| connection.clone()),
                _ = view.wait_for(is_down) => None,
            }
        };
        let found = tokio::time::timeout(CONNECT_DEADLINE, found).await.ok().flatten();
        found.ok_or_else(|| {
            let problem = self.view.borrow().problem.as_ref().map(ToString::to_string);
            let problem = problem.unwrap_or_else(|| "the connection was just lost".to_owned());
            ChainError::NotConnected { problem }
        })
    }

    /// A connection to the first working archive endpoint of the same chain.
    async fn archive(&self, current: &ChainConnection) -> Result<ChainConnection, ChainError> {
        let mut held = self.archive.lock().await;
        let endpoints = self.config.borrow().archive_endpoints.clone();
        if let Some(connection) = held.as_ref()
            && connection.is_open()
            && endpoints.iter().any(|endpoint| endpoint == connection.endpoint())
            && connection.genesis_hash() == current.genesis_hash()
        {
            return Ok(connection.clone());
        }
        *held = None;
        let mut last = None;
        for endpoint in endpoints {
            match ChainConnection::open(&endpoint, self.limiters.of(&endpoint)).await {
                Ok(connection) if connection.genesis_hash() == current.genesis_hash() => {
                    return Ok(held.insert(connection).clone());
                }
                Ok(connection) => {
                    let problem = format!(
                        "archive endpoint `{endpoint}` has genesis hash {}, expected {}: correct the endpoint",
                        connection.genesis_hash(),
                        current.genesis_hash()
                    );
                    last = Some(ChainError::NotConnected { problem });
                }
                Err(error) => last = Some(error),
            }
        }
        Err(last.unwrap_or(ChainError::NotConnected { problem: "no archive endpoint is configured".to_owned() }))
    }
}

/// Names of the pallets whose storage this module reads.
const PALLET: &str = "SubtensorModule";
const COMMITMENTS: &str = "Commitments";

/// The chain's `ChainIdentityV2`.
#[derive(DecodeAsType)]
struct RawIdentity {
    name: Vec<u8>,
    url: Vec<u8>,
    github_repo: Vec<u8>,
    image: Vec<u8>,
    discord: Vec<u8>,
    description: Vec<u8>,
    additional: Vec<u8>,
}

/// The chain's `SubnetIdentityV3`.
#[derive(DecodeAsType)]
struct RawSubnetIdentity {
    subnet_name: Vec<u8>,
    github_repo: Vec<u8>,
    subnet_contact: Vec<u8>,
    subnet_url: Vec<u8>,
    discord: Vec<u8>,
    description: Vec<u8>,
    logo_url: Vec<u8>,
    additional: Vec<u8>,
}

/// The chain's `AccountInfo`.
#[derive(DecodeAsType)]
struct RawAccount {
    nonce: u32,
    data: RawAccountData,
}

/// The chain's `AccountData`.
#[derive(DecodeAsType)]
struct RawAccountData {
    free: u64,
    reserved: u64,
    frozen: u64,
}

/// The chain's `StakeInfo`, without the fields that are arguments of the call.
#[derive(DecodeAsType)]
struct RawStake {
    stake: u64,
    is_registered: bool,
}

/// Returns the index under which the chain stores the data of a subnet's mechanism.
fn index_of(netuid: NetUid, mechanism: u8) -> Result<u16, ChainError> {
    let index = u16::from(mechanism).checked_mul(NETUIDS_PER_MECHANISM).and_then(|base| base.checked_add(netuid.0));
    index.filter(|_| netuid.0 < NETUIDS_PER_MECHANISM).ok_or_else(|| {
        let expected = format!("is not a mechanism of netuid {netuid}: use 0 to 15, and a netuid below 4096");
        ChainError::Argument(ValueError::new("mechanism", mechanism, expected))
    })
}

fn weight_row(uid: Uid, targets: Vec<(u16, u16)>) -> WeightRow {
    WeightRow { uid, targets: targets.into_iter().map(|(uid, value)| (Uid(uid), value)).collect() }
}

/// Converts user-supplied bytes from the chain to text, replacing invalid UTF-8.
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns the version and name of the runtime's newest method for reading hyperparameters: `get_subnet_hyperparams`,
/// `..._v2` and so on.
fn hyperparameters_method(block: &Block) -> Result<(u8, String), ChainError> {
    const FIRST: (&str, &str) = ("SubnetInfoRuntimeApi", "get_subnet_hyperparams");
    let runtime = &block.runtimes.calls;
    let version = |name: &str| match name.strip_prefix(FIRST.1)? {
        "" => Some(1),
        suffix => suffix.strip_prefix("_v")?.parse().ok(),
    };
    let api = runtime.metadata.runtime_api_trait_by_name(FIRST.0);
    let methods = api.into_iter().flat_map(|api| api.methods().collect::<Vec<_>>());
    let newest = methods.filter_map(|method| Some((version(method.name())?, method.name().to_owned()))).max();
    newest.ok_or_else(|| unsupported(FIRST, runtime))
}

/// Names of the hyperparameters that are TAO amounts. Runtime API versions that return a struct give them as plain
/// integers.
const TAO_NAMES: [&str; 2] = ["min_burn", "max_burn"];

/// Parses a hyperparameters response in either of its formats: a struct with one field for each hyperparameter, or a
/// list of names and values.
fn hyperparameters(answer: &Json) -> Option<BTreeMap<String, HyperparamValue>> {
    match answer {
        Json::Object(fields) => {
            let value = |(name, value): (&String, &Json)| {
                Some((
                    name.clone(),
                    match hyperparameter(value)? {
                        HyperparamValue::Integer(rao) if TAO_NAMES.contains(&name.as_str()) => {
                            HyperparamValue::Tao(Tao::from_rao(rao))
                        }
                        value => value,
                    },
                ))
            };
            fields.iter().map(value).collect()
        }
        Json::Array(entries) => {
            let value = |entry: &Json| {
                let name = String::from_utf8(hex::decode(entry["name"].as_str()?).ok()?).ok()?;
                let (kind, content) = entry["value"].as_object()?.iter().next()?;
                Some((
                    name,
                    match (kind.as_str(), hyperparameter(content)?) {
                        ("TaoBalance", HyperparamValue::Integer(rao)) => HyperparamValue::Tao(Tao::from_rao(rao)),
                        // `hyperparameter` assumed 32 fractional bits, but `U64F64` has 64.
                        ("U64F64", HyperparamValue::Fraction(value)) => {
                            HyperparamValue::Fraction(value / 2_f64.powi(32))
                        }
                        (_, value) => value,
                    },
                ))
            };
            entries.iter().map(value).collect()
        }
        _ => None,
    }
}

/// Parses the value of one hyperparameter. Fixed-point numbers are assumed to have 32 fractional bits, as most of the
/// chain's types do.
fn hyperparameter(value: &Json) -> Option<HyperparamValue> {
    // Numbers above 2^64 are text.
    let float = |number: &Json| number.as_f64().or_else(|| number.as_str()?.parse().ok());
    match value {
        Json::Bool(flag) => Some(HyperparamValue::Bool(*flag)),
        Json::Object(fields) => {
            fields.get("bits").and_then(float).map(|bits| bits / 2_f64.powi(32)).map(HyperparamValue::Fraction)
        }
        number => {
            number.as_u64().map(HyperparamValue::Integer).or_else(|| float(number).map(HyperparamValue::Fraction))
        }
    }
}

/// A commitment as the chain stores it, in the `Registration` type of the `Commitments` pallet.
#[derive(Deserialize)]
struct RawCommitment {
    deposit: u64,
    block: u64,
    info: RawInfo,
}

#[derive(Deserialize)]
struct RawInfo {
    fields: Vec<Json>,
}

fn commitment(hotkey: Hotkey, raw: Json) -> Result<Option<Commitment>, ChainError> {
    let raw: Option<RawCommitment> = serde_json::from_value(raw).map_err(undecodable("the commitment"))?;
    Ok(raw.map(|raw| Commitment {
        hotkey,
        block: raw.block,
        deposit: Tao::from_rao(raw.deposit),
        fields: raw.info.fields.into_iter().map(commitment_field).collect(),
    }))
}

/// Converts one field of a commitment. The chain's variants for raw data (`Raw0` to `Raw128`, one for each length, and
/// `BigRaw`) all become `CommitmentField::Raw`.
fn commitment_field(field: Json) -> CommitmentField {
    let (form, content) = match field {
        Json::Object(variant) => variant.into_iter().next().unwrap_or_default(),
        Json::String(form) if form == "None" => return CommitmentField::None,
        Json::String(form) => (form, Json::Null),
        other => (String::new(), other),
    };
    match content {
        Json::String(bytes) if form.starts_with("Raw") || form == "BigRaw" => {
            let text = hex::decode(&bytes).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            CommitmentField::Raw { bytes, text }
        }
        content => CommitmentField::Other { form, content },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_of_hyperparameters_are_decoded() {
        let fixed = json!({"bits": -3_i64 << 31});
        let old = json!({"tempo": 360, "min_burn": 500_000, "registration_allowed": true, "steepness": fixed});
        let entry =
            |name: &str, kind: &str, value: Json| json!({"name": hex::encode_prefixed(name), "value": {kind: value}});
        let new = json!([
            entry("tempo", "U16", json!(360)),
            entry("min_burn", "TaoBalance", json!(500_000)),
            entry("registration_allowed", "Bool", json!(true)),
            entry("steepness", "I32F32", fixed),
        ]);
        let expected = BTreeMap::from([
            ("tempo".to_owned(), HyperparamValue::Integer(360)),
            ("min_burn".to_owned(), HyperparamValue::Tao(Tao::from_rao(500_000))),
            ("registration_allowed".to_owned(), HyperparamValue::Bool(true)),
            ("steepness".to_owned(), HyperparamValue::Fraction(-1.5)),
        ]);
        assert_eq!(hyperparameters(&old).unwrap(), expected);
        assert_eq!(hyperparameters(&new).unwrap(), expected);
        let mult = entry("burn_increase_mult", "U64F64", json!({"bits": (5_u128 << 63).to_string()}));
        let read = hyperparameters(&json!([mult])).unwrap();
        assert_eq!(read["burn_increase_mult"], HyperparamValue::Fraction(2.5));
    }

    #[test]
    fn unknown_formats_are_rejected() {
        assert_eq!(hyperparameters(&json!(5)), None);
        assert_eq!(hyperparameters(&json!({"tempo": "x"})), None);
    }

    #[test]
    fn a_commitment_of_an_unknown_form_keeps_its_content() {
        let fields = json!([
            {"Raw5": "0x68656c6c6f"},
            {"Raw1": "0xff"},
            "None",
            {"Sha256": "0x0101"},
            {"TimelockEncrypted": {"encrypted": "0x02", "reveal_round": 5}},
            {"OfTheFuture": [1, 2]},
        ]);
        let raw = json!({"deposit": 7, "block": 9, "info": {"fields": fields}});
        let read = commitment([1; 32].into(), raw).unwrap().unwrap();
        assert_eq!((read.block, read.deposit), (9, Tao::from_rao(7)));
        let other = |form: &str, content: Json| CommitmentField::Other { form: form.into(), content };
        assert_eq!(
            read.fields,
            [
                CommitmentField::Raw { bytes: "0x68656c6c6f".into(), text: Some("hello".into()) },
                CommitmentField::Raw { bytes: "0xff".into(), text: None },
                CommitmentField::None,
                other("Sha256", json!("0x0101")),
                other("TimelockEncrypted", json!({"encrypted": "0x02", "reveal_round": 5})),
                other("OfTheFuture", json!([1, 2])),
            ]
        );
    }
}
