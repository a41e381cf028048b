//! Converts between JSON and the values of the chain, with the types of a runtime's metadata.
//!
//! | on the chain | JSON |
//! |---|---|
//! | account | SS58 address |
//! | list of bytes, hash | hex with `0x`; arguments can also be plain text |
//! | number above 2^64 | decimal text |
//! | struct; tuple or list | object; list |
//! | enum | `"Name"`, or `{"Name": content}` |
//! | `Option` | null, or the content |
//! | struct with one unnamed field | the field |

use scale_info::form::PortableForm;
use scale_info::{Field, PortableRegistry, TypeDef, TypeDefPrimitive};
use serde_json::{Map, Value as Json};
use sidecar_util::{AccountId, ValueError};
use subxt::dynamic::Value;
use subxt::ext::scale_value::scale::decode_as_type;
use subxt::ext::scale_value::{Composite, Primitive, ValueDef};

use crate::error::Cause;
use crate::nesting;

type Type = scale_info::Type<PortableForm>;

/// Decodes a value of this type.
pub(crate) fn decode(mut bytes: &[u8], type_id: u32, types: &PortableRegistry) -> Result<Json, Cause> {
    let value = take(&mut bytes, type_id, types)?;
    if bytes.is_empty() { Ok(value) } else { Err("the value is longer than its type".into()) }
}

/// Decodes the value at the start of `bytes`.
fn take(bytes: &mut &[u8], type_id: u32, types: &PortableRegistry) -> Result<Json, Cause> {
    nesting::with_stack(bytes.len(), || Ok(to_json(&decode_as_type(bytes, type_id, types)?, types)))
}

/// Decodes the fields of an event: an object if the fields have names, otherwise a list.
pub(crate) fn decode_fields(
    mut bytes: &[u8],
    fields: &[Field<PortableForm>],
    types: &PortableRegistry,
) -> Result<Json, Cause> {
    let mut values = Vec::with_capacity(fields.len());
    for field in fields {
        values.push((field.name.clone(), take(&mut bytes, field.ty.id, types)?));
    }
    let named: Option<Map<String, Json>> =
        values.iter().map(|(name, value)| Some((name.clone()?, value.clone()))).collect();
    Ok(named.map_or_else(|| values.into_iter().map(|(_, value)| value).collect(), Json::Object))
}

fn to_json(value: &Value<u32>, types: &PortableRegistry) -> Json {
    let of_type = types.resolve(value.context);
    match &value.value {
        ValueDef::Composite(content) => match bytes_of(content, of_type, types) {
            Some(bytes) if of_type.is_some_and(|found| is_named(found, "AccountId32")) => {
                <[u8; 32]>::try_from(bytes).map_or(Json::Null, |bytes| AccountId(bytes).to_string().into())
            }
            Some(bytes) => hex::encode_prefixed(bytes).into(),
            None => composite_to_json(content, types, !of_type.is_some_and(is_list)),
        },
        ValueDef::Variant(variant) => {
            let content = || composite_to_json(&variant.values, types, true);
            match (variant.name.as_str(), of_type.is_some_and(|found| is_named(found, "Option"))) {
                ("None", true) => Json::Null,
                ("Some", true) => content(),
                (name, _) if variant.values.is_empty() => name.into(),
                (name, _) => Json::Object(Map::from_iter([(name.to_owned(), content())])),
            }
        }
        ValueDef::BitSequence(bits) => bits.iter().collect::<Vec<bool>>().into(),
        ValueDef::Primitive(primitive) => match primitive {
            Primitive::Bool(flag) => (*flag).into(),
            Primitive::Char(character) => character.to_string().into(),
            Primitive::String(text) => text.as_str().into(),
            Primitive::U128(number) => u64::try_from(*number).map_or_else(|_| number.to_string().into(), Into::into),
            Primitive::I128(number) => i64::try_from(*number).map_or_else(|_| number.to_string().into(), Into::into),
            Primitive::U256(bytes) | Primitive::I256(bytes) => hex::encode_prefixed(bytes).into(),
        },
    }
}

