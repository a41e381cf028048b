//! Reads `.env` files using the rules of python-dotenv, which is how a pm2 app reads them.
//!
//! These rules differ from Compose's: only `${NAME}` is expanded, even in single quotes, an unset variable is empty,
//! and a line that cannot be parsed is skipped. A test compares this module with the library. Messages never quote a
//! value.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;

use super::source::{self, Place, Report};
use super::text::{Origin, Text};
use super::variables::{Environment, Variable, Variables, is_name};

/// A line that names a variable. Its value is not expanded yet, and is `None` if the line has no `=`.
pub(super) struct Assignment {
    name: String,
    value: Option<String>,
    pub(super) place: Place,
}

/// Reads a file, and warns about lines that cannot become an environment variable in the pod.
pub(super) fn read(path: &Path, budget: &Variables, report: &mut Report) -> Result<Vec<Assignment>> {
    let text = source::read(path)?;
    budget.charge(text.len())?;
    let (mut parser, mut place, mut assignments) = (Parser { rest: &text }, Place::start(path), Vec::new());
    let mut counted = text.as_str();
    loop {
        parser.take_while(is_space);
        if parser.rest.is_empty() {
            return Ok(assignments);
        }
        place.line += counted[..counted.len() - parser.rest.len()].matches('\n').count();
        counted = parser.rest;
        match parser.statement() {
            Some(Statement::Comment) => {}
            Some(Statement::Assignment(name, value)) => {
                if value.is_some() && !is_name(name) {
                    report.warn(&place, "this variable is left out: use only letters, digits and `_` in its name");
                }
                assignments.push(Assignment { name: name.into(), value, place: place.clone() });
            }
            None => {
                parser.take_while(|c| c != '\n');
                report.warn(
                    &place,
                    "this line is left out, as python-dotenv skips it: write NAME=VALUE, and close each quote",
                );
            }
        }
    }
}

/// Returns the variables that `load_dotenv()` would find. `inherited` looks up a name in the app's own environment,
/// which takes precedence during expansion.
pub(super) fn expand(
    assignments: &[Assignment],
    inherited: impl Fn(&str) -> Option<String>,
    budget: &Variables,
) -> Result<Environment> {
    let mut values = BTreeMap::<&str, (Option<String>, &Place)>::new();
    for Assignment { name, value, place } in assignments {
        let of_file = |name: &str| values.get(name).map(|(value, _)| value.clone().unwrap_or_default());
        let lookup = |name: &str| inherited(name).or_else(|| of_file(name));
        let value = value.as_deref().map(|value| substitute(value, lookup, budget)).transpose();
        values.insert(name, (value.map_err(|error| place.error(error))?, place));
    }
    let mut environment = Environment::new();
    for (name, (value, place)) in values.into_iter().filter(|(name, _)| is_name(name)) {
        if let Some(value) = value {
            environment.insert(name.into(), Variable { text: Text::new(&value, Origin::Secret), place: place.clone() });
        }
    }
    Ok(environment)
}

/// Replaces each `${NAME}` and `${NAME:-default}`. Anything else with a `$` is ordinary text.
fn substitute(mut rest: &str, lookup: impl Fn(&str) -> Option<String>, budget: &Variables) -> Result<String> {
    let mut result = String::new();
    while let Some((before, after)) = rest.split_once("${") {
        let Some(name_end) = after.find(['}', ':']) else { break };
        let (name, modifier) = after.split_at(name_end);
        result.push_str(before);
        if modifier.starts_with(':') && !modifier.starts_with(":-") {
            result.extend(["${", name]);
            rest = modifier;
            continue;
        }
        let Some((default, next)) = modifier.split_once('}') else { return Ok(result + "${" + after) };
        let value = lookup(name).unwrap_or_else(|| default.strip_prefix(":-").unwrap_or_default().into());
        budget.charge(value.len())?;
        result.push_str(&value);
        rest = next;
    }
    Ok(result + rest)
}

/// Returns whether Python treats `c` as whitespace, which includes the four ASCII separator characters.
fn is_space(c: char) -> bool {
    c.is_whitespace() || ('\x1c'..='\x1f').contains(&c)
}

fn is_blank(c: char) -> bool {
    is_space(c) && c != '\n'
}

enum Statement<'a> {
    Comment,
    Assignment(&'a str, Option<String>),
}

/// A parser whose methods return `None` on a syntax error, and leave `rest` at the invalid part.
struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn take_while(&mut self, test: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(|c| !test(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn statement(&mut self) -> Option<Statement<'a>> {
        if let Some(rest) = self.rest.strip_prefix("export").filter(|rest| rest.starts_with(is_blank)) {
            self.rest = rest.trim_start_matches(is_blank);
        }
        let mut statement = Statement::Comment;
        if !self.rest.starts_with('#') {
            let name = self.name()?;
            self.take_while(is_blank);
            let value = if self.rest.starts_with('=') { Some(self.value()?) } else { None };
            statement = Statement::Assignment(name, value);
        }
        self.take_while(is_blank);
        if self.rest.starts_with('#') {
            self.take_while(|c| c != '\n');
        }
        (self.rest.is_empty() || self.rest.starts_with('\n')).then_some(statement)
    }

    fn name(&mut self) -> Option<&'a str> {
        let Some(quoted) = self.rest.strip_prefix('\'') else {
            return Some(self.take_while(|c| !is_space(c) && c != '=' && c != '#')).filter(|name| !name.is_empty());
        };
        let (name, rest) = quoted.split_once('\'').filter(|(name, _)| !name.is_empty())?;
        self.rest = rest;
        Some(name)
    }

    /// Parses a value. `rest` must start at the `=`.
    fn value(&mut self) -> Option<String> {
        self.rest = &self.rest[1..];
        let has_space = !self.take_while(is_blank).is_empty();
        match self.rest.chars().next() {
            Some('#') if has_space => Some(String::new()),
            Some(quote @ ('\'' | '"')) => self.quoted(quote),
            _ => {
                let line = self.take_while(|c| c != '\n');
                let comment = line.match_indices('#').find(|(at, _)| line[..*at].ends_with(is_space));
                Some(line[..comment.map_or(line.len(), |(at, _)| at)].trim_end_matches(is_space).into())
            }
        }
    }

    fn quoted(&mut self, quote: char) -> Option<String> {
        let (mut chars, mut value) = (self.rest[1..].chars(), String::new());
        loop {
            match chars.next()? {
                c if c == quote => break,
                '\\' => {
                    let next = chars.next()?;
                    match unescape(next, quote) {
                        Some(c) => value.push(c),
                        None => value.extend(['\\', next]),
                    }
                }
                c => value.push(c),
            }
        }
        self.rest = chars.as_str();
        Some(value)
    }
}

/// Returns the character that a backslash followed by `c` stands for, if that is a valid escape.
fn unescape(c: char, quote: char) -> Option<char> {
    match (quote, c) {
        (_, '\\' | '\'') | ('"', '"') => Some(c),
        ('"', 'a') => Some('\x07'),
        ('"', 'b') => Some('\x08'),
        ('"', 'f') => Some('\x0c'),
        ('"', 'n') => Some('\n'),
        ('"', 'r') => Some('\r'),
        ('"', 't') => Some('\t'),
        ('"', 'v') => Some('\x0b'),
        _ => None,
    }
}
