//! Derives the access table from the chain and the Network's settings.

use std::collections::{BTreeMap, BTreeSet};

use sidecar_util::access::{Binding, Grantee, KeyPrefix, StoreAccess, StoreRole};
use sidecar_util::{Hotkey, Tao, Uid};

use super::{AccessTable, CHECKPOINTS, COMMON, Standing, binding, built_in_limits, of_roles};

/// Maximum number of blocks by which an observation can lag behind the access table. A larger gap means that the chain
/// has restarted from genesis.
const BLOCKS_UNTIL_RESET: u64 = 720;

/// The input from which the callers' roles are derived: the neurons at one finalised block, and the Network's settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Observation {
    /// Number of the block. 0 if no block has been read.
    pub block: u64,
    /// All neurons of the subnet.
    pub neurons: Vec<ObservedNeuron>,
    /// Validators of the Network.
    pub members: BTreeSet<Hotkey>,
    /// Stake that a validator needs.
    pub minimum_stake: Tao,
    /// Settings of the Network.
    pub access: StoreAccess,
    /// Id of the group, which `sidecar-consensus` sets.
    pub group: String,
}

/// The metagraph data of one neuron that determines its role in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the metagraph")]
pub struct ObservedNeuron {
    pub hotkey: Hotkey,
    pub uid: Uid,
    pub stake: Tao,
    pub validator_permit: bool,
}

/// Derives the table that follows `previous`. Returns `None` if no role or rule has changed. If the observation has an
/// older block or no block, its rules are applied to the neurons of `previous`.
pub fn next(previous: Option<&AccessTable>, observation: &Observation) -> Option<AccessTable> {
    let is_newer = |table: &&AccessTable| {
        let block = observation.block;
        let has_restarted = block > 0 && block.saturating_add(BLOCKS_UNTIL_RESET) < table.block;
        block < table.block && !has_restarted
    };
    let last = previous.filter(is_newer).map(|table| table.with_settings(observation));
    let Observation { block, neurons, members, minimum_stake, access, group } = last.as_ref().unwrap_or(observation);
    let mut callers: BTreeMap<String, Standing> = neurons
        .iter()
        .map(|neuron| {
            let role = role(neuron, members.contains(&neuron.hotkey), *minimum_stake);
            (neuron.hotkey.to_string(), Standing { role, uid: Some(neuron.uid), stake: neuron.stake })
        })
        .collect();
    for owner in &access.owners {
        let unregistered = Standing { role: StoreRole::Owner, uid: None, stake: Tao::default() };
        callers.entry(owner.to_string()).or_insert(unregistered).role = StoreRole::Owner;
    }
    let is_validator = |name: &String| callers.get(name).is_some_and(|standing| standing.role == StoreRole::Validator);
    let own = members.iter().map(Hotkey::to_string).filter(is_validator);
    let own = own.map(|name| binding(Grantee::Caller(name), &[""], &COMMON));
    let checkpoints = binding(Grantee::Role(StoreRole::Validator), &[], &[CHECKPOINTS]);
    let built_in = own.chain(of_roles()).chain([checkpoints]);
    let bindings = built_in.chain(access.bindings_for(members).iter().map(without_invalid_prefixes)).collect();
    let limits = access.limits.iter().cloned().chain(built_in_limits()).collect();
    let deny = access.deny.clone();
    let table = AccessTable {
        block: *block,
        group: Some(group.clone()),
        minimum_stake: *minimum_stake,
        bindings,
        deny,
        limits,
        callers,
    };
    let is_same = |previous: &AccessTable| (previous.block == 0) == (*block == 0) && previous.decides_like(&table);
    (!previous.is_some_and(is_same)).then_some(table)
}

fn without_invalid_prefixes(Binding { to, read, write }: &Binding) -> Binding {
    let valid = |prefixes: &[KeyPrefix]| prefixes.iter().filter(|prefix| prefix.check_uid().is_ok()).cloned().collect();
    Binding { to: to.clone(), read: valid(read), write: valid(write) }
}

/// Returns a neuron's role. Without the minimum stake, one of the Network's own validators is an observer and has no
/// permissions. Any other neuron is then a miner, because miners can have a validator permit too.
fn role(neuron: &ObservedNeuron, is_member: bool, minimum_stake: Tao) -> StoreRole {
    let has_stake = neuron.stake >= minimum_stake;
    match (is_member, neuron.validator_permit) {
        (true, _) | (_, true) if has_stake => StoreRole::Validator,
        (true, _) => StoreRole::Observer,
        (false, _) => StoreRole::Miner,
    }
}

impl AccessTable {
    /// Combines the settings of an observation with the neurons of this table. The table does not record validator
    /// permits, so a hotkey that is no longer an owner or a member counts as a miner until the next block. The table's
    /// minimum stake is kept, because its stakes can be out of date.
    fn with_settings(&self, observation: &Observation) -> Observation {
        let neuron = |(name, standing): (&String, &Standing)| {
            let validator_permit = standing.role == StoreRole::Validator && !self.is_trusted(name);
            Some(ObservedNeuron {
                hotkey: name.parse().ok()?,
                uid: standing.uid?,
                stake: standing.stake,
                validator_permit,
            })
        };
        let neurons = self.callers.iter().filter_map(neuron).collect();
        Observation { block: self.block, neurons, minimum_stake: self.minimum_stake, ..observation.clone() }
    }

    /// Returns whether this table and `other` make the same access decisions. Stakes change with every block, so only
    /// the resulting roles are compared.
    fn decides_like(&self, other: &Self) -> bool {
        let Self { block: _, group, minimum_stake, bindings, deny, limits, callers } = self;
        let roles = |callers: &BTreeMap<String, Standing>| {
            callers.values().map(|standing| (standing.role, standing.uid)).collect::<Vec<_>>()
        };
        (group, minimum_stake, bindings, deny, limits)
            == (&other.group, &other.minimum_stake, &other.bindings, &other.deny, &other.limits)
            && callers.keys().eq(other.callers.keys())
            && roles(callers) == roles(&other.callers)
    }
}