fn composite_to_json(content: &Composite<u32>, types: &PortableRegistry, unwrap: bool) -> Json {
    match content {
        Composite::Named(fields) => {
            Json::Object(fields.iter().map(|(name, value)| (name.clone(), to_json(value, types))).collect())
        }
        Composite::Unnamed(items) => match &items[..] {
            [only] if unwrap => to_json(only, types),
            items => items.iter().map(|item| to_json(item, types)).collect(),
        },
    }
}

/// Returns the bytes if the value is a list of bytes, possibly inside newtypes.
fn bytes_of(content: &Composite<u32>, of_type: Option<&Type>, types: &PortableRegistry) -> Option<Vec<u8>> {
    let Composite::Unnamed(items) = content else { return None };
    if item_type(of_type?).is_some_and(|item| is_byte(item, types)) {
        let byte = |item: &Value<u32>| item.as_u128().and_then(|byte| u8::try_from(byte).ok());
        return items.iter().map(byte).collect();
    }
    match &items[..] {
        [Value { value: ValueDef::Composite(inner), context }] if !is_list(of_type?) => {
            bytes_of(inner, types.resolve(*context), types)
        }
        _ => None,
    }
}

/// Converts a JSON argument to a chain value of type `type_id`. `field` names the argument in errors.
pub(crate) fn to_value(json: &Json, type_id: u32, types: &PortableRegistry, field: &str) -> Result<Value, ValueError> {
    let wrong = |expected: &str| ValueError::new(field, json, expected);
    let of_type = types.resolve(type_id).ok_or_else(|| wrong("has a type that the runtime does not describe"))?;
    let account = |text: &str| AccountId::parse(field, text).map(|account| Value::from_bytes(account.0));
    match (&of_type.type_def, json) {
        (_, Json::String(text)) if is_named(of_type, "AccountId32") => account(text),
        (TypeDef::Composite(content), _) => {
            composite_to_value(json, &content.fields, types, field).map(|content| match content {
                Composite::Named(fields) => Value::named_composite(fields),
                Composite::Unnamed(items) => Value::unnamed_composite(items),
            })
        }
        (TypeDef::Variant(_), Json::Null) if is_named(of_type, "Option") => Ok(Value::unnamed_variant("None", [])),
        (TypeDef::Variant(_), _) if is_named(of_type, "Option") => {
            let content = of_type.type_params.first().and_then(|parameter| parameter.ty);
            let content = content.ok_or_else(|| wrong("has an unknown type"))?;
            Ok(Value::unnamed_variant("Some", [to_value(json, content.id, types, field)?]))
        }
        // A `MultiAddress` can be given as a plain account, without the `Id` variant.
        (TypeDef::Variant(_), Json::String(text)) if is_named(of_type, "MultiAddress") => {
            Ok(Value::unnamed_variant("Id", [account(text)?]))
        }
        (TypeDef::Variant(variants), _) => {
            let (name, content) = match json {
                Json::String(name) => (name, &Json::Array(Vec::new())),
                Json::Object(fields) if fields.len() == 1 => fields.iter().next().expect("it has one field"),
                _ => return Err(wrong("is not an enum: use \"Name\" or {\"Name\": content}")),
            };
            let variant = variants.variants.iter().find(|variant| variant.name == *name).ok_or_else(|| {
                let names: Vec<&str> = variants.variants.iter().map(|variant| variant.name.as_str()).collect();
                wrong(&format!("is unknown: use one of {}", names.join(", ")))
            })?;
            Ok(Value::variant(name.clone(), composite_to_value(content, &variant.fields, types, field)?))
        }
        (TypeDef::Sequence(_) | TypeDef::Array(_), Json::String(text))
            if item_type(of_type).is_some_and(|item| is_byte(item, types)) =>
        {
            match text.strip_prefix("0x") {
                Some(digits) => hex::decode(digits).map(Value::from_bytes).map_err(|_| wrong("is not valid hex")),
                None => Ok(Value::from_bytes(text)),
            }
        }
        (TypeDef::Sequence(_) | TypeDef::Array(_), Json::Array(items)) => {
            let item_type = item_type(of_type).ok_or_else(|| wrong("has an unknown type"))?;
            let item = |(i, item): (usize, &Json)| to_value(item, item_type, types, &format!("{field}[{i}]"));
            Ok(Value::unnamed_composite(items.iter().enumerate().map(item).collect::<Result<Vec<_>, _>>()?))
        }
        (TypeDef::Tuple(parts), Json::Array(items)) if parts.fields.len() == items.len() => {
            let mut values = Vec::with_capacity(items.len());
            for (i, (part, item)) in parts.fields.iter().zip(items).enumerate() {
                values.push(to_value(item, part.id, types, &format!("{field}[{i}]"))?);
            }
            Ok(Value::unnamed_composite(values))
        }
        (TypeDef::Compact(compact), _) => to_value(json, compact.type_param.id, types, field),
        (TypeDef::Primitive(TypeDefPrimitive::Bool), Json::Bool(flag)) => Ok(Value::bool(*flag)),
        (TypeDef::Primitive(TypeDefPrimitive::Str), Json::String(text)) => Ok(Value::string(text)),
        (TypeDef::Primitive(_), Json::Number(_) | Json::String(_)) => {
            let text = json.as_str().map_or_else(|| json.to_string(), str::to_owned);
            let number = text.parse().map(Value::u128).or_else(|_| text.parse().map(Value::i128));
            number.map_err(|_| wrong("is not a whole number"))
        }
        _ => Err(wrong("has another type than the runtime requires")),
    }
}

