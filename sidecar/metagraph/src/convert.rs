//! Converts the chain's metagraph, which has one vector per field, into neurons with validated types.

use sidecar_util::{
    Alpha, Axon, EpochConsensus, Market, Metagraph, NetUid, Neuron, RAO_PER_TAO, Score, SubnetLimits, Tao, Uid,
    ip_from_chain,
};

use crate::queries::{RawAxon, RawMetagraph};
use crate::source::Head;

/// The metagraph response is incomplete or inconsistent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConvertError {
    #[error("field `{0}` is missing")]
    Missing(&'static str),
    #[error("field `{field}` has {found} values for {neurons} neurons")]
    Length { field: &'static str, found: usize, neurons: usize },
    #[error("{0} neurons are more than a uid can count")]
    TooMany(usize),
}

/// Converts the chain's columns to neurons. On some runtimes `vtrust` is shorter than the other columns between a
/// registration and the next epoch. The missing values are zero.
pub(crate) fn to_metagraph(
    netuid: NetUid,
    at: Head,
    raw: RawMetagraph,
    vtrust: &[u16],
    epoch_consensus: EpochConsensus,
) -> Result<Metagraph, ConvertError> {
    let hotkeys = raw.hotkeys.ok_or(ConvertError::Missing("hotkeys"))?;
    let n = hotkeys.len();
    let coldkeys = column("coldkeys", raw.coldkeys, n)?;
    let axons = column("axons", raw.axons, n)?;
    let active = column("active", raw.active, n)?;
    let permits = column("validator_permit", raw.validator_permit, n)?;
    let last_update = column("last_update", raw.last_update, n)?;
    let emission = column("emission", raw.emission, n)?;
    let dividends = column("dividends", raw.dividends, n)?;
    let incentives = column("incentives", raw.incentives, n)?;
    let consensus = column("consensus", raw.consensus, n)?;
    let registered_at = column("block_at_registration", raw.block_at_registration, n)?;
    let alpha_stake = column("alpha_stake", raw.alpha_stake, n)?;
    let tao_stake = column("tao_stake", raw.tao_stake, n)?;
    let total_stake = column("total_stake", raw.total_stake, n)?;

    let mut neurons = Vec::with_capacity(n);
    for (i, hotkey) in hotkeys.into_iter().enumerate() {
        neurons.push(Neuron {
            uid: Uid(u16::try_from(i).map_err(|_| ConvertError::TooMany(n))?),
            hotkey: hotkey.into(),
            coldkey: coldkeys[i].into(),
            active: active[i],
            validator_permit: permits[i],
            total_stake: Tao::from_rao(total_stake[i]),
            alpha_stake: Alpha::from_rao(alpha_stake[i]),
            tao_stake: Tao::from_rao(tao_stake[i]),
            incentive: Score(incentives[i]),
            consensus: Score(consensus[i]),
            dividends: Score(dividends[i]),
            vtrust: Score(vtrust.get(i).copied().unwrap_or_default()),
            emission: Alpha::from_rao(emission[i]),
            last_update: last_update[i],
            registered_at: registered_at[i],
            axon: to_axon(&axons[i]),
        });
    }
    Ok(Metagraph {
        netuid,
        block: at.number,
        block_hash: at.hash,
        tempo: raw.tempo.ok_or(ConvertError::Missing("tempo"))?,
        last_step: raw.last_step.ok_or(ConvertError::Missing("last_step"))?,
        blocks_since_last_step: raw.blocks_since_last_step.ok_or(ConvertError::Missing("blocks_since_last_step"))?,
        other_mechanisms: Vec::new(),
        market: Market {
            price: to_price(raw.moving_price.unwrap_or(0)),
            owner: raw.owner_coldkey.map(Into::into),
            block_emission: Alpha::ZERO,
            miner_share: None,
        },
        epoch_consensus,
        limits: SubnetLimits {
            activity_cutoff: raw.activity_cutoff.ok_or(ConvertError::Missing("activity_cutoff"))?,
            weights_rate_limit: raw.weights_rate_limit.ok_or(ConvertError::Missing("weights_rate_limit"))?,
            immunity_period: raw.immunity_period.ok_or(ConvertError::Missing("immunity_period"))?,
            max_uids: raw.max_uids.ok_or(ConvertError::Missing("max_uids"))?,
            // The metagraph response lacks this value, so the caller fills it in from storage.
            min_non_immune_uids: 0,
        },
        neurons,
    })
}

/// Replaces missing fields with zeros if they do not affect any neuron's role, and returns the names of those fields. A
/// metagraph that was filled in this way must not be shown to users.
pub(crate) fn fill_gaps(raw: &mut RawMetagraph) -> Vec<&'static str> {
    fn fill_column<T: Default + Clone>(column: &mut Option<Vec<T>>, neurons: usize) -> bool {
        let is_missing = column.as_ref().is_none_or(|values| values.len() != neurons);
        if is_missing {
            *column = Some(vec![T::default(); neurons]);
        }
        is_missing
    }
    fn fill<T: Default>(value: &mut Option<T>) -> bool {
        let is_missing = value.is_none();
        value.get_or_insert_default();
        is_missing
    }
    let neurons = raw.hotkeys.as_ref().map_or(0, Vec::len);
    let filled = [
        ("last_update", fill_column(&mut raw.last_update, neurons)),
        ("emission", fill_column(&mut raw.emission, neurons)),
        ("dividends", fill_column(&mut raw.dividends, neurons)),
        ("incentives", fill_column(&mut raw.incentives, neurons)),
        ("consensus", fill_column(&mut raw.consensus, neurons)),
        ("alpha_stake", fill_column(&mut raw.alpha_stake, neurons)),
        ("tao_stake", fill_column(&mut raw.tao_stake, neurons)),
        ("last_step", fill(&mut raw.last_step)),
        ("blocks_since_last_step", fill(&mut raw.blocks_since_last_step)),
        ("activity_cutoff", fill(&mut raw.activity_cutoff)),
        ("weights_rate_limit", fill(&mut raw.weights_rate_limit)),
        ("immunity_period", fill(&mut raw.immunity_period)),
        ("max_uids", fill(&mut raw.max_uids)),
    ];
    filled.into_iter().filter(|(_, was_missing)| *was_missing).map(|(name, _)| name).collect()
}

