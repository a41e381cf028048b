//! Reads `.env` files and interpolates `${NAME}`, using Compose's rules.
//!
//! The `dotenvy` crate is not used, because it has different rules and expands variables from the plugin's own
//! environment. Errors about an env file never quote a value.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail, ensure};

use super::source::{self, MAX_BYTES, MAX_DEPTH, Place};
use super::text::{Origin, Text};

#[derive(Clone)]
pub(super) struct Variable {
    pub(super) text: Text,
    pub(super) place: Place,
}

pub(super) type Environment = BTreeMap<String, Variable>;

/// The variables that the imported file can use.
#[derive(Default)]
pub(super) struct Variables {
    pub(super) known: Environment,
    /// The total size of all expansions and files so far. It is limited, because variables that refer to each other can
    /// grow exponentially.
    expanded: Cell<usize>,
}

/// The variables that an expansion can use in addition to [`Variables::known`].
#[derive(Clone, Copy)]
pub(super) enum Scope<'a> {
    Value,
    /// A path on the host. `HOME` expands to `~`, and `PWD` to `.`.
    HostPath,
    /// A value in an env file, which can use the variables from earlier lines, and can also be a host path.
    File(&'a Environment),
}

impl Variables {
    pub(super) fn expand(&self, text: &str, scope: Scope, place: &Place) -> Result<Text> {
        self.substitute(text, scope, 0).map_err(|error| place.error(error))
    }

    pub(super) fn charge(&self, bytes: usize) -> Result<()> {
        self.expanded.set(self.expanded.get() + bytes);
        ensure!(
            self.expanded.get() <= 4 * MAX_BYTES,
            "variables and files expand to more than 4 MiB: use fewer of them"
        );
        Ok(())
    }

    fn lookup(&self, name: &str, scope: Scope) -> Option<Text> {
        let earlier = if let Scope::File(earlier) = scope { earlier.get(name) } else { None };
        match (self.known.get(name).or(earlier), scope, name) {
            (Some(variable), ..) => Some(variable.text.clone()),
            (None, Scope::HostPath | Scope::File(_), "HOME") => Some("~".into()),
            (None, Scope::HostPath | Scope::File(_), "PWD") => Some(".".into()),
            _ => None,
        }
    }

    fn substitute(&self, mut rest: &str, scope: Scope, depth: usize) -> Result<Text> {
        ensure!(depth <= MAX_DEPTH, "more than {MAX_DEPTH} variables are nested: flatten this value");
        let mut result = Text::default();
        while let Some((before, after)) = rest.split_once('$') {
            result.0.extend(Text::from(before).0);
            let expression;
            (expression, rest) = match after.strip_prefix('{') {
                Some(inner) => braced(inner).context("`${` is not closed: add `}`, or write `$$` for a dollar sign")?,
                None if name_length(after) > 0 => after.split_at(name_length(after)),
                None => {
                    result.0.push(('$', Origin::File));
                    rest = after.strip_prefix('$').unwrap_or(after);
                    continue;
                }
            };
            let value = self.evaluate(expression, scope, depth)?;
            self.charge(value.0.len())?;
            result.0.extend(value.0);
        }
        result.0.extend(Text::from(rest).0);
        Ok(result)
    }

    /// Evaluates an expression such as `NAME` or `NAME:-default`.
    fn evaluate(&self, expression: &str, scope: Scope, depth: usize) -> Result<Text> {
        let (name, modifier) = expression.split_at(name_length(expression));
        let value = self.lookup(name, scope).filter(|value| !(modifier.starts_with(':') && value.0.is_empty()));
        let mut argument = modifier.strip_prefix(':').unwrap_or(modifier).chars();
        let operator = argument.next();
        let is_valid = !name.is_empty() && (modifier.is_empty() || matches!(operator, Some('-' | '+' | '?')));
        ensure!(is_valid, "`${{…}}` is invalid: write `${{NAME}}` or `${{NAME:-default}}`, or `$$` for a dollar sign");
        match (operator, value) {
            (Some('-'), None) | (Some('+'), Some(_)) => self.substitute(argument.as_str(), scope, depth + 1),
            (Some('+'), None) => Ok(Text::default()),
            (_, Some(value)) => Ok(value),
            // Do not quote the name, which may be the part of a password that follows a `$`.
            (_, None) if matches!(scope, Scope::File(_)) => {
                bail!("the value uses a variable that is not set: set it above, or put the value in single quotes")
            }
            (_, None) => {
                bail!("the environment variable `{name}` is not set: add it to `.env`, or pass `--env {name}=VALUE`")
            }
        }
    }