/// Converts JSON to the fields of a struct or an enum variant. `of_field` names the value in errors.
pub(crate) fn composite_to_value(
    json: &Json,
    fields: &[Field<PortableForm>],
    types: &PortableRegistry,
    of_field: &str,
) -> Result<Composite<()>, ValueError> {
    let wrong = |expected: String| ValueError::new(of_field, json, expected);
    let names: Option<Vec<&String>> = fields.iter().map(|field| field.name.as_ref()).collect();
    match (names.filter(|names| !names.is_empty()), json) {
        (Some(names), Json::Object(given)) => {
            if let Some(unknown) = given.keys().find(|name| !names.contains(name)) {
                return Err(wrong(format!("has an unknown field `{unknown}`")));
            }
            let field = |(field, name): (&Field<PortableForm>, &String)| {
                let value = given.get(name).ok_or_else(|| wrong(format!("has no field `{name}`")))?;
                Ok((name.clone(), to_value(value, field.ty.id, types, &format!("{of_field}.{name}"))?))
            };
            Ok(Composite::named(fields.iter().zip(names).map(field).collect::<Result<Vec<_>, ValueError>>()?))
        }
        (_, Json::Array(items)) if items.len() == fields.len() && fields.len() != 1 => {
            let item = |(field, item): (&Field<PortableForm>, &Json)| to_value(item, field.ty.id, types, of_field);
            Ok(Composite::unnamed(fields.iter().zip(items).map(item).collect::<Result<Vec<_>, _>>()?))
        }
        (None, _) if fields.len() == 1 => {
            let content = |json| to_value(json, fields[0].ty.id, types, of_field);
            // Python's libraries write the field of a wrapper, such as `BoundedVec`, as a list with one item.
            let value = content(json).or_else(|error| match json.as_array().map(Vec::as_slice) {
                Some([only]) => content(only).map_err(|_| error),
                _ => Err(error),
            });
            Ok(Composite::unnamed([value?]))
        }
        _ => Err(wrong(format!("does not match the {} fields of the runtime's type", fields.len()))),
    }
}

fn is_named(of_type: &Type, name: &str) -> bool {
    of_type.path.segments.last().is_some_and(|last| last == name)
}

fn is_list(of_type: &Type) -> bool {
    item_type(of_type).is_some()
}

fn item_type(of_type: &Type) -> Option<u32> {
    match &of_type.type_def {
        TypeDef::Sequence(list) => Some(list.type_param.id),
        TypeDef::Array(list) => Some(list.type_param.id),
        _ => None,
    }
}

