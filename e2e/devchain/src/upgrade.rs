//! Runtime versions, and upgrades between them.
//!
//! The binary contains a single runtime, and the state stores its spec version. Clients see what mainnet offers at that
//! version, and [`differences`] lists the items that belong to other versions. Upgrading an older chain brings it to
//! the newest supported spec. Further upgrades are simulated, because there is no newer runtime to switch to: the
//! metadata shifts the indices of subtensor's events and errors, and each block's events use the shifted indices.
//!
//! As on mainnet, the block that upgrades the runtime still runs the old version. The state after that block has the
//! new version and metadata.

mod differences;

use codec::{Compact, Decode, Encode};
use frame_support::parameter_types;
use frame_support::storage::{storage_prefix, unhashed};
use frame_support::traits::{CallMetadata, Contains, Get, GetCallMetadata, PalletInfoAccess};
use frame_system::EventRecord;
use scale_info::{PortableRegistry, TypeDef};
use sp_runtime::{ApplyExtrinsicResult, DispatchError, ModuleError};
use sp_version::RuntimeVersion;

use crate::runtime::{Hash, NetuidIsNewtype, Runtime, RuntimeCall, RuntimeEvent, SubtensorModule, VERSION};

/// Newest supported spec version of the public chain.
pub const NEWEST_SPEC_VERSION: u32 = 497;

/// Spec versions that a new chain can have.
pub const SPEC_VERSIONS: [u32; 2] = [461, NEWEST_SPEC_VERSION];

/// Maximum number of upgrades beyond the newest supported spec. Indices are bytes, and errors use most of them.
pub const MAX_UPGRADES: u32 = 40;

/// First spec with the second format of transactions.
const SECOND_TRANSACTION_VERSION: u32 = 493;

parameter_types! {
    /// Spec version of a state. Chains that start with the oldest version have no value before their first upgrade.
    pub storage StateSpecVersion: u32 = SPEC_VERSIONS[0];
}

/// Version of the runtime in a state.
pub struct SpecVersion;

impl Get<RuntimeVersion> for SpecVersion {
    fn get() -> RuntimeVersion {
        let spec_version = StateSpecVersion::get();
        let transaction_version = if spec_version < SECOND_TRANSACTION_VERSION { 1 } else { 2 };
        RuntimeVersion { spec_version, transaction_version, ..VERSION }
    }
}

/// The calls of the spec in the current state.
impl Contains<RuntimeCall> for SpecVersion {
    fn contains(call: &RuntimeCall) -> bool {
        let CallMetadata { function_name, pallet_name } = call.get_call_metadata();
        // The calls of root pass no filter, so this one looks into the call that starts them.
        let allowed_inside = match call {
            RuntimeCall::Sudo(pallet_sudo::Call::sudo { call }) => Self::contains(call),
            _ => true,
        };
        allowed_inside && has(pallet_name, function_name)
    }
}

/// Whether the spec in the current state has an item of a pallet, runtime API or type.
pub(crate) fn has(owner: &str, name: &str) -> bool {
    differences::has(StateSpecVersion::get(), owner, name)
}

/// Whether the spec in the current state has a method of a runtime API, such as `Core_version`.
pub(crate) fn has_method(method: &str) -> bool {
    method.split_once('_').is_none_or(|(api, name)| has(api, name))
}

/// Spec version after the next upgrade, or `None` after the last possible upgrade.
pub(crate) fn next_spec_version() -> Option<u32> {
    let next = (StateSpecVersion::get() + 1).max(NEWEST_SPEC_VERSION);
    (next <= NEWEST_SPEC_VERSION + MAX_UPGRADES).then_some(next)
}

/// Announces the new runtime at the start of its block, with code in the state, an event and a digest item.
pub(crate) fn announce() {
    frame_system::Pallet::<Runtime>::update_code_in_storage(&code(next_spec_version().unwrap_or_default()));
}

/// Code of a runtime version in the state. Clients keep the metadata of each code by its hash, so the text contains
/// everything on which the metadata depends.
pub(crate) fn code(spec_version: u32) -> Vec<u8> {
    let netuid_type = if NetuidIsNewtype::get() { "newtype" } else { "u16" };
    format!("{} {spec_version} {netuid_type}", VERSION.spec_name).into_bytes()
}

