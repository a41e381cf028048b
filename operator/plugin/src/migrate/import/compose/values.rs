//! Reads values in a Compose file. Variables are only interpolated when a value is read, so a key that is left out does
//! not need its variables to be set.

use std::path::PathBuf;
use std::str::FromStr;

use anyhow::Result;

use super::{Reader, UNKNOWN};
use crate::migrate::import::source::Place;
use crate::migrate::import::text::Text;
use crate::migrate::import::tree::{Node, Value};
use crate::migrate::import::variables::Scope;
use crate::migrate::import::{numbers, service};

impl Reader<'_, '_> {
    pub(super) fn unsupported(&mut self, node: &Node, key: &str, reason: &str) {
        self.service.report.unsupported(&node.place, key, reason);
    }

    pub(super) fn needless(&mut self, node: &Node, key: &str, reason: &str) {
        self.service.report.needless(&node.place, key, reason);
    }

    /// Reports the keys of a mapping that are not in `known`.
    pub(super) fn only(&mut self, node: &Node, parent: &str, known: &[&str]) {
        for (key, node) in node
            .entries()
            .unwrap_or_default()
            .iter()
            .filter(|(key, _)| !known.contains(&key.as_str()) && !key.starts_with("x-"))
        {
            self.unsupported(node, &format!("{parent}.{key}"), UNKNOWN);
        }
    }

    pub(super) fn expand(&mut self, node: &Node, scope: Scope) -> Result<Text> {
        self.context.variables.expand(node.scalar()?, scope, &node.place)
    }

    pub(super) fn text(&mut self, node: &Node) -> Result<Text> {
        self.expand(node, Scope::Value)
    }

    /// Reads a value as plain text, for a field that cannot refer to a Secret.
    pub(super) fn string(&mut self, node: &Node) -> Result<String> {
        Ok(self.text(node)?.reveal())
    }

    /// Reads a key of a mapping as plain text, which is empty if the key is missing.
    pub(super) fn field(&mut self, node: &Node, key: &str) -> Result<String> {
        node.get(key).filter(|node| !node.is_null()).map_or(Ok(String::new()), |node| self.string(node))
    }

    pub(super) fn strings(&mut self, node: &Node) -> Result<Vec<String>> {
        node.items().iter().map(|item| self.string(item)).collect()
    }

    pub(super) fn path(&mut self, node: &Node) -> Result<PathBuf> {
        Ok(node.place.resolve(&self.expand(node, Scope::HostPath)?.reveal()))
    }

    pub(super) fn parse<T>(&mut self, node: &Node, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Result<T> {
        let written = node.scalar()?;
        parse(&self.string(node)?).ok_or_else(|| node.place.error(format!("`{written}` is invalid: enter {expected}")))
    }

    pub(super) fn flag(&mut self, node: &Node) -> Result<bool> {
        self.parse(node, "true or false", |text| match text.to_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => Some(true),
            "false" | "no" | "n" | "off" => Some(false),
            _ => None,
        })
    }

    pub(super) fn number<T: FromStr>(&mut self, node: &Node) -> Result<T> {
        self.parse(node, "a whole number up to 65535", |text| text.parse().ok())
    }

    pub(super) fn seconds(&mut self, node: &Node) -> Result<u32> {
        self.parse(node, "a duration such as `1m30s`", service::seconds)
    }

    pub(super) fn bytes(&mut self, node: &Node) -> Result<u64> {
        self.parse(node, "a size such as `512m`", service::bytes)
    }

    /// Reads the entries of a mapping, or of a list of `NAME=VALUE` items.
    pub(super) fn pairs(&mut self, node: &Node) -> Vec<(String, Option<Text>, Place)> {
        let mut pairs = Vec::new();
        for (name, node) in node.entries().unwrap_or_default() {
            let text = match node.value {
                Value::Null => Ok(None),
                Value::Numeric(_) => node
                    .received(numbers::of_compose)
                    .and_then(|text| self.context.variables.expand(&text, Scope::Value, &node.place).map(Some)),
                _ => self.text(node).map(Some),
            };
            pairs.extend(self.service.report.defer(text).map(|text| (name.clone(), text, node.place.clone())));
        }
        for item in node.items().iter().filter(|_| !node.is_map()) {
            let text = self.text(item);
            let Some(text) = self.service.report.defer(text) else { continue };
            let (name, value) = text.assignment().map_or((text.to_string(), None), |(name, value)| (name, Some(value)));
            pairs.push((name, value, item.place.clone()));
        }
        pairs
    }

    /// Reads the entries of a mapping, or the names in a list.
    pub(super) fn named<'n>(&mut self, node: &'n Node) -> Result<Vec<(String, &'n Node)>> {
        if node.is_map() {
            return Ok(node.entries()?.iter().map(|(name, node)| (name.clone(), node)).collect());
        }
        node.items().iter().map(|item| Ok((self.string(item)?, item))).collect()
    }
}
