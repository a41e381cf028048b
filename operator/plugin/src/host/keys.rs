//! Detects wallet secrets in values and files, without any I/O.
//!
//! Mnemonics and encrypted key files have recognisable formats. A seed looks like a hash or an API token, so it can
//! only be recognised by the name that precedes it. Likewise, only the name distinguishes a hotkey from a coldkey.

mod mnemonic;
mod name;

use std::io::Read as _;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use flate2::read::GzDecoder;

use self::name::Name;

/// The maximum number of bytes of a file that are searched for wallet keys. This is the size limit of a Secret.
pub(crate) const SEARCHED_BYTES: u64 = 1 << 20;
/// The maximum number of nested encodings that are decoded in the search for a wallet key. This is enough for Base64 of
/// a compressed file that contains Base64.
const MAX_ENCODINGS: usize = 3;
/// The length of the shortest text that can encode a key.
pub(crate) const MIN_LENGTH: usize = 43;

/// The kind of a wallet key, in increasing order of the harm that its theft can cause.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Hotkey,
    Unknown,
    /// Probably a coldkey. The user can override this guess.
    LikelyColdkey,
    Coldkey,
}

impl Kind {
    pub(crate) fn is_cold(self) -> bool {
        self >= Self::LikelyColdkey
    }

    pub(crate) fn description(self) -> &'static str {
        match self {
            Self::Hotkey => "the secret of a hotkey",
            Self::Unknown => "a secret key",
            Self::LikelyColdkey | Self::Coldkey => "the secret of a coldkey",
        }
    }

    fn or(self, other: Self) -> Self {
        if self == Self::Unknown { other } else { self }
    }
}

/// Returns the most sensitive kind of key in the value of an environment variable or the content of a file. `name` is
/// the name of that variable or file.
pub(crate) fn find(name: &str, content: &[u8]) -> Option<Kind> {
    search(name, content, 0)
}

/// Returns the kind of key in a file, judging by its path or the start of its content.
pub(crate) fn in_file(path: &Path, content: &[u8]) -> Option<Kind> {
    at_path(path).or_else(|| find(&path.file_name()?.to_string_lossy(), content))
}

/// Returns the kind of key that a wallet stores at this path.
pub(crate) fn at_path(path: &Path) -> Option<Kind> {
    if path.ends_with("coldkey") {
        return Some(Kind::Coldkey);
    }
    let is_hotkey = path.parent()?.ends_with("hotkeys") && path.extension().is_none();
    is_hotkey.then_some(Kind::Hotkey)
}

fn search(name: &str, content: &[u8], depth: usize) -> Option<Kind> {
    if content.is_empty() || depth > MAX_ENCODINGS {
        return None;
    }
    if content.starts_with(&[0x1f, 0x8b]) {
        let mut unpacked = Vec::new();
        // Ignore errors, so that the readable start of a damaged file is still searched.
        GzDecoder::new(content).take(SEARCHED_BYTES).read_to_end(&mut unpacked).ok();
        return search(name, &unpacked, depth + 1);
    }
    // Removing the zero bytes makes UTF-16 text readable.
    let text = String::from_utf8_lossy(content).replace('\0', "").replace("\\n", "\n");
    let outer = Name::new(name);
    let mut found = in_words(name, &text, depth).max(encrypted(&outer, &text));
    if mnemonic::is_mistyped(&text) || outer.is_coldkey_password() {
        found = found.max(Some(outer.kind()));
    }
    // Also try the lines joined together, because `base64` wraps its output.
    if text.trim().contains('\n') {
        let joined: String = text.split_whitespace().collect();
        found = found.max(decode(&joined).and_then(|bytes| search(name, &bytes, depth + 1)));
    }
    found.map(|kind| kind.or(outer.kind()))
}

fn encrypted(name: &Name, text: &str) -> Option<Kind> {
    let is_binary = |rest: &str| rest.chars().take(32).any(|c| c == char::REPLACEMENT_CHARACTER);
    let is_nacl = text.split("$NACL").skip(1).any(is_binary);
    let is_polkadot_js = text.contains("\"encoded\"") && text.contains("\"pkcs8\"");
    if is_nacl || is_polkadot_js {
        // By default, btcli encrypts only coldkeys.
        return Some(name.kind().or(Kind::Coldkey));
    }
    // Old wallets use Ansible Vault or Fernet. Other secrets use those too, so the name must also suggest a key.
    let is_old = text.starts_with("$ANSIBLE_VAULT") || text.starts_with("gAAAAA");
    (is_old && name.is_of_key()).then(|| name.kind().or(Kind::LikelyColdkey))
}