/// Completes a block before its state root is calculated: writes its events with shifted indices, and activates an
/// announced runtime for the next block.
///
/// Returns whether the state changed.
pub(crate) fn conclude(upgraded: bool) -> bool {
    let shift = shift();
    if shift > 0 {
        rewrite_events(shift);
    }
    if let Some(next) = next_spec_version().filter(|_| upgraded) {
        StateSpecVersion::set(&next);
    }
    shift > 0 || upgraded
}

/// Shift of the indices in the current state.
fn shift() -> u8 {
    u8::try_from(StateSpecVersion::get().saturating_sub(NEWEST_SPEC_VERSION)).unwrap_or(u8::MAX)
}

fn rewrite_events(shift: u8) {
    let key = storage_prefix(b"System", b"Events");
    let Some(encoded) = unhashed::get_raw(&key) else { return };
    // Boxed, because the enum of all events is large and a block can have thousands of them.
    let Ok(records) = Vec::<Box<EventRecord<RuntimeEvent, Hash>>>::decode(&mut encoded.as_slice()) else { return };
    let mut rewritten = Compact(u32::try_from(records.len()).unwrap_or(u32::MAX)).encode();
    for record in records {
        record.phase.encode_to(&mut rewritten);
        rewritten.extend(shifted_event(record.event, shift));
        record.topics.encode_to(&mut rewritten);
    }
    unhashed::put_raw(&key, &rewritten);
}

/// Encodes an event with shifted indices.
fn shifted_event(mut event: RuntimeEvent, shift: u8) -> Vec<u8> {
    use crate::pallets::subtensor::Event as Subtensor;
    let result = match &mut event {
        RuntimeEvent::System(frame_system::Event::ExtrinsicFailed { dispatch_error: error, .. })
        | RuntimeEvent::Utility(
            pallet_utility::Event::BatchInterrupted { error, .. }
            | pallet_utility::Event::ItemFailed { error }
            | pallet_utility::Event::IfElseFallbackCalled { main_error: error },
        )
        | RuntimeEvent::SubtensorModule(Subtensor::BatchWeightItemFailed(_, error)) => {
            *error = shifted_error(*error, shift);
            None
        }
        RuntimeEvent::Sudo(
            pallet_sudo::Event::Sudid { sudo_result: result } | pallet_sudo::Event::SudoAsDone { sudo_result: result },
        )
        | RuntimeEvent::Utility(pallet_utility::Event::DispatchedAs { result })
        | RuntimeEvent::Proxy(pallet_proxy::Event::ProxyExecuted { result }) => Some(result),
        _ => None,
    };
    if let Some(Err(error)) = result {
        *error = shifted_error(*error, shift);
    }
    let mut bytes = event.encode();
    if let [pallet, index, ..] = bytes.as_mut_slice()
        && usize::from(*pallet) == SubtensorModule::index()
    {
        *index = index.saturating_add(shift);
    }
    bytes
}

/// Shifts the index of an error in the result of an extrinsic, for the runtime in the current state.
pub(crate) fn shifted_result(result: ApplyExtrinsicResult) -> ApplyExtrinsicResult {
    result.map(|dispatched| dispatched.map_err(|error| shifted_error(error, shift())))
}

fn shifted_error(error: DispatchError, shift: u8) -> DispatchError {
    match error {
        DispatchError::Module(ModuleError { index, mut error, message })
            if usize::from(index) == SubtensorModule::index() =>
        {
            error[0] = error[0].saturating_add(shift);
            DispatchError::Module(ModuleError { index, error, message })
        }
        other => other,
    }
}

/// Shifts the indices of subtensor's events and errors in metadata, for the runtime in the current state.
pub(crate) fn shift_types(types: &mut PortableRegistry) {
    let shift = shift();
    if shift == 0 {
        return;
    }
    for ty in &mut types.types {
        let path: Vec<&str> = ty.ty.path.segments.iter().map(AsRef::as_ref).collect();
        if let (["pallet_subtensor", "pallet", "Event" | "Error"], TypeDef::Variant(def)) =
            (path.as_slice(), &mut ty.ty.type_def)
        {
            def.variants.iter_mut().for_each(|variant| variant.index = variant.index.saturating_add(shift));
        }
    }
}