fn to_price(bits: i128) -> Tao {
    Tao::from_rao((bits.saturating_mul(RAO_PER_TAO.into()) >> 32).try_into().unwrap_or(0))
}

fn column<T>(field: &'static str, values: Option<Vec<T>>, neurons: usize) -> Result<Vec<T>, ConvertError> {
    let values = values.ok_or(ConvertError::Missing(field))?;
    let found = values.len();
    if found == neurons { Ok(values) } else { Err(ConvertError::Length { field, found, neurons }) }
}

/// Converts the chain's axon. Returns `None` if the address is unusable or the port is 0, as for an axon that was never
/// published, which contains only zeros.
pub(crate) fn to_axon(raw: &RawAxon) -> Option<Axon> {
    let ip = ip_from_chain(raw.ip, raw.ip_type)?;
    let axon = Axon { ip, port: raw.port, protocol: raw.protocol.into(), version: raw.version, block: raw.block };
    (raw.port != 0).then_some(axon)
}

#[cfg(test)]
mod tests {
    use codec::{Compact, CompactAs, Encode};
    use proptest::prelude::*;
    use scale_decode::DecodeAsType;
    use scale_info::{MetaType, PortableRegistry, Registry, TypeInfo};
    use sidecar_util::EpochConsensus::Yuma;
    use sidecar_util::{AxonProtocol, BlockHash};

    use super::*;
    use crate::decode_plan::MetagraphPlan;

    const HEAD: Head = Head { number: 7, hash: BlockHash([7; 32]) };

    /// Amounts and shares in the wrappers of newer runtimes.
    #[derive(Encode, CompactAs, TypeInfo, Clone, Copy)]
    struct AlphaBalance(u64);
    #[derive(Encode, CompactAs, TypeInfo, Clone, Copy)]
    struct PerU16(u16);
    #[derive(Encode, CompactAs, TypeInfo, Clone, Copy)]
    struct NetUidStyle461(u16);
    #[derive(Encode, TypeInfo, Clone, Copy)]
    struct AccountId32([u8; 32]);
    #[derive(Encode, TypeInfo, Clone, Copy)]
    struct FixedI128 {
        bits: i128,
    }

    #[derive(Encode, TypeInfo, Clone, Default)]
    struct AxonInfo {
        block: u64,
        version: u32,
        ip: u128,
        port: u16,
        ip_type: u8,
        protocol: u8,
        placeholder1: u8,
        placeholder2: u8,
    }

