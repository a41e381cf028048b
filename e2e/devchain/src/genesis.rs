//! The genesis state: from a genesis file, or the default network.

mod rules;
mod source;

pub use source::GenesisProblem;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use frame_support::storage::unhashed;
use frame_support::traits::Get;
use serde::{Deserialize, Deserializer};
use sidecar_util::{Tao, ip_to_chain};
use sp_consensus_aura::sr25519::AuthorityId as AuraId;
use sp_core::Pair;
use sp_core::storage::well_known_keys::CODE;
use sp_keyring::Sr25519Keyring;
use sp_runtime::BuildStorage;
use sp_state_machine::BasicExternalities;

use self::source::Source;
use crate::fees::HotkeyFees;
use crate::keys::{self, DEV_NAMES};
use crate::node::{BlockTime, StateMap};
use crate::pallets::subtensor::{self, AxonInfo, EpochConsensus, NetUid, NetuidType, NewSubnet, Pallet};
use crate::runtime::{
    AccountId, AuraConfig, BalancesConfig, ManyBlocksPerSlot, MinimumPeriod, NetuidIsNewtype, Runtime,
    RuntimeGenesisConfig, SlotDuration, SudoConfig,
};
use crate::upgrade::{self, NEWEST_SPEC_VERSION, SPEC_VERSIONS, SpecVersion, StateSpecVersion};

/// Balance of each development account, in rao.
const DEV_BALANCE: u64 = 1_000_000_000_000_000;

/// Balance of the neurons' coldkeys that the file does not fund, in rao. It pays their fees.
const COLDKEY_BALANCE: u64 = 1_000_000_000;

/// Slot duration in instant mode, in milliseconds.
const INSTANT_SLOT_MS: u64 = 250;

/// A genesis file cannot be used.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the field names are clear")]
pub enum GenesisError {
    /// The file cannot be read.
    #[error("cannot read the genesis file `{path}`")]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The content is invalid.
    #[error(
        "invalid genesis file `{path}`, {}:\n  {}",
        count(.problems.len()),
        .problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n  ")
    )]
    Content {
        path: PathBuf,
        /// All problems, in the order of their lines.
        problems: Vec<GenesisProblem>,
    },
    /// The runtime rejects the state.
    #[error("cannot build the genesis state: {0}")]
    Build(String),
}

fn count(problems: usize) -> String {
    if problems == 1 { "1 problem".into() } else { format!("{problems} problems") }
}

/// Content of a genesis file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Genesis {
    /// Sudo account. Default: //Alice.
    #[serde(default = "alice")]
    pub sudo: Account,
    /// Accounts with a balance, in addition to the development accounts.
    #[serde(default)]
    pub accounts: Vec<FundedAccount>,
    /// Minimum total stake to set weights and to take part in an epoch.
    #[serde(default)]
    pub stake_threshold: Tao,
    /// Whether coldkeys pay a fee for the weights, axons and commitments of their hotkeys. Default: false.
    #[serde(default)]
    pub hotkey_fees: bool,
    /// Subnets. The root network always exists.
    #[serde(default)]
    pub subnets: Vec<Subnet>,
    /// Type of netuids in the metadata. It comes from `--netuid-type`, not from the file.
    #[serde(skip)]
    pub netuid_type: NetuidType,
    /// Spec version of the runtime, one of [`SPEC_VERSIONS`]. It comes from `--spec`, not
    /// from the file.
    #[serde(skip, default = "newest_spec_version")]
    pub spec_version: u32,
}

/// An account with a balance.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FundedAccount {
    /// Address or `//Name`.
    pub account: Account,
    /// Balance in TAO.
    pub balance: Tao,
}

/// Price model of a subnet's alpha.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Pricing {
    /// One alpha costs one TAO.
    #[default]
    Stable,
    /// The pool sets the price.
    Dynamic,
}

/// A subnet. Missing hyperparameters have the values of a new subnet, but without the rate limits that slow tests down.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subnet {
    /// Number of the subnet, from 1 to 4095.
    pub netuid: u16,
    /// Coldkey of the owner.
    pub owner: Option<Account>,
    /// Hotkey of the owner.
    pub owner_hotkey: Option<Account>,
    /// Price model of the alpha.
    #[serde(default)]
    pub pricing: Pricing,
    /// TAO and alpha in the pool.
    #[serde(default = "default_pool")]
    pub pool: Pool,
    /// Whether the subnet emits alpha.
    #[serde(default = "yes")]
    pub emission: bool,
    /// Hyperparameters that differ from the defaults.
    #[serde(default)]
    pub hyperparameters: Hyperparameters,
    /// Neurons, in the order of their UIDs.
    #[serde(default)]
    pub neurons: Vec<Neuron>,
}

