//! Determines which key signs a hotkey's extrinsics: the hotkey itself, or a delegate that the hotkey has authorised.
//!
//! The nonce belongs to the signing account, while the rate limit, the stake and the weight commits belong to the
//! hotkey. The hotkey can revoke its permission at any time, so the chain is queried before every signature.

use std::fmt;
use std::sync::Arc;

use scale_decode::DecodeAsType;
use serde_json::{Value as Json, json};
use sidecar_util::{Coldkey, Hotkey, NetUid, Sign, Tao};
use subxt::ext::scale_value::{Value, ValueDef};

use crate::ChainError;
use crate::keys::HotkeyPair;
use crate::reads::block::Block;

/// Runtime API that returns the weight delegate of a hotkey.
const DELEGATE: (&str, &str) = ("SubnetRegistrationRuntimeApi", "get_mech_weight_delegate");

/// Proxy types that allow every call that a sidecar makes.
const PROXY_TYPES: [&str; 5] = ["Validate", "NonFungible", "NonTransfer", "NonCritical", "Any"];

/// Proxy type that allows weights only.
const WEIGHTS_PROXY: &str = "Weights";

/// The relationship between a signing key and a hotkey that allows the key to submit the hotkey's extrinsics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authority {
    /// The signing key is the hotkey itself.
    Hotkey,
    /// The hotkey has registered the signing key as its weight delegate, which may only set weights. This permission is
    /// granted separately for each mechanism.
    WeightDelegate,
    /// The hotkey has registered the signing key as its proxy in the chain's `Proxy` pallet.
    Proxy,
}

/// The key that signs, and the hotkey that it signs for.
#[derive(Clone)]
pub struct Signatory {
    /// Hotkey of the neuron.
    pub hotkey: Hotkey,
    /// The key that signs the extrinsics.
    pub key: Arc<dyn Sign>,
    /// Why the key may sign for the hotkey.
    pub authority: Authority,
}

impl Signatory {
    /// Creates a signatory for a hotkey that signs its own extrinsics.
    pub fn own(key: Arc<dyn Sign>) -> Self {
        Self { hotkey: key.hotkey(), key, authority: Authority::Hotkey }
    }

    /// Returns the account of the signing key. Extrinsics use this account's nonce.
    pub fn account(&self) -> Hotkey {
        self.key.hotkey()
    }

    /// Returns the account that pays the fees. If the hotkey signs for itself and has an owner, this is the owner,
    /// `coldkey`. Otherwise it is the signing account.
    pub fn payer(&self, coldkey: Option<Coldkey>) -> Coldkey {
        match (self.authority, coldkey) {
            (Authority::Hotkey, Some(coldkey)) => coldkey,
            _ => Coldkey(self.account().0),
        }
    }
}

impl From<HotkeyPair> for Signatory {
    fn from(pair: HotkeyPair) -> Self {
        Self::own(Arc::new(pair))
    }
}

impl fmt::Debug for Signatory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { hotkey, authority, .. } = self;
        write!(f, "Signatory({} for {hotkey}, {authority:?})", self.account())
    }
}

/// A permission that a hotkey grants to another key, or revokes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// Account that receives or loses the permission.
    pub delegate: Hotkey,
    /// What the delegate may do for the hotkey.
    pub scope: GrantScope,
    /// Whether to revoke the permission instead of granting it.
    pub revoke: bool,
}

/// What a delegate may do for a hotkey.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GrantScope {
    /// Set the weights of one mechanism.
    Weights {
        /// Subnet.
        netuid: NetUid,
        /// Mechanism.
        mecid: u8,
    },
    /// Submit the calls that a proxy type allows, on all subnets.
    Proxy {
        /// The chain's name of the type.
        proxy_type: String,
    },
}

impl Grant {
    /// Returns the name and arguments of the call that the hotkey must sign to grant or revoke the permission.
    pub fn call(&self) -> ((&'static str, &'static str), Json) {
        let Self { delegate, scope, revoke } = self;
        match scope {
            GrantScope::Weights { netuid, mecid } => {
                let delegate = (!revoke).then_some(delegate);
                let arguments = json!({"netuid": netuid, "mecid": mecid, "delegate": delegate});
                (("SubtensorModule", "set_mech_weight_delegate"), arguments)
            }
            GrantScope::Proxy { proxy_type } => {
                let call = if *revoke { "remove_proxy" } else { "add_proxy" };
                (("Proxy", call), json!({"delegate": delegate, "proxy_type": proxy_type, "delay": 0}))
            }
        }
    }
}

