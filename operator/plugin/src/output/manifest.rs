//! Serialises objects in the form in which they are printed.

use serde::{Serialize, Serializer};
use serde_json::Value;
use serde_saphyr::DoubleQuoted;

/// Fields that are printed first, because readers look for them first.
const FIRST: [&str; 6] = ["apiVersion", "kind", "metadata", "name", "image", "command"];

/// Serialises a value in the usual field order of a manifest, and quotes strings so that kubectl reads them unchanged.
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
            // Convert numbers explicitly, because one `serde_json` feature makes them serialise as mappings in other
            // formats.
            Value::Number(number) => match number.as_i128() {
                Some(integer) => serializer.serialize_i128(integer),
                None => number.as_f64().serialize(serializer),
            },
            other => other.serialize(serializer),
        }
    }
}

/// Returns whether a string can be written without double quotes. kubectl reads YAML 1.1, in which `1_000` is a number
/// and `2026-01-31` is a date. Escape sequences only work in double quotes.
fn is_plain(text: &str) -> bool {
    (text.starts_with(|c: char| c.is_ascii_alphabetic() || "/$".contains(c)) || text.starts_with("--"))
        && text.chars().all(|c| c.is_ascii_graphic())
}