/// Pool of a subnet.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct Pool {
    pub tao: Tao,
    pub alpha: Tao,
}

/// Hyperparameters, with the names of the runtime API where it has them. Missing ones keep the defaults of the chain.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hyperparameters {
    /// Blocks between epochs.
    pub tempo: Option<u16>,
    /// Maximum number of neurons.
    pub max_uids: Option<u16>,
    /// Maximum number of validator permits.
    pub max_validators: Option<u16>,
    /// Minimum number of weights per validator.
    pub min_allowed_weights: Option<u16>,
    /// Value of the storage item `MaxWeightsLimit`. As on the public chain, it limits nothing.
    pub max_weights_limit: Option<u16>,
    /// Minimum version key of weights.
    pub weights_version: Option<u64>,
    /// Minimum number of blocks between two weight updates of a neuron. Default: 0.
    pub weights_rate_limit: Option<u64>,
    /// Whether validators commit weights before they reveal them. Default: false.
    pub commit_reveal: Option<bool>,
    /// Number of epochs from commit to reveal.
    pub commit_reveal_period: Option<u64>,
    /// Minimum number of blocks between two axon updates of a neuron. Default: 0.
    pub serving_rate_limit: Option<u64>,
    /// Number of blocks in which a new neuron cannot be replaced.
    pub immunity_period: Option<u16>,
    /// Time for which weights stay valid, in thousandths of a tempo.
    pub activity_cutoff_factor_milli: Option<u32>,
    /// Whether neurons may register.
    pub registration_allowed: Option<bool>,
    /// Current price of a registration.
    pub burn: Option<Tao>,
    /// Minimum price of a registration.
    pub min_burn: Option<Tao>,
    /// Maximum price of a registration.
    pub max_burn: Option<Tao>,
    /// Number of blocks in which the price halves.
    pub burn_half_life: Option<u16>,
    /// Majority of the consensus in 65535ths.
    pub kappa: Option<u16>,
    /// Has no effect. The public chain still has it.
    pub rho: Option<u16>,
    /// Share of the previous bonds that an epoch keeps, in millionths.
    pub bonds_moving_avg: Option<u64>,
    /// Share by which clipped weights replace the original weights in bonds, in 65535ths.
    pub bonds_penalty: Option<u16>,
    /// Whether a commitment may reset bonds.
    pub bonds_reset_enabled: Option<bool>,
    /// Whether each pair of validator and miner has its own bond, instead of a share of the miner's column.
    pub yuma3_enabled: Option<bool>,
    /// Whether bonds of each pair move at their own rate.
    pub liquid_alpha_enabled: Option<bool>,
    /// Minimum rate of liquid alpha, in 65535ths.
    pub alpha_low: Option<u16>,
    /// Maximum rate of liquid alpha, in 65535ths.
    pub alpha_high: Option<u16>,
    /// Steepness of the liquid alpha curve.
    pub alpha_sigmoid_steepness: Option<i16>,
    /// Whether stake may be transferred.
    pub transfers_enabled: Option<bool>,
    /// Whether the owner gets a share of the emission.
    pub owner_cut_enabled: Option<bool>,
    /// Since spec 481: percentages of the emission that are burnt, recycled, and paid to the owner, validators and
    /// miners. The sum must be 100.
    pub emission_weights: Option<[u8; 5]>,
    /// Minimum number of neurons that can be replaced.
    pub min_non_immune_uids: Option<u16>,
    /// Number of the owner's hotkeys that are never replaced.
    pub owner_immune_neuron_limit: Option<u16>,
    /// Consensus algorithm: `yuma` or, since spec 474, `null`.
    pub epoch_consensus: Option<EpochConsensus>,
    /// Number of mechanisms.
    pub mechanism_count: Option<u8>,
    /// Emission shares of the mechanisms. The sum must be 65535.
    pub mechanism_emission_split: Option<Vec<u16>>,
}