    /// A runtime's struct, generic over the types of netuids, amounts and shares.
    #[derive(Encode, TypeInfo, Clone)]
    struct SelectiveMetagraph<
        N: TypeInfo + Encode + 'static,
        A: TypeInfo + Encode + 'static,
        S: TypeInfo + Encode + 'static,
    > {
        netuid: N,
        name: Option<Vec<Compact<u8>>>,
        owner_coldkey: Option<AccountId32>,
        moving_price: Option<FixedI128>,
        block: Option<Compact<u64>>,
        tempo: Option<Compact<u16>>,
        last_step: Option<Compact<u64>>,
        blocks_since_last_step: Option<Compact<u64>>,
        weights_rate_limit: Option<Compact<u64>>,
        activity_cutoff: Option<Compact<u64>>,
        max_uids: Option<Compact<u16>>,
        a_field_of_the_future: Option<Vec<u128>>,
        immunity_period: Option<Compact<u16>>,
        hotkeys: Option<Vec<AccountId32>>,
        coldkeys: Option<Vec<AccountId32>>,
        axons: Option<Vec<AxonInfo>>,
        active: Option<Vec<bool>>,
        validator_permit: Option<Vec<bool>>,
        last_update: Option<Vec<Compact<u64>>>,
        emission: Option<Vec<A>>,
        dividends: Option<Vec<S>>,
        incentives: Option<Vec<S>>,
        consensus: Option<Vec<S>>,
        block_at_registration: Option<Vec<Compact<u64>>>,
        alpha_stake: Option<Vec<A>>,
        tao_stake: Option<Vec<A>>,
        total_stake: Option<Vec<A>>,
    }

    fn chain_struct<N, A, S>(netuid: N, amount: fn(u64) -> A, share: fn(u16) -> S) -> SelectiveMetagraph<N, A, S>
    where
        N: TypeInfo + Encode + 'static,
        A: TypeInfo + Encode + 'static,
        S: TypeInfo + Encode + 'static,
    {
        let served = AxonInfo { block: 3, version: 1, ip: 0x0101_0101, port: 8091, ip_type: 4, ..AxonInfo::default() };
        SelectiveMetagraph {
            netuid,
            name: None,
            owner_coldkey: Some(AccountId32([3; 32])),
            moving_price: Some(FixedI128 { bits: 1 << 30 }),
            block: Some(Compact(7)),
            tempo: Some(Compact(360)),
            last_step: Some(Compact(5)),
            blocks_since_last_step: Some(Compact(2)),
            weights_rate_limit: Some(Compact(100)),
            activity_cutoff: Some(Compact(5000)),
            max_uids: Some(Compact(256)),
            a_field_of_the_future: Some(vec![1, 2, 3]),
            immunity_period: Some(Compact(4096)),
            hotkeys: Some(vec![AccountId32([1; 32]), AccountId32([2; 32])]),
            coldkeys: Some(vec![AccountId32([3; 32]), AccountId32([4; 32])]),
            axons: Some(vec![served, AxonInfo::default()]),
            active: Some(vec![true, false]),
            validator_permit: Some(vec![true, false]),
            last_update: Some(vec![Compact(6), Compact(0)]),
            emission: Some(vec![amount(10), amount(20)]),
            dividends: Some(vec![share(65535), share(0)]),
            incentives: Some(vec![share(0), share(65535)]),
            consensus: Some(vec![share(1), share(2)]),
            block_at_registration: Some(vec![Compact(1), Compact(2)]),
            alpha_stake: Some(vec![amount(1_000), amount(0)]),
            tao_stake: Some(vec![amount(500), amount(0)]),
            total_stake: Some(vec![amount(1_090), amount(0)]),
        }
    }

