//! `OpenAPI` schemas, including value patterns and ranges, for types with custom serialisation.

use std::borrow::Cow;

use utoipa::openapi::schema::{ObjectBuilder, OneOfBuilder, Schema, SchemaType, Type};
use utoipa::openapi::{KnownFormat, RefOr, SchemaFormat};
use utoipa::{PartialSchema, ToSchema};

use crate::{Alpha, AxonProtocol, BlockHash, Coldkey, Hotkey, NetUid, Score, Tao, Uid};

/// Regular expression for the SS58 address of a 32-byte key: 47 or 48 Base58 characters.
const SS58_PATTERN: &str = "^[1-9A-HJ-NP-Za-km-z]{47,48}$";
const AMOUNT_PATTERN: &str = r"^[0-9]+(\.[0-9]{1,9})?$";
const ALICE: &str = "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY";

fn text(pattern: &str, description: &str, example: &str) -> RefOr<Schema> {
    let object = ObjectBuilder::new().schema_type(SchemaType::Type(Type::String)).pattern(Some(pattern));
    object.description(Some(description)).examples([example]).into()
}

fn number_of_u16(description: &str) -> RefOr<Schema> {
    let object = ObjectBuilder::new().schema_type(SchemaType::Type(Type::Integer));
    let format = SchemaFormat::KnownFormat(KnownFormat::Int32);
    object.format(Some(format)).minimum(Some(0)).maximum(Some(u16::MAX)).description(Some(description)).into()
}

macro_rules! schema {
    ($name:ident, $schema:expr) => {
        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                $schema
            }
        }

        impl ToSchema for $name {
            fn name() -> Cow<'static, str> {
                Cow::Borrowed(stringify!($name))
            }
        }
    };
}

schema!(Hotkey, text(SS58_PATTERN, "SS58 address of a hotkey, the key that a neuron is registered with", ALICE));
schema!(Coldkey, text(SS58_PATTERN, "SS58 address of a coldkey, the key that owns a hotkey and its stake", ALICE));
schema!(Tao, text(AMOUNT_PATTERN, "Amount in TAO or alpha, as a decimal string", "1000.5"));
schema!(Alpha, text(AMOUNT_PATTERN, "Amount in the subnet's alpha, as a decimal string", "1000.5"));
schema!(BlockHash, text("^0x[0-9a-f]{64}$", "Block hash", &BlockHash::default().to_string()));
schema!(NetUid, number_of_u16("ID of a subnet"));
schema!(Uid, number_of_u16("ID of a neuron in its subnet"));
schema!(Score, {
    let object = ObjectBuilder::new().schema_type(SchemaType::Type(Type::Number)).minimum(Some(0)).maximum(Some(1));
    object.description(Some("Score from 0 to 1, in steps of 1/65535")).into()
});
schema!(AxonProtocol, {
    let named = ObjectBuilder::new().schema_type(SchemaType::Type(Type::String)).enum_values(Some(["tcp", "udp"]));
    let other = ObjectBuilder::new().schema_type(SchemaType::Type(Type::Integer)).minimum(Some(0)).maximum(Some(255));
    let description =
        "Protocol of an axon: `tcp`, `udp`, or its number on the chain. Responses use the name if there is one";
    OneOfBuilder::new().item(named).item(other).description(Some(description)).into()
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schemas_contain_patterns_and_ranges() {
        let schema = serde_json::to_value(Hotkey::schema()).unwrap();
        assert_eq!((&schema["type"], &schema["pattern"]), (&"string".into(), &SS58_PATTERN.into()));
        let schema = serde_json::to_value(Score::schema()).unwrap();
        assert_eq!((schema["minimum"].as_f64(), schema["maximum"].as_f64()), (Some(0.0), Some(1.0)));
        assert_eq!(Uid::name(), "Uid");
    }
}