/// A registered neuron.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Neuron {
    /// Hotkey of the neuron.
    pub hotkey: Account,
    /// Coldkey that owns the hotkey.
    pub coldkey: Account,
    /// Alpha that the coldkey has staked on the hotkey.
    #[serde(default)]
    pub stake: Tao,
    /// TAO that the coldkey has staked on the hotkey on the root network.
    #[serde(default)]
    pub root_stake: Tao,
    /// Published address of the neuron.
    pub axon: Option<Axon>,
    /// Weights as pairs of UID and value.
    #[serde(default)]
    pub weights: Vec<(u16, u16)>,
}

/// Published address of a neuron.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Axon {
    /// IP address.
    pub ip: IpAddr,
    /// Port from 1 to 65535.
    pub port: std::num::NonZeroU16,
    /// Protocol: 0 for TCP, 1 for UDP, 4 for HTTP as SDKs write it. Default: 4.
    #[serde(default = "http_protocol")]
    pub protocol: u8,
    /// Version of the neuron's software.
    #[serde(default)]
    pub version: u32,
}

/// An account, written as an address or as `//Name`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Account(pub AccountId);

impl<'de> Deserialize<'de> for Account {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        keys::account(&text).map(Self).map_err(serde::de::Error::custom)
    }
}

fn alice() -> Account {
    Account(Sr25519Keyring::Alice.to_account_id())
}

fn newest_spec_version() -> u32 {
    NEWEST_SPEC_VERSION
}

fn yes() -> bool {
    true
}

fn http_protocol() -> u8 {
    4
}

fn default_pool() -> Pool {
    Pool { tao: Tao::from_rao(10_000_000_000), alpha: Tao::from_rao(10_000_000_000) }
}

impl Genesis {
    /// Reads a genesis file.
    ///
    /// # Errors
    /// Returns [`GenesisError`] with the line and the field of each problem.
    pub fn read(path: &Path) -> Result<Self, GenesisError> {
        let text = std::fs::read(path).and_then(|content| std::io::read_to_string(&*sidecar_util::to_utf8(&content)));
        Self::parse(path, &text.map_err(|source| GenesisError::Read { path: path.to_owned(), source })?)
    }

    fn parse(path: &Path, text: &str) -> Result<Self, GenesisError> {
        let invalid = |problems| GenesisError::Content { path: path.to_owned(), problems };
        let mut source = Source::read(text, &rules::GENESIS);
        check_consistency(&mut source);
        let problems = source.problems();
        if !problems.is_empty() {
            return Err(invalid(problems));
        }
        // The walk is at least as strict as the structs. If it ever misses an error, the structs still report the
        // error.
        serde_json::from_str(text).map_err(|error| {
            let (line, why) = (error.line(), error.to_string());
            invalid(vec![GenesisProblem { line, field: String::new(), why }])
        })
    }

    /// The default network: the root network and one open subnet, as on the public localnet.
    pub fn localnet() -> Self {
        let neuron = Neuron {
            hotkey: nobody(),
            coldkey: nobody(),
            stake: Tao::ZERO,
            root_stake: Tao::ZERO,
            axon: None,
            weights: Vec::new(),
        };
        let subnet = Subnet {
            netuid: 1,
            owner: None,
            owner_hotkey: None,
            pricing: Pricing::Dynamic,
            pool: default_pool(),
            emission: true,
            hyperparameters: Hyperparameters { tempo: Some(100), ..Hyperparameters::default() },
            neurons: vec![neuron],
        };
        Self {
            sudo: alice(),
            accounts: Vec::new(),
            stake_threshold: Tao::ZERO,
            hotkey_fees: false,
            subnets: vec![subnet],
            netuid_type: NetuidType::default(),
            spec_version: newest_spec_version(),
        }
    }

