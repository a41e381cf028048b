//! Tells a mnemonic from a sentence, with the word list and the checksum of BIP 39.

use std::collections::BTreeSet;

use bip39::{Language, Mnemonic};

const LENGTHS: [usize; 5] = [12, 15, 18, 21, 24];
/// One in 16 lists of 12 words has a valid checksum, and `true` and `false` are such words.
const MIN_DIFFERENT_WORDS: usize = 9;

pub(super) fn is_word(word: &str) -> bool {
    Language::English.find_word(word).is_some()
}

/// Whether the last words are a mnemonic.
pub(super) fn ends(words: &[String]) -> bool {
    LENGTHS.iter().filter_map(|length| words.rchunks_exact(*length).next()).any(|last| {
        last.iter().collect::<BTreeSet<_>>().len() >= MIN_DIFFERENT_WORDS
            && Mnemonic::parse_in_normalized(Language::English, &last.join(" ")).is_ok()
    })
}

/// Whether the whole text is a mnemonic with at most one wrong word, which a thief can guess.
pub(super) fn is_mistyped(text: &str) -> bool {
    let words: Vec<_> = text.split_whitespace().collect();
    LENGTHS.contains(&words.len())
        && words.iter().all(|word| word.bytes().all(|c| c.is_ascii_lowercase()))
        && words.iter().filter(|word| !is_word(word)).count() <= 1
}
