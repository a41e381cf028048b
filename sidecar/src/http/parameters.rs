//! Parses path and query parameters into typed values.
//!
//! warp answers an invalid path parameter with 404, and gives no details for an invalid query. These types collect the
//! errors instead, so that the response names each invalid parameter with its value and the fix.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::ready;
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use sidecar_util::ValueError;
use warp::filters::BoxedFilter;
use warp::{Filter as _, Rejection};

use super::Problem;

/// Maximum number of parameters in a query.
const PAIRS_MAX: usize = 64;

/// A parsed path parameter. An invalid value still matches the route, so that the handler can report the error instead
/// of a 404.
pub(crate) struct Segment<T>(Result<T, ValueError>);

impl<T> Segment<T> {
    pub(crate) fn value(self, field: &str) -> Result<T, ValueError> {
        self.0.map_err(|error| error.of_field(field))
    }
}

impl<T: FromStr<Err = ValueError>> FromStr for Segment<T> {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        let decoded = decode(text).map_err(|expected| ValueError::new("", text, expected));
        Ok(Self(decoded.and_then(|text| text.parse())))
    }
}

/// Extracts the query of a request.
pub(crate) fn query() -> BoxedFilter<(Query,)> {
    let text = warp::query::raw().or(warp::any().map(String::new)).unify();
    let check = |text: String, pairs| {
        let checked = check_encoding(&text).map(|()| Query { pairs, known: vec![], errors: vec![] });
        ready(checked.map_err(|error| Rejection::from(Problem::from(error))))
    };
    text.and(warp::query()).and_then(check).boxed()
}

/// Rejects too many parameters, and invalid percent-encoding. warp would silently replace invalid bytes, which would
/// select a different key in the store.
fn check_encoding(query: &str) -> Result<(), ValueError> {
    for (count, pair) in query.split('&').filter(|pair| !pair.is_empty()).enumerate() {
        if count == PAIRS_MAX {
            return Err(ValueError::new("query", query, format!("has more than {PAIRS_MAX} parameters: send fewer")));
        }
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        decode(pair).map_err(|expected| ValueError::new(name, value, expected))?;
    }
    Ok(())
}

fn decode(text: &str) -> Result<String, &'static str> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return Err("has a % that is not followed by two hex digits");
    }
    percent_decode_str(text).decode_utf8().map(Into::into).map_err(|_| "is not UTF-8 when decoded")
}

/// The parameters of a query. A handler reads each of them, and then calls [`Self::finish`].
///
/// The error of a `parse` function must complete a sentence that starts with the value, such as "is not a number".
#[derive(Debug)]
pub(crate) struct Query {
    pairs: Vec<(String, String)>,
    known: Vec<&'static str>,
    errors: Vec<ValueError>,
}

impl Query {
    fn values(&self, name: &str) -> Vec<String> {
        self.pairs.iter().filter(|(found, _)| found == name).map(|(_, value)| value.clone()).collect()
    }

    /// Records an error for a parameter, if the query has it.
    pub(crate) fn reject(&mut self, name: &str, expected: impl Into<String>) {
        let values = self.values(name);
        if !values.is_empty() {
            self.errors.push(ValueError::new(name, values.join(","), expected.into()));
        }
    }

    /// Parses a parameter that may appear at most once. Returns `None` if it is absent, and also records an error if it
    /// is invalid or repeated.
    pub(crate) fn one<T>(&mut self, name: &'static str, parse: impl Fn(&str) -> Result<T, String>) -> Option<T> {
        self.known.push(name);
        let (value, expected) = match &self.values(name)[..] {
            [] => return None,
            [value] => match parse(value) {
                Ok(parsed) => return Some(parsed),
                Err(expected) => (value.clone(), expected),
            },
            [_, second, ..] => (second.clone(), "is given twice: give it once".to_owned()),
        };
        self.errors.push(ValueError::new(name, value, expected));
        None
    }

    /// Parses the `mechanism` parameter, which defaults to 0.
    pub(crate) fn mechanism(&mut self) -> u8 {
        self.one("mechanism", |value| value.parse().map_err(|_| "is not a whole number from 0 to 255".to_owned()))
            .unwrap_or(0)
    }

    /// Parses a parameter whose value must be one of `words`, and returns the value paired with that word.
    pub(crate) fn word<T: Copy>(&mut self, name: &'static str, words: &[(&str, T)]) -> Option<T> {
        self.one(name, |value| {
            let known = || words.iter().map(|(word, _)| *word).collect::<Vec<_>>().join(", ");
            let found = words.iter().find(|(word, _)| *word == value);
            found.map(|(_, meaning)| *meaning).ok_or_else(|| format!("is not one of {}", known()))
        })
    }

    /// Parses a list parameter, whose values are separated by commas or given by repeating the parameter.
    pub(crate) fn list<T>(&mut self, name: &'static str, count_max: usize) -> Option<BTreeSet<T>>
    where
        T: Ord + FromStr<Err = ValueError>,
    {
        self.known.push(name);
        let given = self.values(name);
        let values: Vec<&str> = given.iter().flat_map(|value| value.split(',')).collect();
        if given.concat().is_empty() {
            self.reject(name, "is an empty list: give at least one value");
            return None;
        }
        if values.len() > count_max {
            self.reject(name, format!("has more than {count_max} values: split them into several requests"));
            return None;
        }
        let parsed = values.into_iter().filter_map(|value| {
            parse(value).map_err(|expected| self.errors.push(ValueError::new(name, value, expected))).ok()
        });
        Some(parsed.collect())
    }

    /// Fails with all recorded errors, plus an error for each parameter that the handler did not read.
    pub(crate) fn finish(mut self) -> Result<(), Problem> {
        for (name, value) in self.pairs.iter().filter(|(name, _)| !self.known.contains(&name.as_str())) {
            let hint = match self.known.iter().find(|known| strsim::levenshtein(name, known) <= 1) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("use one of {}", self.known.join(", ")),
            };
            self.errors.push(ValueError::new(name, value, format!("is for an unknown parameter: {hint}")));
        }
        if self.errors.is_empty() { Ok(()) } else { Err(Problem::InvalidParameters(self.errors)) }
    }
}

/// Parses a type of `sidecar-util` for [`Query::one`].
pub(crate) fn parse<T: FromStr<Err = ValueError>>(value: &str) -> Result<T, String> {
    value.parse().map_err(|error: ValueError| error.expected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_encoding_is_undone_strictly() {
        assert_eq!(decode("a+%C3%BC").unwrap(), "a+ü");
        for text in ["%", "%4", "%zz", "%+1", "%ff", "%c3"] {
            assert!(decode(text).is_err(), "{text}");
        }
    }
}