    /// Builds the genesis state. The same genesis and block time give the same hash on every machine.
    ///
    /// # Errors
    /// Returns [`GenesisError::Build`] if the runtime rejects a value.
    pub fn build(&self, block_time: BlockTime) -> Result<StateMap, GenesisError> {
        let has_null = self.subnets.iter().any(|subnet| subnet.hyperparameters.epoch_consensus.is_some());
        if has_null && self.spec_version < NEWEST_SPEC_VERSION {
            let why = format!("`epoch_consensus` needs --spec {NEWEST_SPEC_VERSION}");
            return Err(GenesisError::Build(why));
        }
        for weights in self.subnets.iter().filter_map(|subnet| subnet.hyperparameters.emission_weights) {
            if self.spec_version < NEWEST_SPEC_VERSION {
                return Err(GenesisError::Build(format!("`emission_weights` needs --spec {NEWEST_SPEC_VERSION}")));
            }
            if weights.into_iter().map(u32::from).sum::<u32>() != 100 {
                return Err(GenesisError::Build(format!("`emission_weights` is {weights:?}: the sum must be 100")));
            }
        }
        let coldkeys = self.subnets.iter().flat_map(|subnet| &subnet.neurons).map(|neuron| &neuron.coldkey);
        let mut balances: BTreeMap<AccountId, u64> =
            coldkeys.filter(|coldkey| **coldkey != nobody()).map(|key| (key.0.clone(), COLDKEY_BALANCE)).collect();
        for name in DEV_NAMES {
            let pair = keys::pair_from_uri(&format!("//{name}")).map_err(|e| GenesisError::Build(e.to_string()))?;
            balances.insert(keys::account_of(&pair), DEV_BALANCE);
        }
        for funded in &self.accounts {
            balances.insert(funded.account.0.clone(), funded.balance.rao);
        }
        // An account without TAO does not exist.
        balances.retain(|_, balance| *balance > 0);
        let config = RuntimeGenesisConfig {
            balances: BalancesConfig { balances: balances.into_iter().collect(), dev_accounts: None },
            aura: AuraConfig { authorities: vec![AuraId::from(author().public())] },
            sudo: SudoConfig { key: Some(self.sudo.0.clone()) },
            ..RuntimeGenesisConfig::default()
        };
        let storage = config.build_storage().map_err(GenesisError::Build)?;
        let mut externalities = BasicExternalities::new(storage);
        externalities.execute_with(|| self.write(block_time));
        let top = externalities.into_storages().top;
        Ok(top.into_iter().map(|(key, value)| (Arc::<[u8]>::from(key), Arc::<[u8]>::from(value))).collect())
    }

    fn write(&self, block_time: BlockTime) {
        let slot_ms = match block_time {
            BlockTime::Every(period) => u64::try_from(period.as_millis()).unwrap_or(u64::MAX).max(1),
            BlockTime::Instant => INSTANT_SLOT_MS,
        };
        SlotDuration::set(&slot_ms);
        let instant = block_time == BlockTime::Instant;
        MinimumPeriod::set(&if instant { 1 } else { slot_ms / 2 });
        ManyBlocksPerSlot::set(&instant);
        if self.netuid_type == NetuidType::Newtype {
            NetuidIsNewtype::set(&true);
        }
        if self.hotkey_fees {
            HotkeyFees::set(&true);
        }
        // Without a value, a state has the oldest version.
        if self.spec_version > SPEC_VERSIONS[0] {
            StateSpecVersion::set(&self.spec_version);
        }
        unhashed::put_raw(CODE, &upgrade::code(SpecVersion::get().spec_version));

        write_root();
        // The public chain limits how often subnets are created, but tests create them faster.
        subtensor::NetworkRateLimit::<Runtime>::put(0);
        subtensor::StakeThreshold::<Runtime>::put(self.stake_threshold.rao);
        for subnet in &self.subnets {
            subnet.write();
        }
        subtensor::TotalStake::<Runtime>::put(subtensor::SubnetTAO::<Runtime>::iter_values().sum::<u64>());
        let issued = pallet_balances::Pallet::<Runtime>::total_issuance();
        subtensor::TotalIssuance::<Runtime>::put(issued + subtensor::TotalStake::<Runtime>::get());
    }
}

/// The account that owns the first neuron of the default network.
fn nobody() -> Account {
    Account(AccountId::new([0; 32]))
}

/// Key of the only block author.
pub fn author() -> sp_core::sr25519::Pair {
    Sr25519Keyring::Alice.pair()
}

fn write_root() {
    let root = NetUid::ROOT;
    subtensor::NetworksAdded::<Runtime>::insert(root, true);
    subtensor::TotalNetworks::<Runtime>::mutate(|total| *total += 1);
    subtensor::MaxAllowedUids::<Runtime>::insert(root, 64);
    subtensor::MaxAllowedValidators::<Runtime>::insert(root, 64);
    subtensor::MinAllowedWeights::<Runtime>::insert(root, 0);
    subtensor::Tempo::<Runtime>::insert(root, 100);
    subtensor::SubtokenEnabled::<Runtime>::insert(root, true);
    subtensor::NetworkRegistrationAllowed::<Runtime>::insert(root, true);
}