fn is_byte(type_id: u32, types: &PortableRegistry) -> bool {
    types.resolve(type_id).is_some_and(|found| matches!(found.type_def, TypeDef::Primitive(TypeDefPrimitive::U8)))
}

#[cfg(test)]
#[expect(clippy::cast_possible_truncation, reason = "derived code of test types")]
mod tests {
    use codec::{Compact, Encode};
    use scale_info::{MetaType, Registry, TypeInfo};
    use serde_json::json;
    use subxt::ext::scale_value::scale::encode_as_type;

    use super::*;

    #[derive(Encode, TypeInfo)]
    struct AccountId32([u8; 32]);

    #[derive(Encode, TypeInfo)]
    struct Bounded(Vec<u8>);

    #[derive(Encode, TypeInfo)]
    enum Data {
        None,
        Raw(Bounded),
        Timelocked { encrypted: Vec<u8>, round: u64 },
    }

    #[derive(Encode, TypeInfo)]
    struct Record {
        owner: AccountId32,
        large: u128,
        #[codec(compact)]
        small: u16,
        negative: i64,
        block: Option<u32>,
        list: Vec<Data>,
        pairs: Vec<(u16, bool)>,
        single: Vec<u16>,
        hash: [u8; 2],
    }

    fn record() -> Record {
        let list =
            vec![Data::None, Data::Raw(Bounded(b"hi".to_vec())), Data::Timelocked { encrypted: vec![1], round: 9 }];
        Record {
            owner: AccountId32([1; 32]),
            large: u128::MAX,
            small: 7,
            negative: -5,
            block: None,
            list,
            pairs: vec![(1, true)],
            single: vec![3],
            hash: [0xab, 0xcd],
        }
    }

    fn types_of<T: TypeInfo + 'static>() -> (u32, PortableRegistry) {
        let mut registry = Registry::new();
        let id = registry.register_type(&MetaType::new::<T>()).id;
        (id, registry.into())
    }

    #[test]
    fn json_of_every_kind_of_value_is_an_argument_again() {
        let (id, types) = types_of::<Record>();
        let expected = json!({
            "owner": AccountId([1; 32]).to_string(),
            "large": "340282366920938463463374607431768211455",
            "small": 7,
            "negative": -5,
            "block": null,
            "list": ["None", {"Raw": "0x6869"}, {"Timelocked": {"encrypted": "0x01", "round": 9}}],
            "pairs": [[1, true]],
            "single": [3],
            "hash": "0xabcd",
        });
        let bytes = record().encode();
        assert_eq!(decode(&bytes, id, &types).unwrap(), expected);
        let (mut again, value) = (Vec::new(), to_value(&expected, id, &types, "record").unwrap());
        encode_as_type(&value, id, &types, &mut again).unwrap();
        assert_eq!(again, bytes);
        assert!(decode(&[&bytes[..], &[0]].concat(), id, &types).is_err(), "one byte too many");
    }

    #[test]
    fn a_wrong_argument_is_named_with_its_field() {
        let (id, types) = types_of::<Record>();
        let mut valid = decode(&record().encode(), id, &types).unwrap();
        for (field, value, part) in [
            ("owner", json!("5x"), "record.owner: `5x`"),
            ("small", json!("x"), "is not a whole number"),
            ("list", json!([{"Rawr": 1}]), "use one of None, Raw, Timelocked"),
            ("list", json!([{"Timelocked": {"round": 1}}]), "has no field `encrypted`"),
            ("pairs", json!([[1]]), "record.pairs[0]"),
            ("hash", json!("0xzz"), "is not valid hex"),
        ] {
            let before = std::mem::replace(&mut valid[field], value);
            let error = to_value(&valid, id, &types, "record").unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
            valid[field] = before;
        }
        valid["more"] = json!(1);
        assert!(to_value(&valid, id, &types, "record").unwrap_err().to_string().contains("unknown field `more`"));
    }

    #[test]
    fn compact_values_are_plain_numbers() {
        let (id, types) = types_of::<Compact<u64>>();
        assert_eq!(decode(&Compact(5_u64).encode(), id, &types).unwrap(), json!(5));
    }
}
