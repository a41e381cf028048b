//! Finds the flags in a service's command, including those inside an `sh -c` script.

use std::ops::Range;

use super::service::Service;
use super::source::Place;

pub(super) struct Flag {
    /// The name without leading dashes, and with `.` between its words: `--wallet_name` becomes `wallet.name`.
    pub(super) name: String,
    pub(super) value: String,
    /// The index of the word in [`Service::words`] that contains the value. `range` locates the value in that word.
    pub(super) word: usize,
    pub(super) range: Range<usize>,
}

impl Flag {
    /// Returns the value after the container's shell has expanded `$NAME` or `${NAME:-DEFAULT}`, and where it is set.
    pub(super) fn expanded(&self, service: &Service) -> Option<(String, Place)> {
        let Some(reference) = self.value.strip_prefix('$') else {
            return Some((self.value.clone(), service.args_place.clone()));
        };
        let reference = reference.trim_matches(['{', '}']);
        let name = reference.split([':', '-', '?']).next()?;
        let default = || {
            Some((
                reference[name.len()..].trim_start_matches(':').strip_prefix('-')?.into(),
                service.args_place.clone(),
            ))
        };
        service.variable(name).or_else(default)
    }
}

pub(super) fn of(service: &Service) -> Vec<Flag> {
    let mut tokens = Vec::new();
    for (word, text) in service.words().enumerate() {
        let mut start = 0;
        for token in text.0.split(|(c, _)| c.is_whitespace() || "\"'\\;&|".contains(*c)) {
            let range = start..start + token.len();
            start = range.end + 1;
            tokens.extend((!token.is_empty()).then(|| (word, text.slice(range.clone()).reveal(), range)));
        }
    }
    let flag = |(index, (word, token, range)): (usize, &(usize, String, Range<usize>))| {
        let token = token.strip_prefix("--")?;
        let (name, word, value, range) = match token.split_once('=') {
            Some((name, value)) if !value.is_empty() => {
                (name, *word, value, range.end - value.chars().count()..range.end)
            }
            _ => {
                let (word, value, range) = tokens.get(index + 1).filter(|next| !next.1.starts_with("--"))?;
                (token.trim_end_matches('='), *word, value.as_str(), range.clone())
            }
        };
        Some(Flag { name: name.replace(['-', '_'], "."), value: value.into(), word, range })
    };
    tokens.iter().enumerate().filter_map(flag).collect()
}