impl Subnet {
    fn write(&self) {
        let netuid = NetUid(self.netuid);
        let nobody = AccountId::new([0; 32]);
        let owner = self.owner.as_ref().map_or_else(|| nobody.clone(), |account| account.0.clone());
        let owner_hotkey = self.owner_hotkey.as_ref().map_or(nobody, |account| account.0.clone());
        Pallet::<Runtime>::init_subnet(
            netuid,
            NewSubnet {
                owner,
                owner_hotkey,
                mechanism: u16::from(self.pricing == Pricing::Dynamic),
                pool_tao: self.pool.tao.rao,
                pool_alpha: self.pool.alpha.rao,
            },
        );
        if self.owner.is_none() {
            // Without this, the subnet would seem to belong to the zero account, which would get the owner's share.
            subtensor::SubnetOwner::<Runtime>::remove(netuid);
            subtensor::SubnetOwnerHotkey::<Runtime>::remove(netuid);
        }
        self.hyperparameters.write(netuid);
        Pallet::<Runtime>::start_subnet(netuid, 1);
        subtensor::SubnetEmissionEnabled::<Runtime>::insert(netuid, self.emission);
        for (uid, neuron) in (0u16..).zip(&self.neurons) {
            neuron.write(netuid, uid, self.pricing);
        }
        Pallet::<Runtime>::give_permits(netuid);
    }
}

impl Hyperparameters {
    fn write(&self, netuid: NetUid) {
        use subtensor as s;
        macro_rules! set {
            ($($field:ident => $item:ident),* $(,)?) => {
                $(if let Some(value) = self.$field {
                    s::$item::<Runtime>::insert(netuid, value);
                })*
            };
        }
        set! {
            tempo => Tempo,
            max_uids => MaxAllowedUids,
            max_validators => MaxAllowedValidators,
            min_allowed_weights => MinAllowedWeights,
            max_weights_limit => MaxWeightsLimit,
            weights_version => WeightsVersionKey,
            commit_reveal_period => RevealPeriodEpochs,
            immunity_period => ImmunityPeriod,
            activity_cutoff_factor_milli => ActivityCutoffFactorMilli,
            registration_allowed => NetworkRegistrationAllowed,
            burn_half_life => BurnHalfLife,
            kappa => Kappa,
            rho => Rho,
            bonds_moving_avg => BondsMovingAverage,
            bonds_penalty => BondsPenalty,
            bonds_reset_enabled => BondsResetOn,
            yuma3_enabled => Yuma3On,
            liquid_alpha_enabled => LiquidAlphaOn,
            alpha_sigmoid_steepness => AlphaSigmoidSteepness,
            transfers_enabled => TransferToggle,
            owner_cut_enabled => OwnerCutEnabled,
            min_non_immune_uids => MinNonImmuneUids,
            owner_immune_neuron_limit => ImmuneOwnerUidsLimit,
            mechanism_count => MechanismCountCurrent,
        }
        if let Some(count) = self.mechanism_count {
            s::MaxMechanismCount::<Runtime>::mutate(|most| *most = count.max(*most));
        }
        if let Some(mode) = self.epoch_consensus {
            // A subnet without neurons can have any consensus.
            let changed = Pallet::<Runtime>::set_epoch_consensus(netuid, mode);
            debug_assert_eq!(changed, Ok(()));
        }
        if let Some(split) = &self.mechanism_emission_split {
            s::MechanismEmissionSplit::<Runtime>::insert(netuid, split);
        }
        if let Some(percentages) = self.emission_weights {
            let mut weights = percentages.map(|percent| u64::MAX / 100 * u64::from(percent));
            weights[4] += u64::MAX % 100;
            s::SubnetEmissionWeights::<Runtime>::insert(netuid, weights.to_vec());
        }
        if let Some(burn) = self.min_burn {
            s::MinBurn::<Runtime>::insert(netuid, burn.rao);
        }
        if let Some(burn) = self.max_burn {
            s::MaxBurn::<Runtime>::insert(netuid, burn.rao);
        }
        let (low, high) = s::AlphaValues::<Runtime>::get(netuid);
        let bounds = (self.alpha_low.unwrap_or(low), self.alpha_high.unwrap_or(high));
        s::AlphaValues::<Runtime>::insert(netuid, bounds);
        s::WeightsSetRateLimit::<Runtime>::insert(netuid, self.weights_rate_limit.unwrap_or(0));
        s::ServingRateLimit::<Runtime>::insert(netuid, self.serving_rate_limit.unwrap_or(0));
        s::CommitRevealWeightsEnabled::<Runtime>::insert(netuid, self.commit_reveal.unwrap_or(false));
        s::Burn::<Runtime>::insert(netuid, self.burn.map_or(100_000_000, |burn| burn.rao));
    }
}