/// Shows the call that the hotkey must sign.
impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { delegate, scope, revoke } = self;
        match scope {
            GrantScope::Weights { netuid, mecid } => {
                let delegate = if *revoke { "None".to_owned() } else { delegate.to_string() };
                write!(
                    f,
                    "SubtensorModule.set_mech_weight_delegate(netuid: {netuid}, mecid: {mecid}, delegate: {delegate})"
                )
            }
            GrantScope::Proxy { proxy_type } => {
                let call = if *revoke { "remove_proxy" } else { "add_proxy" };
                write!(f, "Proxy.{call}(delegate: {delegate}, proxy_type: {proxy_type}, delay: 0)")
            }
        }
    }
}

/// One entry of `Proxy.Proxies`.
#[derive(Debug, DecodeAsType)]
struct ProxyDefinition {
    delegate: [u8; 32],
    proxy_type: Value<()>,
    delay: u32,
}

#[derive(DecodeAsType)]
struct AccountInfo {
    data: AccountData,
}

#[derive(DecodeAsType)]
struct AccountData {
    free: u64,
}

/// Checks whether the signing key may act for the hotkey. If not, returns a message that gives the reason and the fix.
///
/// With `only_weights`, permission to set this mechanism's weights is enough. Otherwise the key must also be allowed to
/// make the sidecar's other calls.
pub(crate) async fn missing_grant(
    block: &Block,
    signatory: &Signatory,
    (netuid, mecid): (NetUid, u8),
    only_weights: bool,
) -> Result<Option<String>, ChainError> {
    let (hotkey, delegate) = (signatory.hotkey, signatory.account());
    let scope = match signatory.authority {
        Authority::Hotkey => return Ok(None),
        Authority::WeightDelegate if !only_weights => {
            return Ok(Some(format!(
                "{delegate} is a weight delegate of {hotkey}, which can only set weights: use a proxy of type Validate, \
                 or submit this call with the hotkey"
            )));
        }
        Authority::WeightDelegate => {
            let what = "the weight delegate";
            let found = match block.call(what, DELEGATE, &[json!(netuid), json!(mecid), json!(hotkey)]).await {
                Err(ChainError::Unsupported { .. }) => {
                    return Ok(Some(
                        "the chain's runtime has no weight delegates: use a proxy (--delegate-grant proxy)".to_owned(),
                    ));
                }
                found => found?.decode::<Option<[u8; 32]>>(what)?,
            };
            if found == Some(*delegate.as_bytes()) {
                return Ok(None);
            }
            GrantScope::Weights { netuid, mecid }
        }
        Authority::Proxy => {
            let what = "the proxies of the hotkey";
            let found = block.storage(what, ("Proxy", "Proxies"), &[json!(hotkey)]).await?;
            let found: Option<(Vec<ProxyDefinition>, u64)> = found.map(|found| found.decode(what)).transpose()?;
            let allows = |proxy: &ProxyDefinition| {
                let ValueDef::Variant(kind) = &proxy.proxy_type.value else { return false };
                let is_sufficient = PROXY_TYPES.contains(&&*kind.name) || only_weights && kind.name == WEIGHTS_PROXY;
                proxy.delegate == *delegate.as_bytes() && proxy.delay == 0 && is_sufficient
            };
            if found.is_some_and(|(proxies, _deposit)| proxies.iter().any(allows)) {
                return Ok(None);
            }
            let proxy_type = if only_weights { WEIGHTS_PROXY } else { PROXY_TYPES[0] };
            GrantScope::Proxy { proxy_type: proxy_type.to_owned() }
        }
    };
    let grant = Grant { delegate, scope, revoke: false };
    Ok(Some(format!(
        "{hotkey} has not allowed {delegate} to act for it, or has revoked the permission: sign `{grant}` with the hotkey, \
         for example with `mycelium-sidecar signer grant`"
    )))
}

/// Returns the account that pays the signatory's fees, and that account's free balance.
pub(crate) async fn payer(block: &Block, signatory: &Signatory) -> Result<(Coldkey, Tao), ChainError> {
    let what = "the account that pays the fees";
    let owner = block.storage(what, ("SubtensorModule", "Owner"), &[json!(signatory.hotkey)]).await?;
    let owner: Option<[u8; 32]> = owner.map(|owner| owner.decode(what)).transpose()?;
    // For a hotkey without an owner, the storage returns all zeros, which is not a real account.
    let payer = signatory.payer(owner.filter(|owner| *owner != [0; 32]).map(Into::into));
    let account = block.storage(what, ("System", "Account"), &[json!(payer)]).await?;
    let account: Option<AccountInfo> = account.map(|account| account.decode(what)).transpose()?;
    Ok((payer, Tao::from_rao(account.map_or(0, |account| account.data.free))))
}
