//! Reads what a hotkey's own account holds. A limit order that the hotkey has signed can spend all of it.

use scale_decode::DecodeAsType;
use serde_json::{Value as Json, json};
use sidecar_util::{Hotkey, RAO_PER_TAO, Tao};
use tracing::warn;

use crate::reads::block::{Block, Encoded, Name};
use crate::{At, ChainError, Reads};

const WHAT: &str = "the funds of the hotkey";
const ACCOUNT: Name<'_> = ("System", "Account");
const OWNER: Name<'_> = ("SubtensorModule", "Owner");
const STAKING_HOTKEYS: Name<'_> = ("SubtensorModule", "StakingHotkeys");

/// The funds in a hotkey's own account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HotkeyFunds {
    /// The free balance.
    pub free: Tao,
    /// The current value of the stake that the account owns, on any hotkey and subnet. Stake that other accounts have
    /// placed on the hotkey is not included.
    pub staked: Tao,
    /// Whether the hotkey is its own coldkey, and so receives its emissions.
    pub is_own_coldkey: bool,
}

/// The chain's `StakeInfo`, without the fields that are not needed here.
#[derive(DecodeAsType)]
struct RawStake {
    netuid: u16,
    stake: u64,
}

/// The price of one alpha, in rao.
#[derive(DecodeAsType)]
struct RawPrice {
    netuid: u16,
    price: u64,
}

impl Reads {
    /// Reads the funds in a hotkey's own account. This takes one RPC call unless the account owns stake.
    ///
    /// # Errors
    /// The chain cannot be read.
    pub async fn hotkey_funds(&self, hotkey: Hotkey) -> Result<HotkeyFunds, ChainError> {
        Ok(self.read(At::Head, move |block| async move { read(&block, hotkey).await }).await?.value)
    }
}

async fn read(block: &Block, hotkey: Hotkey) -> Result<HotkeyFunds, ChainError> {
    let key = [json!(hotkey)];
    let names = [ACCOUNT, OWNER, STAKING_HOTKEYS].into_iter().filter(|name| *name == ACCOUNT || block.has_entry(*name));
    let entries: Vec<_> = names.map(|name| (name, &key[..])).collect();
    let values = block.values(WHAT, &entries).await?;
    let json_of = |wanted: Name<'_>| {
        let value = entries.iter().zip(&values).find(|((name, _), _)| *name == wanted);
        value.and_then(|(_, value)| value.as_ref()).map_or(Ok(Json::Null), |value: &Encoded| value.json(WHAT))
    };

    let account = json_of(ACCOUNT)?;
    let free = if account.is_null() { Some(0) } else { account["data"]["free"].as_u64() };
    let free = free.ok_or_else(|| crate::client::undecodable(WHAT)("the account has no free balance"))?;
    let has_staked = json_of(STAKING_HOTKEYS)?.as_array().is_some_and(|hotkeys| !hotkeys.is_empty());
    let mut staked = Tao::default();
    if has_staked || !block.has_entry(STAKING_HOTKEYS) {
        match stake_value(block, &key).await {
            Ok(value) => staked = value,
            Err(error) if error.is_runtime_mismatch() => {
                warn!(error = error.chain(), "the hotkey's own stake cannot be read in this runtime: upgrade Mycelium");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(HotkeyFunds { free: Tao::from_rao(free), staked, is_own_coldkey: json_of(OWNER)? == key[0] })
}

async fn stake_value(block: &Block, account: &[Json]) -> Result<Tao, ChainError> {
    let stakes = block.call(WHAT, ("StakeInfoRuntimeApi", "get_stake_info_for_coldkey"), account).await?;
    let stakes: Vec<RawStake> = stakes.decode(WHAT)?;
    if stakes.is_empty() {
        return Ok(Tao::default());
    }
    let prices = block.call(WHAT, ("SwapRuntimeApi", "current_alpha_price_all"), &[]).await?;
    let prices: Vec<RawPrice> = prices.decode(WHAT)?;
    let mut rao = 0_u128;
    for RawStake { netuid, stake } in stakes {
        // Stake on the root subnet is TAO, so it needs no price.
        let price = prices.iter().find(|price| price.netuid == netuid).map_or(RAO_PER_TAO, |price| price.price);
        rao += u128::from(stake) * u128::from(price) / u128::from(RAO_PER_TAO);
    }
    Ok(Tao::from_rao(u64::try_from(rao).unwrap_or(u64::MAX)))
}
