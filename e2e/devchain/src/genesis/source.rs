//! Validates the text of a genesis file: checks each value against its field, and finds its line number.
//!
//! Deserialisation stops at the first error, but users want to see all errors in a large file at once. This module
//! therefore walks the text first, and checks each value against the type in a table of all fields.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeOwned, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

/// Rule for a value.
pub(super) enum Rule {
    /// A value that a type accepts.
    Value(fn(&str) -> Result<(), String>),
    /// A list.
    List(&'static Rule),
    /// An object with these fields.
    Object(&'static [Field]),
}

/// A field of an object.
pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) required: bool,
    pub(super) rule: Rule,
}

/// Checks a value with its type.
pub(super) fn is<T: DeserializeOwned>(text: &str) -> Result<(), String> {
    serde_json::from_str::<T>(text).map(drop).map_err(|error| without_position(&error))
}

/// Text of an error without the position, which is relative to the value and not to the file.
fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(text.clone(), |(message, _)| message.to_owned())
}

/// Path of the value at which the text stops being valid JSON.
fn innermost(text: &str) -> String {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    match serde_path_to_error::deserialize::<_, serde_json::Value>(&mut deserializer) {
        Err(error) if error.path().iter().next().is_some() => error.path().to_string(),
        Ok(_) | Err(_) => String::new(),
    }
}

/// A problem in a genesis file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct GenesisProblem {
    /// Line number, from 1.
    pub line: usize,
    /// Path of the field, such as `subnets[0].netuid`. Empty for the whole file.
    pub field: String,
    /// Description of the problem.
    pub why: String,
}

impl fmt::Display for GenesisProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}", self.line)?;
        if !self.field.is_empty() {
            write!(f, ", {}", self.field)?;
        }
        write!(f, ": {}", self.why)
    }
}

/// The text of a file, with its values by path.
pub(super) struct Source<'a> {
    text: &'a str,
    /// Offsets of the first character of each line.
    lines: Vec<usize>,
    values: BTreeMap<String, &'a RawValue>,
    problems: Vec<GenesisProblem>,
}

impl<'a> Source<'a> {
    /// Walks through a text along a rule. Invalid JSON is a single problem, because the rest cannot be interpreted.
    pub(super) fn read(text: &'a str, rule: &Rule) -> Self {
        let lines = std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
        let mut source = Self { text, lines, values: BTreeMap::new(), problems: Vec::new() };
        match serde_json::from_str::<&RawValue>(text) {
            Ok(whole) => source.walk(rule, whole, String::new()),
            Err(error) => {
                let why = format!("{} (column {})", without_position(&error), error.column());
                source.problems.push(GenesisProblem { line: error.line(), field: innermost(text), why });
            }
        }
        source
    }

    fn line(&self, value: &RawValue) -> usize {
        // A value borrows from the text, so the difference of the addresses is its offset.
        let offset = value.get().as_ptr().addr().saturating_sub(self.text.as_ptr().addr());
        self.lines.partition_point(|start| *start <= offset)
    }

    fn note(&mut self, value: &RawValue, field: String, why: String) {
        let line = self.line(value);
        self.problems.push(GenesisProblem { line, field, why });
    }

    fn walk(&mut self, rule: &Rule, value: &'a RawValue, path: String) {
        match rule {
            Rule::Value(check) => {
                if let Err(why) = check(value.get()) {
                    self.note(value, path.clone(), why);
                }
            }
            Rule::List(rule) => match serde_json::from_str::<Vec<&'a RawValue>>(value.get()) {
                Ok(items) => {
                    for (index, item) in items.into_iter().enumerate() {
                        self.walk(rule, item, format!("{path}[{index}]"));
                    }
                }
                Err(_) => self.note(value, path.clone(), "expected a list".into()),
            },
            Rule::Object(fields) => match serde_json::Deserializer::from_str(value.get()).deserialize_map(Entries) {
                Ok(entries) => self.walk_object(fields, value, &path, &entries),
                Err(_) => self.note(value, path.clone(), "expected an object".into()),
            },
        }
        self.values.insert(path, value);
    }

    fn walk_object(&mut self, fields: &[Field], object: &'a RawValue, path: &str, entries: &[(String, &'a RawValue)]) {
        let below = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
        for field in fields.iter().filter(|field| field.required) {
            if entries.iter().all(|(name, _)| name != field.name) {
                self.note(object, below(field.name), "missing field".into());
            }
        }
        for (index, (name, value)) in entries.iter().enumerate() {
            let Some(field) = fields.iter().find(|field| field.name == name) else {
                let known: Vec<&str> = fields.iter().map(|field| field.name).collect();
                self.note(value, below(name), format!("unknown field: use one of {}", known.join(", ")));
                continue;
            };
            if entries[..index].iter().any(|(other, _)| other == name) {
                self.note(value, below(name), "duplicate field".into());
            }
            // For an optional field, null means absent.
            if field.required || value.get() != "null" {
                self.walk(&field.rule, value, below(name));
            }
        }
    }

    /// Value at a path, if it exists and has the right type.
    pub(super) fn get<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        self.values.get(path).and_then(|value| serde_json::from_str(value.get()).ok())
    }

    /// Length of the list at a path.
    pub(super) fn len(&self, path: &str) -> usize {
        self.get::<Vec<serde::de::IgnoredAny>>(path).map_or(0, |items| items.len())
    }

    /// Adds a problem with the value at a path. If the value is absent, the problem gets the line of its parent.
    pub(super) fn reject(&mut self, path: &str, why: String) {
        let mut at = path;
        let value = loop {
            if let Some(value) = self.values.get(at) {
                break *value;
            }
            match at.rfind(['.', '[']) {
                Some(end) => at = &at[..end],
                None => break self.values[""],
            }
        };
        self.note(value, path.to_owned(), why);
    }

    /// All problems, in the order of the text.
    pub(super) fn problems(mut self) -> Vec<GenesisProblem> {
        self.problems.sort_by_key(|problem| problem.line);
        self.problems
    }
}

/// Reads an object as a list of fields, so that duplicate fields are kept.
struct Entries;

impl<'de> Visitor<'de> for Entries {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = map.next_entry()? {
            entries.push(entry);
        }
        Ok(entries)
    }
}
