//! A parsed document that records the location of each value.

use anyhow::Result;

use super::source::Place;

/// A value with its location. A value in a mapping has the location of its key.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) place: Place,
    pub(super) value: Value,
}

#[derive(Clone)]
pub(super) enum Value {
    Null,
    /// A string, `true`, `false`, or a number in JavaScript.
    Scalar(String),
    /// An unquoted YAML value that starts like a number or a date, as it is written.
    Numeric(String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

impl Node {
    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        let Value::Map(entries) = &self.value else { return None };
        entries.iter().rfind(|(name, _)| name == key).map(|(_, node)| node)
    }

    /// Returns the approximate size of the value in a file, in bytes.
    pub(super) fn size(&self) -> usize {
        1 + match &self.value {
            Value::Null => 0,
            Value::Scalar(text) | Value::Numeric(text) => text.len(),
            Value::List(items) => items.iter().map(Self::size).sum(),
            Value::Map(entries) => entries.iter().map(|(key, node)| key.len() + node.size()).sum(),
        }
    }

    /// Returns the number of nesting levels below this value.
    pub(super) fn depth(&self) -> usize {
        match &self.value {
            Value::List(items) => items.iter().map(|item| item.depth() + 1).max(),
            Value::Map(entries) => entries.iter().map(|(_, node)| node.depth() + 1).max(),
            _ => None,
        }
        .unwrap_or(0)
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub(super) fn is_map(&self) -> bool {
        matches!(self.value, Value::Map(_))
    }

    pub(super) fn scalar(&self) -> Result<&str> {
        match &self.value {
            Value::Scalar(text) | Value::Numeric(text) => Ok(text),
            _ => Err(self.place.error("a single value is expected here: enter one, in quotes if it contains `: `")),
        }
    }

    /// Returns a value as a program receives it in an environment variable or argument. `spell` formats a number.
    pub(super) fn received(&self, spell: fn(&str) -> Option<String>) -> Result<String> {
        let Value::Numeric(written) = &self.value else { return Ok(self.scalar()?.into()) };
        let is_timestamp = written.parse::<jiff::Timestamp>().is_ok();
        if is_timestamp || jiff::civil::Date::strptime("%Y-%m-%d", written).is_ok() {
            return Err(self.place.error("YAML reads this value as a date, and changes its format: put it in quotes"));
        }
        Ok(spell(written).unwrap_or_else(|| written.clone()))
    }

    pub(super) fn entries(&self) -> Result<&[(String, Self)]> {
        match &self.value {
            Value::Map(entries) => Ok(entries),
            Value::Null => Ok(&[]),
            _ => Err(self.place.error("a mapping is expected here: write `key: value`, and check the indentation")),
        }
    }

    /// Returns a list's items. Null counts as an empty list, and any other value as a list of one item.
    pub(super) fn items(&self) -> &[Self] {
        match &self.value {
            Value::List(items) => items,
            Value::Null => &[],
            _ => std::slice::from_ref(self),
        }
    }
}
