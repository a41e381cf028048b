//! Text that tracks which of its characters come from variables, so that those characters are only written to Secrets.

use std::fmt::{self, Write as _};
use std::ops::Range;

use anyhow::{Result, ensure};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// Written literally in the imported file.
    File,
    /// Part of a variable's value.
    Secret,
    /// Part of a `$(NAME)` reference that Kubernetes expands.
    Reference,
}

/// A string with the origin of each character. `Display` hides the secret parts.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Text(pub(super) Vec<(char, Origin)>);

impl Text {
    pub(super) fn new(text: &str, origin: Origin) -> Self {
        Self(text.chars().map(|c| (c, origin)).collect())
    }

    /// Returns the whole text, including its secret parts.
    pub(super) fn reveal(&self) -> String {
        self.0.iter().map(|(c, _)| c).collect()
    }

    pub(super) fn has_secret(&self) -> bool {
        self.0.iter().any(|(_, origin)| *origin == Origin::Secret)
    }

    pub(super) fn slice(&self, range: Range<usize>) -> Self {
        Self(self.0[range].to_vec())
    }

    /// Splits `NAME=VALUE`.
    pub(super) fn assignment(&self) -> Option<(String, Self)> {
        let equals = self.0.iter().position(|(c, _)| *c == '=')?;
        Some((self.slice(0..equals).reveal(), self.slice(equals + 1..self.0.len())))
    }

    /// Formats the text for a field in which Kubernetes expands `$(NAME)`. `hide` stores a secret part, and returns the
    /// name of the variable that holds it.
    pub(super) fn for_kubernetes(&self, mut hide: impl FnMut(String) -> String) -> String {
        let convert = |(origin, part): (Origin, String)| match origin {
            Origin::File => part.replace('$', "$$"),
            Origin::Secret => format!("$({})", hide(part)),
            Origin::Reference => part,
        };
        self.parts().map(convert).collect()
    }

    fn parts(&self) -> impl Iterator<Item = (Origin, String)> {
        self.0.chunk_by(|a, b| a.1 == b.1).map(|part| (part[0].1, part.iter().map(|(c, _)| c).collect()))
    }

    /// Splits the text at unquoted whitespace. `shlex` is not used, because it would lose the origins.
    ///
    /// Returns the words before the first shell operator, and whether there is such an operator. Unlike a shell,
    /// Compose honours quotes inside variable values, and supports the escapes `\n` and `\t`.
    pub(super) fn words(&self, is_compose: bool) -> Result<(Vec<Self>, bool)> {
        let (mut words, mut word, mut quote) = (Vec::new(), None::<Self>, None);
        let mut chars = self.0.iter().copied().peekable();
        while let Some((c, origin)) = chars.next() {
            let is_syntax = is_compose || origin == Origin::File;
            let is_escape = quote.is_none()
                || (quote == Some('"') && (is_compose || chars.peek().is_some_and(|next| "\"\\$`".contains(next.0))));
            match (c, quote) {
                (' ' | '\t' | '\n', None) => words.extend(word.take()),
                ('\\', _) if is_syntax && is_escape => {
                    let escaped = chars.next().map(|(c, origin)| match c {
                        'n' if is_compose => ('\n', origin),
                        't' if is_compose => ('\t', origin),
                        _ => (c, origin),
                    });
                    word.get_or_insert_default().0.extend(escaped);
                }
                ('"' | '\'', None) if is_syntax => {
                    word.get_or_insert_default();
                    quote = Some(c);
                }
                (_, Some(open)) if is_syntax && c == open => quote = None,
                (';' | '&' | '|' | '<' | '>', None) if is_syntax => {
                    // The 2 in `2>` is not an argument.
                    words.extend(word.filter(|word| c != '>' || word.reveal().parse::<u8>().is_err()));
                    return Ok((words, true));
                }
                _ => word.get_or_insert_default().0.push((c, origin)),
            }
        }
        ensure!(quote.is_none(), "a quote is not closed: add the closing one");
        words.extend(word);
        Ok((words, false))
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self::new(text, Origin::File)
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (origin, part) in self.parts() {
            if origin == Origin::Secret { f.write_char('…') } else { f.write_str(&part) }?;
        }
        Ok(())
    }
}

/// Converts text to a valid Kubernetes name of at most `length` characters.
pub(crate) fn slug(text: &str, length: usize) -> String {
    let words: Vec<_> = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let mut name = words.join("-").to_ascii_lowercase();
    name.truncate(length);
    name.trim_end_matches('-').into()
}