    /// Decodes by name, and checks that the decode plan reads the same values.
    fn decode<T: TypeInfo + Encode + Clone + 'static>(value: &T) -> RawMetagraph {
        let mut registry = Registry::new();
        let id = registry.register_type(&MetaType::new::<Option<T>>()).id;
        let types: PortableRegistry = registry.into();
        let bytes = Some(value.clone()).encode();
        let by_name = Option::<RawMetagraph>::decode_as_type(&mut &*bytes, id, &types).unwrap();
        let plan = MetagraphPlan::of(&types, id).expect("a decode plan exists for every format in use");
        assert_eq!(plan.read(&types, &bytes).unwrap(), by_name);
        assert_eq!(plan.read(&types, &[0]).unwrap(), None);
        by_name.unwrap()
    }

    #[test]
    fn wrapped_and_moved_fields_are_found_by_name() {
        let old = decode(&chain_struct(Compact(1u16), Compact::<u64>, Compact::<u16>));
        let new = decode(&chain_struct(
            Compact(NetUidStyle461(1)),
            |rao| Compact(AlphaBalance(rao)),
            |raw| Compact(PerU16(raw)),
        ));
        let old = to_metagraph(NetUid(1), HEAD, old, &[9, 8], Yuma).unwrap();
        let new = to_metagraph(NetUid(1), HEAD, new, &[9, 8], Yuma).unwrap();
        assert_eq!(old, new);
        assert_eq!((new.tempo, new.last_step, new.blocks_since_last_step), (360, 5, 2));
        let limits = SubnetLimits {
            activity_cutoff: 5000,
            weights_rate_limit: 100,
            immunity_period: 4096,
            max_uids: 256,
            min_non_immune_uids: 0,
        };
        assert_eq!(new.limits, limits);
        assert_eq!(
            new.market,
            Market { price: "0.25".parse().unwrap(), owner: Some([3; 32].into()), ..Market::default() }
        );
        let [first, second] = &new.neurons[..] else { panic!("{new:?}") };
        assert_eq!((first.uid, first.hotkey), (Uid(0), [1; 32].into()));
        assert_eq!((first.total_stake, first.alpha_stake), (Tao::from_rao(1_090), Alpha::from_rao(1_000)));
        assert_eq!((first.vtrust, first.dividends, second.incentive), (Score(9), Score(65535), Score(65535)));
        let axon = first.axon.clone().unwrap();
        assert_eq!((axon.ip.to_string().as_str(), axon.port, axon.protocol), ("1.1.1.1", 8091, AxonProtocol::Tcp));
        assert_eq!(second.axon, None);
    }

    #[test]
    fn a_column_with_a_wrong_length_is_an_error() {
        let mut raw = decode(&chain_struct(Compact(1u16), Compact::<u64>, Compact::<u16>));
        raw.total_stake = Some(vec![1]);
        let error = to_metagraph(NetUid(1), HEAD, raw.clone(), &[], Yuma).unwrap_err();
        assert_eq!(error.to_string(), "field `total_stake` has 1 values for 2 neurons");
        raw.total_stake = None;
        let error = to_metagraph(NetUid(1), HEAD, raw, &[], Yuma).unwrap_err();
        assert_eq!(error, ConvertError::Missing("total_stake"));
    }

    #[test]
    fn an_empty_column_is_only_filled_if_no_role_depends_on_it() {
        let mut raw = decode(&chain_struct(Compact(1u16), Compact::<u64>, Compact::<u16>));
        raw.consensus = Some(Vec::new());
        assert_eq!(fill_gaps(&mut raw), ["consensus"]);
        assert!(to_metagraph(NetUid(1), HEAD, raw.clone(), &[], Yuma).is_ok());
        raw.validator_permit = Some(Vec::new());
        fill_gaps(&mut raw);
        assert!(to_metagraph(NetUid(1), HEAD, raw, &[], Yuma).is_err());
    }

    #[test]
    fn vtrust_of_a_new_neuron_is_zero() {
        let raw = decode(&chain_struct(Compact(1u16), Compact::<u64>, Compact::<u16>));
        let metagraph = to_metagraph(NetUid(1), HEAD, raw, &[9], Yuma).unwrap();
        assert_eq!(metagraph.neurons[1].vtrust, Score(0));
    }

    proptest! {
        #[test]
        fn the_decoder_never_panics(bytes: Vec<u8>) {
            let mut registry = Registry::new();
            let chain = MetaType::new::<Option<SelectiveMetagraph<Compact<u16>, Compact<u64>, Compact<u16>>>>();
            let id = registry.register_type(&chain).id;
            let types: PortableRegistry = registry.into();
            let by_name = Option::<RawMetagraph>::decode_as_type(&mut &*bytes, id, &types);
            if let Ok(Some(raw)) = by_name {
                let _ = to_metagraph(NetUid(1), HEAD, raw, &[], Yuma);
            }
            let _ = MetagraphPlan::of(&types, id).unwrap().read(&types, &bytes);
        }

        /// Includes numbers of every encoded length, and responses that end in the middle of a field.
        #[test]
        fn the_decode_plan_reads_the_same_as_decoding_by_name(
            numbers in proptest::collection::vec(any::<u64>(), 0..40),
            shift in 0..64_u32,
            shares in proptest::collection::vec(any::<u16>(), 0..40),
            cut in any::<proptest::sample::Index>(),
        ) {
            let compact: Vec<_> = numbers.iter().map(|number| Compact(number >> shift)).collect();
            let mut value = chain_struct(Compact(1u16), Compact::<u64>, Compact::<u16>);
            value.last_update = Some(compact.clone());
            value.total_stake = Some(compact.clone());
            value.emission = Some(compact);
            value.dividends = Some(shares.into_iter().map(Compact).collect());
            value.active = None;
            decode(&value);

            let mut registry = Registry::new();
            let chain = MetaType::new::<Option<SelectiveMetagraph<Compact<u16>, Compact<u64>, Compact<u16>>>>();
            let id = registry.register_type(&chain).id;
            let types: PortableRegistry = registry.into();
            let whole = Some(value).encode();
            let part = &whole[..cut.index(whole.len())];
            prop_assert!(MetagraphPlan::of(&types, id).unwrap().read(&types, part).is_err());
        }
    }
}