impl Neuron {
    fn write(&self, netuid: NetUid, uid: u16, pricing: Pricing) {
        let (hotkey, coldkey) = (&self.hotkey.0, &self.coldkey.0);
        Pallet::<Runtime>::create_hotkey_if_new(coldkey, hotkey);
        // The number of neurons was checked before, so each neuron gets the next UID.
        let registered = Pallet::<Runtime>::register_neuron(netuid, hotkey);
        debug_assert_eq!(registered, Ok(uid));
        for (pool, stake) in [(netuid, self.stake), (NetUid::ROOT, self.root_stake)] {
            if stake > Tao::ZERO {
                Pallet::<Runtime>::increase_stake(hotkey, coldkey, pool, stake.rao);
                subtensor::SubnetAlphaOut::<Runtime>::mutate(pool, |out| *out += stake.rao);
                // With dynamic pricing, the file sets the content of the pool. With stable pricing, the pool holds the
                // stake.
                if pool.is_root() || pricing == Pricing::Stable {
                    subtensor::SubnetTAO::<Runtime>::mutate(pool, |tao| *tao += stake.rao);
                }
            }
        }
        if let Some(axon) = self.axon {
            let (ip, ip_type) = ip_to_chain(axon.ip);
            let info = AxonInfo {
                version: axon.version,
                ip,
                port: axon.port.get(),
                ip_type,
                protocol: axon.protocol,
                ..AxonInfo::default()
            };
            subtensor::Axons::<Runtime>::insert(netuid, hotkey, info);
        }
        if !self.weights.is_empty() {
            subtensor::Weights::<Runtime>::insert(netuid.index(0), uid, &self.weights);
            // An epoch ignores weights that are not newer than the registration of their target, so set them in block
            // 1.
            subtensor::LastUpdate::<Runtime>::mutate(netuid.index(0), |all| all[usize::from(uid)] = 1);
        }
    }
}

/// Reports values that contradict each other, also if other parts of the file are invalid.
fn check_consistency(source: &mut Source<'_>) {
    let mut netuids = BTreeSet::new();
    let mut owners: BTreeMap<Account, Account> = BTreeMap::new();
    let mut funded = BTreeSet::new();
    for a in 0..source.len("accounts") {
        let path = format!("accounts[{a}].account");
        if let Some(account) = source.get::<Account>(&path)
            && !funded.insert(account.clone())
        {
            source.reject(&path, format!("duplicate account {}", keys::address(&account.0)));
        }
    }
    for s in 0..source.len("subnets") {
        let subnet = format!("subnets[{s}]");
        let path = format!("{subnet}.netuid");
        if let Some(netuid) = source.get::<u16>(&path) {
            if netuid == 0 || netuid >= subtensor::GLOBAL_MAX_SUBNET_COUNT {
                source.reject(&path, format!("{netuid} is out of range: use 1 to 4095 (0 is the root network)"));
            }
            if !netuids.insert(netuid) {
                source.reject(&path, format!("duplicate netuid {netuid}"));
            }
        }
        check_hyperparameters(source, &format!("{subnet}.hyperparameters"));
        check_neurons(source, &subnet, &mut owners);
    }
}

fn check_hyperparameters(source: &mut Source<'_>, path: &str) {
    let Some(values) = source.get::<Hyperparameters>(path) else { return };
    let field = |name: &str| format!("{path}.{name}");
    let mut reject = |name: &str, why: String| source.reject(&field(name), why);
    if let Some(kept) = values.bonds_moving_avg.filter(|kept| *kept > 1_000_000) {
        reject("bonds_moving_avg", format!("{kept} is out of range: the maximum is 1000000"));
    }
    if values.tempo == Some(0) {
        reject("tempo", "0 is out of range: the minimum is 1".into());
    }
    if let Some(count) = values.mechanism_count.filter(|count| !(1..=16).contains(count)) {
        reject("mechanism_count", format!("{count} is out of range: use 1 to 16"));
    }
    if let Some(split) = &values.mechanism_emission_split {
        let count = usize::from(values.mechanism_count.unwrap_or(1));
        let sum: u64 = split.iter().copied().map(u64::from).sum();
        if split.len() != count {
            let n = split.len();
            reject("mechanism_emission_split", format!("{n} shares for {count} mechanisms: use one per mechanism"));
        } else if sum != u64::from(u16::MAX) {
            reject("mechanism_emission_split", format!("the sum of the shares is {sum}: it must be 65535"));
        }
    }
    if let (Some(low), Some(high)) = (values.alpha_low, values.alpha_high)
        && low > high
    {
        reject("alpha_low", format!("{low} is greater than alpha_high ({high})"));
    }
    if let (Some(min), Some(max)) = (values.min_burn, values.max_burn)
        && min > max
    {
        reject("min_burn", format!("{min} is greater than max_burn ({max})"));
    }
}