    /// Reads an env file, and adds its variables to those already `found`.
    pub(super) fn read(&self, path: &Path, found: &mut Environment) -> Result<()> {
        let text = source::read(path)?;
        self.charge(text.len())?;
        let (mut place, mut rest) = (Place::start(path), text.as_str());
        while !rest.is_empty() {
            let (entry, next) = statement(rest).map_err(|error| place.error(error))?;
            if let Some((name, template)) = entry {
                let value = match template {
                    Some(template) => Some(self.expand(&template, Scope::File(found), &place)?),
                    None => self.lookup(name, Scope::Value),
                };
                let text = value.map(|value| Text::new(&value.reveal(), Origin::Secret));
                found.extend(text.map(|text| (name.to_owned(), Variable { text, place: place.clone() })));
            }
            place.line += rest[..rest.len() - next.len()].matches('\n').count();
            rest = next;
        }
        Ok(())
    }
}

/// A variable's name, and its value before interpolation.
type Entry<'a> = (&'a str, Option<String>);

/// Parses one statement, which spans several lines if a quoted value does. Also returns the remaining text.
fn statement(text: &str) -> Result<(Option<Entry<'_>>, &str)> {
    let text = text.trim_start_matches([' ', '\t']);
    let text = ["export ", "export\t"].iter().find_map(|word| text.strip_prefix(word)).unwrap_or(text);
    let (line, next) = text.split_once('\n').unwrap_or((text, ""));
    if line.trim().is_empty() || line.starts_with('#') {
        return Ok((None, next));
    }
    let separator = line.find(['=', ':']);
    let name = line[..separator.unwrap_or(line.len())].trim();
    ensure!(
        is_name(name),
        "this is not a variable assignment: write NAME=VALUE, with letters, digits and `_` in the name"
    );
    let Some(separator) = separator else { return Ok((Some((name, None)), next)) };

    let mut chars = text[separator + 1..].trim_start_matches([' ', '\t']).chars();
    let Some(quote) = chars.next().filter(|c| matches!(c, '"' | '\'')) else {
        let value = line[separator + 1..].trim_start();
        let value = value.split_once(" #").map_or(value, |(value, _comment)| value).trim_end();
        return Ok((Some((name, Some(value.into()))), next));
    };
    let mut value = String::new();
    let mut next_char = || chars.next().ok_or_else(|| anyhow!("a quote is not closed: add the closing one"));
    loop {
        match next_char()? {
            c if c == quote => break,
            '\\' => match (quote, next_char()?) {
                (_, c) if c == quote => value.push(c),
                ('"', 'n') => value.push('\n'),
                ('"', 'r') => value.push('\r'),
                ('"', 't') => value.push('\t'),
                ('"', '\\') => value.push('\\'),
                ('"', '$') => value.push_str("$$"),
                (_, c) => value.extend(['\\', c]),
            },
            c => value.push(c),
        }
    }
    let after = chars.as_str().trim_start_matches([' ', '\t']);
    ensure!(after.is_empty() || after.starts_with(['\n', '#']), "text follows the closing quote: move it inside");
    Ok((Some((name, Some(if quote == '\'' { value.replace('$', "$$") } else { value }))), after))
}

/// Splits at the brace that closes `${`.
fn braced(text: &str) -> Option<(&str, &str)> {
    let mut open = 1;
    let (end, _) = text.char_indices().find(|(_, c)| {
        open += i32::from(*c == '{') - i32::from(*c == '}');
        open == 0
    })?;
    Some((&text[..end], &text[end + 1..]))
}

fn name_length(text: &str) -> usize {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return 0;
    }
    text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())
}

/// Returns whether `name` is valid both as an environment variable name and as a Secret key.
pub(super) fn is_name(name: &str) -> bool {
    (1..=253).contains(&name.len())
        && name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}