/// Searches a text word by word, treating each word as the name of the next. This works for environment variables,
/// flags, JSON, YAML and TOML.
fn in_words<'a>(mut name: &'a str, text: &'a str, depth: usize) -> Option<Kind> {
    let (mut found, mut section) = (None, Kind::Unknown);
    let mut phrase = Vec::new();
    let mut previous = name;
    for word in text.lines().flat_map(words) {
        // Strip a derivation path such as `//1`, and the `-` that starts a variable's default value.
        let bare = word.text.split("//").next().unwrap_or_default().trim_matches(['.', '-']).to_ascii_lowercase();
        if bare.len() <= 2 && bare.parse::<u8>().is_ok() && !phrase.is_empty() {
            // The words of a mnemonic can be numbered.
            continue;
        }
        let mut key = in_word(previous, &word, &bare, depth);
        if mnemonic::is_word(&bare) && !word.is_label() {
            phrase.push(bare);
            if mnemonic::ends(&phrase) || (phrase.len() == 12 && Name::new(name).is_of_key()) {
                key = Some(Name::new(name).kind());
            }
        } else {
            if bare.ends_with("coldkey") && word.is_heading() {
                section = Kind::LikelyColdkey;
            } else if bare.ends_with("hotkey") && word.is_heading() {
                section = Kind::Unknown;
            }
            phrase.clear();
            name = word.text;
        }
        if word.rest.strip_prefix('=').is_some_and(is_literal) && Name::new(word.text).is_coldkey_password() {
            key = Some(Kind::LikelyColdkey);
        }
        found = found.max(key.map(|kind| kind.or(section)));
        previous = word.text;
    }
    found
}

/// Returns whether the text after `=` is a literal value, rather than empty or a reference to another variable.
fn is_literal(value: &str) -> bool {
    value.trim_start_matches(['"', '\'']).starts_with(|c: char| !c.is_whitespace() && c != '$')
}

fn in_word(name: &str, word: &Word, bare: &str, depth: usize) -> Option<Kind> {
    if word.text.len() < MIN_LENGTH {
        return None;
    }
    let mut found = None;
    if bare.matches(['-', '_']).count() >= 11 {
        found = search(name, bare.replace(['-', '_'], " ").as_bytes(), depth + 1);
    }
    let digits = hex::decode(bare).ok();
    // Only accept Base64 with padding, because the word could otherwise be a Base58 address.
    let is_bytes = digits.is_some() || word.rest.starts_with('=');
    let Some(bytes) = digits.or_else(|| decode(word.text)) else { return found };
    if is_bytes && matches!(bytes.len(), 32 | 64) {
        found = found.max(Name::new(name).of_seed(bare.starts_with("0x")));
    }
    found.max(search(name, &bytes, depth + 1))
}

struct Word<'a> {
    text: &'a str,
    line: &'a str,
    /// The rest of the line after this word.
    rest: &'a str,
}

impl Word<'_> {
    /// Returns whether the word is the name of a flag, variable or field.
    fn is_label(&self) -> bool {
        self.text.starts_with("--") || self.rest.trim_start_matches(['"', '\'', '\\', ' ']).starts_with([':', '='])
    }

    /// Returns whether the word describes what follows it, as in a btcli command, a comment or a section heading.
    fn is_heading(&self) -> bool {
        self.text.starts_with("regen")
            || self.line.starts_with('#')
            || self.line.trim_matches([' ', ':', '[', ']']) == self.text
            || self.rest.trim_start_matches(['"', ':', ' ']).starts_with('{')
    }
}

fn words(line: &str) -> impl Iterator<Item = Word<'_>> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || "+/_-.".contains(c);
    let mut rest = line;
    let all = std::iter::from_fn(move || {
        let start = &rest[rest.find(is_part)?..];
        let text;
        (text, rest) = start.split_at(start.find(|c| !is_part(c)).unwrap_or(start.len()));
        Some(Word { text, line, rest })
    });
    all.filter(|word| word.text != "-")
}

fn decode(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_end_matches('=');
    hex::decode(text)
        .or_else(|_| BASE64_STANDARD_NO_PAD.decode(text))
        .or_else(|_| BASE64_URL_SAFE_NO_PAD.decode(text))
        .ok()
}
