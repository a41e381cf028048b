//! Fast decoders for the two responses of a metagraph refresh, built once per runtime from its metadata.
//!
//! Decoding by name looks up the type of each of 20,000 values in the metadata, which takes several times longer than
//! the subtensor node takes to respond. A [`MetagraphPlan`] looks the types up only once: it walks the response type,
//! finds the required fields by name, checks their types and stores their order. Other fields are skipped with the help
//! of the metadata. A runtime can therefore add, move or wrap fields without requiring a new Mycelium release.
//!
//! Invariant: a plan reads the same values as decoding [`RawMetagraph`] by name, which a test checks. Types that have
//! no plan fall back to decoding by name.

use scale_decode::visitor::{IgnoreVisitor, decode_with_visitor};
use scale_info::form::PortableForm;
use scale_info::{PortableRegistry, TypeDef, TypeDefPrimitive};

use crate::queries::{RawAxon, RawMetagraph};

/// Maximum number of nested newtypes that a plan unwraps to find a field's type. The chain nests at most two.
const WRAPPERS_MAX: usize = 8;

/// Reasons why a response cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PlanError {
    #[error("the response ends inside `{0}`")]
    Short(&'static str),
    #[error("a number in `{0}` is too large")]
    TooLarge(&'static str),
    #[error("`{0}` has a tag that is neither 0 nor 1")]
    Tag(&'static str),
    /// A skipped field does not have the format that its type describes.
    #[error("an unused field cannot be skipped")]
    Skip,
}

/// Encoding of a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Number {
    Compact,
    /// A little-endian integer with this number of bytes.
    Fixed(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wanted {
    OwnerColdkey,
    MovingPrice,
    Tempo,
    LastStep,
    BlocksSinceLastStep,
    WeightsRateLimit,
    ActivityCutoff,
    MaxUids,
    ImmunityPeriod,
    Hotkeys,
    Coldkeys,
    Axons,
    Active,
    ValidatorPermit,
    LastUpdate,
    Emission,
    Dividends,
    Incentives,
    Consensus,
    BlockAtRegistration,
    AlphaStake,
    TaoStake,
    TotalStake,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AxonField {
    Block,
    Version,
    Ip,
    Port,
    IpType,
    Protocol,
    Other,
}

/// Type of a field of the response, inside its `Option`.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Shape {
    Number(Number),
    Numbers(Number),
    /// An `i128`.
    Signed,
    Flags,
    Account,
    Accounts,
    Axons(Vec<(AxonField, Number)>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum DecodeOp {
    Read(Wanted, Shape),
    Skip {
        type_id: u32,
        /// Whether the field is an `Option`. An absent value is one zero byte.
        optional: bool,
    },
}

/// The steps that decode a metagraph response of one runtime: for each field in order, either read it or skip it.
#[derive(Debug, Clone)]
pub(crate) struct MetagraphPlan {
    ops: Vec<DecodeOp>,
}

impl MetagraphPlan {
    /// Builds the plan for responses with the type ID `answer`. Returns `None` if a required field has an unsupported
    /// type.
    pub(crate) fn of(types: &PortableRegistry, answer: u32) -> Option<Self> {
        let inside = option(types, answer)?;
        let TypeDef::Composite(composite) = &types.resolve(inside)?.type_def else { return None };
        let mut ops = Vec::with_capacity(composite.fields.len());
        for field in &composite.fields {
            let wanted = field.name.as_deref().and_then(wanted);
            ops.push(match wanted {
                Some(wanted) => DecodeOp::Read(wanted, shape(types, wanted, option(types, field.ty.id)?)?),
                None => DecodeOp::Skip { type_id: field.ty.id, optional: option(types, field.ty.id).is_some() },
            });
        }
        Some(Self { ops })
    }

    /// Reads a response. The chain returns `None` for a subnet that does not exist.
    pub(crate) fn read(&self, types: &PortableRegistry, bytes: &[u8]) -> Result<Option<RawMetagraph>, PlanError> {
        let mut bytes = Bytes(bytes);
        if !bytes.tag("the response")? {
            return Ok(None);
        }
        let mut raw = RawMetagraph::default();
        for op in &self.ops {
            match op {
                DecodeOp::Read(wanted, shape) => {
                    let name = name(*wanted);
                    if bytes.tag(name)? {
                        read_into(&mut raw, *wanted, shape, &mut bytes, name)?;
                    }
                }
                DecodeOp::Skip { optional: true, .. } if bytes.0.first() == Some(&0) => bytes.0 = &bytes.0[1..],
                DecodeOp::Skip { type_id, .. } => {
                    decode_with_visitor(&mut bytes.0, *type_id, types, IgnoreVisitor::new())
                        .map_err(|_| PlanError::Skip)?;
                }
            }
        }
        Ok(Some(raw))
    }
}

/// Decodes a list of `u16` fractions, such as the validator trust of each neuron.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SharesPlan(Number);

impl SharesPlan {
    pub(crate) fn of(types: &PortableRegistry, value: u32) -> Option<Self> {
        number(types, sequence(types, value)?).map(Self)
    }

    pub(crate) fn read(self, bytes: &[u8]) -> Result<Vec<u16>, PlanError> {
        Bytes(bytes).numbers(self.0, "the validator trust")
    }
}

const NAMES: [(&str, Wanted); 23] = [
    ("owner_coldkey", Wanted::OwnerColdkey),
    ("moving_price", Wanted::MovingPrice),
    ("tempo", Wanted::Tempo),
    ("last_step", Wanted::LastStep),
    ("blocks_since_last_step", Wanted::BlocksSinceLastStep),
    ("weights_rate_limit", Wanted::WeightsRateLimit),
    ("activity_cutoff", Wanted::ActivityCutoff),
    ("max_uids", Wanted::MaxUids),
    ("immunity_period", Wanted::ImmunityPeriod),
    ("hotkeys", Wanted::Hotkeys),
    ("coldkeys", Wanted::Coldkeys),
    ("axons", Wanted::Axons),
    ("active", Wanted::Active),
    ("validator_permit", Wanted::ValidatorPermit),
    ("last_update", Wanted::LastUpdate),
    ("emission", Wanted::Emission),
    ("dividends", Wanted::Dividends),
    ("incentives", Wanted::Incentives),
    ("consensus", Wanted::Consensus),
    ("block_at_registration", Wanted::BlockAtRegistration),
    ("alpha_stake", Wanted::AlphaStake),
    ("tao_stake", Wanted::TaoStake),
    ("total_stake", Wanted::TotalStake),
];

fn wanted(name: &str) -> Option<Wanted> {
    NAMES.iter().find(|(known, _)| *known == name).map(|(_, wanted)| *wanted)
}

fn name(wanted: Wanted) -> &'static str {
    NAMES.iter().find(|(_, known)| *known == wanted).map_or("a field", |(name, _)| name)
}

fn shape(types: &PortableRegistry, wanted: Wanted, type_id: u32) -> Option<Shape> {
    let item = || sequence(types, type_id);
    Some(match wanted {
        Wanted::Tempo
        | Wanted::LastStep
        | Wanted::BlocksSinceLastStep
        | Wanted::WeightsRateLimit
        | Wanted::ActivityCutoff
        | Wanted::MaxUids
        | Wanted::ImmunityPeriod => Shape::Number(number(types, type_id)?),
        Wanted::MovingPrice => {
            let bits = &types.resolve(unwrapped(types, type_id)?)?.type_def;
            matches!(bits, TypeDef::Primitive(TypeDefPrimitive::I128)).then_some(Shape::Signed)?
        }
        Wanted::OwnerColdkey => {
            account(types, type_id)?;
            Shape::Account
        }
        Wanted::Hotkeys | Wanted::Coldkeys => {
            account(types, item()?)?;
            Shape::Accounts
        }
        Wanted::Active | Wanted::ValidatorPermit => {
            let flag = &types.resolve(item()?)?.type_def;
            matches!(flag, TypeDef::Primitive(TypeDefPrimitive::Bool)).then_some(Shape::Flags)?
        }
        Wanted::Axons => Shape::Axons(axon(types, item()?)?),
        _ => Shape::Numbers(number(types, item()?)?),
    })
}

fn option(types: &PortableRegistry, type_id: u32) -> Option<u32> {
    let ty = types.resolve(type_id)?;
    let TypeDef::Variant(variant) = &ty.type_def else { return None };
    let [none, some] = &variant.variants[..] else { return None };
    let is_option = ty.path.segments.last().is_some_and(|last| last == "Option")
        && (none.index, none.fields.len(), some.index, some.fields.len()) == (0, 0, 1, 1);
    is_option.then(|| some.fields[0].ty.id)
}

fn sequence(types: &PortableRegistry, type_id: u32) -> Option<u32> {
    match &types.resolve(unwrapped(types, type_id)?)?.type_def {
        TypeDef::Sequence(sequence) => Some(sequence.type_param.id),
        _ => None,
    }
}

/// Returns the ID of the type inside any nested newtypes.
fn unwrapped(types: &PortableRegistry, mut type_id: u32) -> Option<u32> {
    for _ in 0..WRAPPERS_MAX {
        match &types.resolve(type_id)?.type_def {
            TypeDef::Composite(composite) if composite.fields.len() == 1 => type_id = composite.fields[0].ty.id,
            TypeDef::Tuple(tuple) if tuple.fields.len() == 1 => type_id = tuple.fields[0].id,
            _ => return Some(type_id),
        }
    }
    None
}

fn number(types: &PortableRegistry, type_id: u32) -> Option<Number> {
    let primitive = |type_id: u32| -> Option<usize> {
        match &types.resolve(unwrapped(types, type_id)?)?.type_def {
            TypeDef::Primitive(TypeDefPrimitive::U8) => Some(1),
            TypeDef::Primitive(TypeDefPrimitive::U16) => Some(2),
            TypeDef::Primitive(TypeDefPrimitive::U32) => Some(4),
            TypeDef::Primitive(TypeDefPrimitive::U64) => Some(8),
            TypeDef::Primitive(TypeDefPrimitive::U128) => Some(16),
            _ => None,
        }
    };
    match &types.resolve(unwrapped(types, type_id)?)?.type_def {
        TypeDef::Compact(compact) => {
            // The encoding of `Compact<u8>` is the same as that of wider types.
            primitive(compact.type_param.id)?;
            Some(Number::Compact)
        }
        _ => primitive(type_id).map(Number::Fixed),
    }
}

fn account(types: &PortableRegistry, type_id: u32) -> Option<()> {
    let TypeDef::Array(array) = &types.resolve(unwrapped(types, type_id)?)?.type_def else { return None };
    (array.len == 32 && number(types, array.type_param.id) == Some(Number::Fixed(1))).then_some(())
}

fn axon(types: &PortableRegistry, type_id: u32) -> Option<Vec<(AxonField, Number)>> {
    let TypeDef::Composite(composite) = &types.resolve(type_id)?.type_def else { return None };
    let field = |field: &scale_info::Field<PortableForm>| {
        let known = match field.name.as_deref()? {
            "block" => AxonField::Block,
            "version" => AxonField::Version,
            "ip" => AxonField::Ip,
            "port" => AxonField::Port,
            "ip_type" => AxonField::IpType,
            "protocol" => AxonField::Protocol,
            _ => AxonField::Other,
        };
        Some((known, number(types, field.ty.id)?))
    };
    let fields: Vec<_> = composite.fields.iter().map(field).collect::<Option<_>>()?;
    // Build no plan if an axon field is missing. Decoding by name then reports the error.
    let has = |wanted: AxonField| fields.iter().any(|(known, _)| *known == wanted);
    let all =
        [AxonField::Block, AxonField::Version, AxonField::Ip, AxonField::Port, AxonField::IpType, AxonField::Protocol];
    all.into_iter().all(has).then_some(fields)
}

fn read_into(
    raw: &mut RawMetagraph,
    wanted: Wanted,
    shape: &Shape,
    bytes: &mut Bytes<'_>,
    name: &'static str,
) -> Result<(), PlanError> {
    match (wanted, shape) {
        (Wanted::OwnerColdkey, Shape::Account) => raw.owner_coldkey = Some(bytes.account(name)?),
        (Wanted::MovingPrice, Shape::Signed) => raw.moving_price = Some(bytes.fixed(16, name)?.cast_signed()),
        (Wanted::Tempo, Shape::Number(number)) => raw.tempo = Some(bytes.number(*number, name)?),
        (Wanted::LastStep, Shape::Number(number)) => raw.last_step = Some(bytes.number(*number, name)?),
        (Wanted::BlocksSinceLastStep, Shape::Number(number)) => {
            raw.blocks_since_last_step = Some(bytes.number(*number, name)?);
        }
        (Wanted::WeightsRateLimit, Shape::Number(number)) => {
            raw.weights_rate_limit = Some(bytes.number(*number, name)?);
        }
        (Wanted::ActivityCutoff, Shape::Number(number)) => raw.activity_cutoff = Some(bytes.number(*number, name)?),
        (Wanted::MaxUids, Shape::Number(number)) => raw.max_uids = Some(bytes.number(*number, name)?),
        (Wanted::ImmunityPeriod, Shape::Number(number)) => raw.immunity_period = Some(bytes.number(*number, name)?),
        (Wanted::Hotkeys, Shape::Accounts) => raw.hotkeys = Some(bytes.accounts(name)?),
        (Wanted::Coldkeys, Shape::Accounts) => raw.coldkeys = Some(bytes.accounts(name)?),
        (Wanted::Axons, Shape::Axons(fields)) => raw.axons = Some(bytes.axons(fields, name)?),
        (Wanted::Active, Shape::Flags) => raw.active = Some(bytes.flags(name)?),
        (Wanted::ValidatorPermit, Shape::Flags) => raw.validator_permit = Some(bytes.flags(name)?),
        (Wanted::LastUpdate, Shape::Numbers(number)) => raw.last_update = Some(bytes.numbers(*number, name)?),
        (Wanted::Emission, Shape::Numbers(number)) => raw.emission = Some(bytes.numbers(*number, name)?),
        (Wanted::Dividends, Shape::Numbers(number)) => raw.dividends = Some(bytes.numbers(*number, name)?),
        (Wanted::Incentives, Shape::Numbers(number)) => raw.incentives = Some(bytes.numbers(*number, name)?),
        (Wanted::Consensus, Shape::Numbers(number)) => raw.consensus = Some(bytes.numbers(*number, name)?),
        (Wanted::BlockAtRegistration, Shape::Numbers(number)) => {
            raw.block_at_registration = Some(bytes.numbers(*number, name)?);
        }
        (Wanted::AlphaStake, Shape::Numbers(number)) => raw.alpha_stake = Some(bytes.numbers(*number, name)?),
        (Wanted::TaoStake, Shape::Numbers(number)) => raw.tao_stake = Some(bytes.numbers(*number, name)?),
        (Wanted::TotalStake, Shape::Numbers(number)) => raw.total_stake = Some(bytes.numbers(*number, name)?),
        // `shape` returns only the combinations above.
        _ => return Err(PlanError::Skip),
    }
    Ok(())
}

/// The unread part of a response.
struct Bytes<'a>(&'a [u8]);

impl<'a> Bytes<'a> {
    #[inline]
    fn take(&mut self, count: usize, name: &'static str) -> Result<&'a [u8], PlanError> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(PlanError::Short(name))?;
        self.0 = rest;
        Ok(taken)
    }

    #[inline]
    fn flag(&mut self, name: &'static str) -> Result<bool, PlanError> {
        match self.take(1, name)?[0] {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(PlanError::Tag(name)),
        }
    }

    fn tag(&mut self, name: &'static str) -> Result<bool, PlanError> {
        self.flag(name)
    }

    #[inline]
    fn fixed(&mut self, count: usize, name: &'static str) -> Result<u128, PlanError> {
        let taken = self.take(count, name)?;
        let mut whole = [0; 16];
        whole.get_mut(..count).ok_or(PlanError::TooLarge(name))?.copy_from_slice(taken);
        Ok(u128::from_le_bytes(whole))
    }

    #[inline]
    fn compact(&mut self, name: &'static str) -> Result<u128, PlanError> {
        let first = *self.0.first().ok_or(PlanError::Short(name))?;
        match first & 3 {
            0 => {
                self.0 = &self.0[1..];
                Ok(u128::from(first >> 2))
            }
            1 => Ok(self.fixed(2, name)? >> 2),
            2 => Ok(self.fixed(4, name)? >> 2),
            _ => {
                self.0 = &self.0[1..];
                self.fixed(usize::from(first >> 2) + 4, name)
            }
        }
    }

    #[inline]
    fn number<T: TryFrom<u128>>(&mut self, number: Number, name: &'static str) -> Result<T, PlanError> {
        let value = match number {
            Number::Compact => self.compact(name)?,
            Number::Fixed(count) => self.fixed(count, name)?,
        };
        T::try_from(value).map_err(|_| PlanError::TooLarge(name))
    }

    fn list<T>(
        &mut self,
        name: &'static str,
        item: impl Fn(&mut Self) -> Result<T, PlanError>,
    ) -> Result<Vec<T>, PlanError> {
        let count: usize = self.number(Number::Compact, name)?;
        // Limit the capacity, so that a corrupt length cannot allocate much memory. Each item is at least one byte.
        let mut items = Vec::with_capacity(count.min(self.0.len()));
        for _ in 0..count {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn numbers<T: TryFrom<u128>>(&mut self, number: Number, name: &'static str) -> Result<Vec<T>, PlanError> {
        self.list(name, |bytes| bytes.number(number, name))
    }

    fn flags(&mut self, name: &'static str) -> Result<Vec<bool>, PlanError> {
        self.list(name, |bytes| bytes.flag(name))
    }

    fn account(&mut self, name: &'static str) -> Result<[u8; 32], PlanError> {
        self.take(32, name)?.try_into().map_err(|_| PlanError::Short(name))
    }

    fn accounts(&mut self, name: &'static str) -> Result<Vec<[u8; 32]>, PlanError> {
        self.list(name, |bytes| bytes.account(name))
    }

    fn axons(&mut self, fields: &[(AxonField, Number)], name: &'static str) -> Result<Vec<RawAxon>, PlanError> {
        self.list(name, |bytes| {
            let mut axon = RawAxon::default();
            for (field, number) in fields {
                match field {
                    AxonField::Block => axon.block = bytes.number(*number, name)?,
                    AxonField::Version => axon.version = bytes.number(*number, name)?,
                    AxonField::Ip => axon.ip = bytes.number(*number, name)?,
                    AxonField::Port => axon.port = bytes.number(*number, name)?,
                    AxonField::IpType => axon.ip_type = bytes.number(*number, name)?,
                    AxonField::Protocol => axon.protocol = bytes.number(*number, name)?,
                    AxonField::Other => drop(bytes.number::<u128>(*number, name)?),
                }
            }
            Ok(axon)
        })
    }
}
