//! The form in which objects are printed.

use serde::{Serialize, Serializer};
use serde_json::Value;
use serde_saphyr::DoubleQuoted;

/// Readers look for these fields first.
const FIRST: [&str; 6] = ["apiVersion", "kind", "metadata", "name", "image", "command"];

/// A value in the usual order of a manifest, whose strings reach kubectl unchanged.
pub(super) struct Manifest<'a>(pub(super) &'a Value);

impl Serialize for Manifest<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Object(fields) => {
                let mut fields: Vec<_> = fields.iter().map(|(name, field)| (name, Manifest(field))).collect();
                fields.sort_by_key(|(name, _)| FIRST.iter().position(|first| first == name).unwrap_or(FIRST.len()));
                serializer.collect_map(fields)
            }
            Value::Array(items) => serializer.collect_seq(items.iter().map(Manifest)),
            Value::String(text) if !is_plain(text) => DoubleQuoted(text).serialize(serializer),
            // With one of its features, `serde_json` gives a number to other formats as a mapping.
            Value::Number(number) => match number.as_i128() {
                Some(integer) => serializer.serialize_i128(integer),
                None => number.as_f64().serialize(serializer),
            },
            other => other.serialize(serializer),
        }
    }
}

/// kubectl reads YAML 1.1, where `1_000` is a number and `2026-01-31` a date. Escapes work only in double quotes.
fn is_plain(text: &str) -> bool {
    (text.starts_with(|c: char| c.is_ascii_alphabetic() || "/$".contains(c)) || text.starts_with("--"))
        && text.chars().all(|c| c.is_ascii_graphic())
}
