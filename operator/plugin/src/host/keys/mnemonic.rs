//! Distinguishes a mnemonic from ordinary text, using the BIP 39 word list and checksum.

use std::collections::BTreeSet;

use bip39::{Language, Mnemonic};

const LENGTHS: [usize; 5] = [12, 15, 18, 21, 24];
/// The minimum number of distinct words in a mnemonic. This rules out repetitive text: one in 16 sequences of 12 words
/// has a valid checksum, and the word list includes `true` and `false`.
const MIN_DIFFERENT_WORDS: usize = 9;

pub(super) fn is_word(word: &str) -> bool {
    Language::English.find_word(word).is_some()
}

/// Returns whether the words end with a valid mnemonic.
pub(super) fn ends(words: &[String]) -> bool {
    LENGTHS.iter().filter_map(|length| words.rchunks_exact(*length).next()).any(|last| {
        last.iter().collect::<BTreeSet<_>>().len() >= MIN_DIFFERENT_WORDS
            && Mnemonic::parse_in_normalized(Language::English, &last.join(" ")).is_ok()
    })
}

/// Returns whether the whole text looks like a mnemonic with at most one wrong word, which a thief could guess.
pub(super) fn is_mistyped(text: &str) -> bool {
    let words: Vec<_> = text.split_whitespace().collect();
    LENGTHS.contains(&words.len())
        && words.iter().all(|word| word.bytes().all(|c| c.is_ascii_lowercase()))
        && words.iter().filter(|word| !is_word(word)).count() <= 1
}