fn check_neurons(source: &mut Source<'_>, subnet: &str, owners: &mut BTreeMap<Account, Account>) {
    let neurons = format!("{subnet}.neurons");
    let n = source.len(&neurons);
    let room = source.get::<u16>(&format!("{subnet}.hyperparameters.max_uids")).unwrap_or(256);
    if n > usize::from(room) {
        source.reject(&neurons, format!("{n} neurons are more than max_uids ({room}) allows"));
    }
    let mut hotkeys = BTreeSet::new();
    for i in 0..n {
        let neuron = format!("{neurons}[{i}]");
        let (hotkey_path, coldkey_path) = (format!("{neuron}.hotkey"), format!("{neuron}.coldkey"));
        if let Some(hotkey) = source.get::<Account>(&hotkey_path) {
            let address = keys::address(&hotkey.0);
            if !hotkeys.insert(hotkey.clone()) {
                source.reject(&hotkey_path, format!("duplicate hotkey {address} on this subnet"));
            }
            if let Some(coldkey) = source.get::<Account>(&coldkey_path)
                && *owners.entry(hotkey).or_insert_with(|| coldkey.clone()) != coldkey
            {
                source.reject(&coldkey_path, format!("{address} has another coldkey elsewhere in this file"));
            }
        }
        let weights_path = format!("{neuron}.weights");
        if let Some(weights) = source.get::<Vec<(u16, u16)>>(&weights_path) {
            let mut uids = BTreeSet::new();
            for (uid, _) in weights {
                if usize::from(uid) >= n {
                    source.reject(&weights_path, format!("uid {uid} does not exist: the subnet has {n} neurons"));
                }
                if !uids.insert(uid) {
                    source.reject(&weights_path, format!("duplicate uid {uid}"));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;

    use super::source::Rule;
    use super::*;

    fn problems(text: &str) -> Vec<String> {
        match Genesis::parse(Path::new("genesis.json"), text) {
            Err(GenesisError::Content { problems, .. }) => problems.iter().map(ToString::to_string).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn byte_order_mark_is_skipped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}{\r\n\"sudoer\": true}").unwrap();
        let Err(GenesisError::Content { problems, .. }) = Genesis::read(file.path()) else { panic!("not parsed") };
        let problems: Vec<_> = problems.iter().map(ToString::to_string).collect();
        assert!(
            problems.len() == 1 && problems[0].contains("line 2") && problems[0].contains("sudoer"),
            "{problems:?}"
        );
    }

    #[test]
    fn rules_and_structs_have_the_same_fields() {
        fn check<T: DeserializeOwned>(rule: &Rule) {
            let Rule::Object(fields) = rule else { panic!("not an object") };
            // The error for an unknown field lists the known fields.
            let error = serde_json::from_str::<T>(r#"{"?": 0}"#).err().unwrap().to_string();
            let known: BTreeSet<&str> = error.split('`').skip(3).step_by(2).collect();
            let walked: BTreeSet<&str> = fields.iter().map(|field| field.name).collect();
            assert_eq!(walked, known);
            // An empty object fails exactly if there are required fields.
            let required: Vec<&str> = fields.iter().filter(|field| field.required).map(|field| field.name).collect();
            let error = serde_json::from_str::<T>("{}").err().map(|error| error.to_string());
            assert_eq!(error.is_some(), !required.is_empty(), "{error:?}");
            assert!(error.is_none_or(|error| required.iter().any(|name| error.contains(name))));
        }
        check::<Genesis>(&rules::GENESIS);
        check::<FundedAccount>(&rules::FUNDED);
        check::<Subnet>(&rules::SUBNET);
        check::<Pool>(&rules::POOL);
        check::<Hyperparameters>(&rules::HYPERPARAMETERS);
        check::<Neuron>(&rules::NEURON);
        check::<Axon>(&rules::AXON);
    }

    #[test]
    fn all_problems_are_reported_with_line_and_field() {
        let text = r#"{
  "sudo": "//Alice",
  "sudoer": true,
  "accounts": [{ "account": "//Bob" }],
  "subnets": [
    { "netuid": 1, "netuid": 1,
      "hyperparameters": { "tempo": 70000, "kappa": null, "mechanism_emission_split": [1, 2] },
      "neurons": [
        { "hotkey": "5Grwva", "coldkey": "//Bob",
          "stake": "1e9" },
        { "hotkey": "//H", "coldkey": "//C", "axon": { "ip": "300.1.1.1", "port": 0 }, "weights": [[7, 1]] },
        { "hotkey": "//H", "coldkey": "//D", "weights": [[0, 1], [0, 2]] }
      ] },
    { "netuid": 1, "neurons": {} }
  ]
}"#;
        let problems = problems(text);
        let expected = [
            "line 3, sudoer: unknown field: use one of sudo, accounts",
            "line 4, accounts[0].balance: missing field",
            "line 6, subnets[0].netuid: duplicate field",
            "line 7, subnets[0].hyperparameters.tempo: ",
            "line 9, subnets[0].neurons[0].hotkey: invalid account `5Grwva`",
            "line 10, subnets[0].neurons[0].stake: ",
            "line 11, subnets[0].neurons[1].axon.ip: ",
            "line 11, subnets[0].neurons[1].axon.port: ",
            "line 11, subnets[0].neurons[1].weights: uid 7 does not exist",
            "line 12, subnets[0].neurons[2].hotkey: ",
            "line 12, subnets[0].neurons[2].coldkey: ",
            "line 12, subnets[0].neurons[2].weights: duplicate uid 0",
            "line 14, subnets[1].netuid: duplicate netuid 1",
            "line 14, subnets[1].neurons: expected a list",
        ];
        for part in expected {
            assert!(problems.iter().any(|problem| problem.starts_with(part)), "{part}: {problems:#?}");
        }
        assert_eq!(problems.len(), expected.len(), "{problems:#?}");
    }

    #[test]
    fn contradictory_hyperparameters_are_reported() {
        let text = r#"{"subnets": [{"netuid": 1, "hyperparameters": {"tempo": 0, "alpha_low": 9, "alpha_high": 8,
            "min_burn": "2", "max_burn": "1", "bonds_moving_avg": 1000001, "mechanism_count": 2,
            "mechanism_emission_split": [1, 2]}}]}"#;
        let problems = problems(text);
        for field in ["tempo", "alpha_low", "min_burn", "bonds_moving_avg", "mechanism_emission_split"] {
            assert!(
                problems.iter().any(|problem| problem.contains(&format!("hyperparameters.{field}: "))),
                "{problems:?}"
            );
        }
    }

    #[test]
    fn pool_has_the_amounts_of_the_file() {
        let genesis: Genesis = serde_json::from_value(serde_json::json!({
            "subnets": [{
                "netuid": 1, "pricing": "dynamic", "pool": { "tao": "1000", "alpha": "4000" },
                "neurons": [{ "hotkey": "//H", "coldkey": "//C", "stake": "1500" }],
            }],
        }))
        .unwrap();
        let state = genesis.build(BlockTime::Instant).unwrap();
        let read = || {
            let netuid = NetUid(1);
            let tao = subtensor::SubnetTAO::<Runtime>::get(netuid);
            let out = subtensor::SubnetAlphaOut::<Runtime>::get(netuid);
            (tao, subtensor::SubnetAlphaIn::<Runtime>::get(netuid), out, Pallet::<Runtime>::alpha_price(netuid))
        };
        let tao = 1_000_000_000;
        assert_eq!(crate::node::inspect(&state, read).unwrap(), (1000 * tao, 4000 * tao, 1500 * tao, tao / 4));
    }

    #[test]
    fn chains_with_other_metadata_have_other_genesis_states() {
        // Clients cache metadata by genesis hash.
        let of = |netuid_type, spec_version| {
            Genesis { netuid_type, spec_version, ..Genesis::localnet() }.build(BlockTime::Instant).unwrap()
        };
        let default = Genesis::localnet().build(BlockTime::Instant).unwrap();
        assert_eq!(of(NetuidType::U16, 497), default);
        assert_ne!(of(NetuidType::Newtype, 497), default);
        assert_ne!(of(NetuidType::U16, 461), default);
    }
}
