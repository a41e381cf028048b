//! Parses JSON, and JavaScript that only exports a literal. It never runs JavaScript.

use anyhow::{Error, Result};

use super::numbers;
use super::source::{MAX_DEPTH, Place};
use super::tree::{Node, Value};

/// Statements that may come before the literal.
const PREAMBLE: [&str; 8] = [
    "'use strict'",
    "\"use strict\"",
    "require('dotenv').config()",
    "require(\"dotenv\").config()",
    "module.exports",
    "export default",
    "=",
    ";",
];

pub(super) fn parse(text: &str, start: &Place) -> Result<Node> {
    let mut reader = Reader { rest: text, place: start.clone() };
    while PREAMBLE.iter().any(|statement| reader.eat(statement)) {}
    let root = reader.node(0)?;
    reader.eat(";");
    reader.skip_space();
    if reader.rest.is_empty() { Ok(root) } else { Err(reader.not_literal()) }
}

struct Reader<'a> {
    rest: &'a str,
    place: Place,
}

impl<'a> Reader<'a> {
    fn not_literal(&self) -> Error {
        self.place.error(
            "this is not a literal value, and import never runs JavaScript: write the value itself, \
             or import the output of `pm2 jlist`",
        )
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.place.line += taken.matches('\n').count();
        self.rest = rest;
        taken
    }

    fn skip_space(&mut self) {
        loop {
            self.take(self.rest.len() - self.rest.trim_start().len());
            let end = match self.rest.as_bytes() {
                [b'/', b'/', ..] => "\n",
                [b'/', b'*', ..] => "*/",
                _ => return,
            };
            self.take(self.rest.find(end).map_or(self.rest.len(), |at| at + end.len()));
        }
    }

    fn eat(&mut self, token: &str) -> bool {
        self.skip_space();
        self.rest.starts_with(token) && !self.take(token.len()).is_empty()
    }

    fn word(&mut self) -> &'a str {
        self.take(self.rest.find(|c: char| !c.is_alphanumeric() && !"_$.-".contains(c)).unwrap_or(self.rest.len()))
    }

    fn node(&mut self, depth: usize) -> Result<Node> {
        self.skip_space();
        let place = self.place.clone();
        let value = if depth > MAX_DEPTH {
            return Err(place.too_deep());
        } else if self.eat("[") {
            Value::List(self.sequence("]", |reader| reader.node(depth + 1))?)
        } else if self.eat("{") {
            Value::Map(self.sequence("}", |reader| reader.entry(depth + 1))?)
        } else if let Some(mut text) = self.string()? {
            while self.eat("+") {
                text += &self.string()?.ok_or_else(|| self.not_literal())?;
            }
            Value::Scalar(text)
        } else {
            match self.word() {
                "null" | "undefined" => Value::Null,
                word @ ("true" | "false") => Value::Scalar(word.into()),
                word => Value::Scalar(numbers::of_javascript(word).ok_or_else(|| self.not_literal())?),
            }
        };
        Ok(Node { place, value })
    }

    fn sequence<T>(&mut self, end: &str, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = Vec::new();
        while !self.eat(end) {
            items.push(item(self)?);
            if !self.eat(",") && !self.rest.starts_with(end) {
                return Err(self.not_literal());
            }
        }
        Ok(items)
    }

    fn entry(&mut self, depth: usize) -> Result<(String, Node)> {
        let place = self.place.clone();
        let key = self.string()?.unwrap_or_else(|| self.word().into());
        if !self.eat(":") {
            return Err(self.not_literal());
        }
        Ok((key, Node { place, value: self.node(depth)?.value }))
    }

    fn string(&mut self) -> Result<Option<String>> {
        self.skip_space();
        let mut chars = self.rest.chars();
        let Some(quote) = chars.next().filter(|c| "'\"`".contains(*c)) else { return Ok(None) };
        // Escapes denote UTF-16 code units, and two of them can form one character.
        let mut units = Vec::new();
        loop {
            let c = match chars.next().ok_or_else(|| self.place.error("a quote is not closed: add the closing one"))? {
                c if c == quote => break,
                '$' if quote == '`' && chars.as_str().starts_with('{') => return Err(self.not_literal()),
                '\\' => match chars.next().unwrap_or_default() {
                    '\n' => continue,
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    'b' => '\x08',
                    'f' => '\x0c',
                    'v' => '\x0b',
                    '0'..='7' => return Err(self.not_literal()),
                    kind @ ('u' | 'x') => {
                        let digits: String = chars.by_ref().take(if kind == 'u' { 4 } else { 2 }).collect();
                        units.push(u16::from_str_radix(&digits, 16).map_err(|_| self.not_literal())?);
                        continue;
                    }
                    other => other,
                },
                c => c,
            };
            units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
        }
        self.take(self.rest.len() - chars.as_str().len());
        Ok(Some(String::from_utf16_lossy(&units)))
    }
}
