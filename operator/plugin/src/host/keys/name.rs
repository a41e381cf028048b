//! Infers from the name of a variable, flag, field or file whether its value is a key.

use super::Kind;

const SECRET: [&str; 6] = ["seed", "priv", "mnemonic", "suri", "secretphrase", "keypair"];
const WALLET: [&str; 5] = ["hotkey", "coldkey", "wallet", "signer", "keyfile"];
/// Words that indicate a public value, or a secret of another system.
const OTHER: &str = "pub address addr id hash digest sha256 checksum token api jwt random rng eth evm";

pub(super) struct Name {
    words: Vec<String>,
    joined: String,
}

impl Name {
    pub(super) fn new(text: &str) -> Self {
        let words: Vec<_> = text.split(|c: char| !c.is_ascii_alphanumeric()).map(str::to_ascii_lowercase).collect();
        Self { joined: words.concat(), words }
    }

    fn contains(&self, parts: &[&str]) -> bool {
        parts.iter().any(|part| self.joined.contains(part))
    }

    fn has_word(&self, word: &str) -> bool {
        self.words.iter().any(|own| own == word)
    }

    fn is_other(&self) -> bool {
        OTHER.split(' ').any(|word| self.has_word(word)) || self.contains(&["public", "pubkey", "keypub"])
    }

    /// Returns the kind of key that this name suggests.
    pub(super) fn kind(&self) -> Kind {
        if self.contains(&["cold"]) {
            Kind::Coldkey
        } else if self.has_word("hot") || self.words.iter().any(|word| word.contains("hotkey")) {
            Kind::Hotkey
        } else {
            Kind::Unknown
        }
    }

    pub(super) fn is_of_key(&self) -> bool {
        (self.contains(&SECRET) || self.contains(&WALLET)) && !self.is_other()
    }

    pub(super) fn is_coldkey_password(&self) -> bool {
        let is_password = ["password", "passphrase", "pass", "pw"].iter().any(|word| self.has_word(word));
        is_password && self.contains(&["coldkey", "btcoldpw"])
    }

    /// Returns the kind of wallet key that a 32-byte or 64-byte value with this name is, or `None` if the name does not
    /// suggest a key. `has_prefix` says whether the value starts with `0x`, which wallets write but API tokens do not
    /// have.
    pub(super) fn of_seed(&self, has_prefix: bool) -> Option<Kind> {
        let is_key = self.is_of_key() || (has_prefix && self.contains(&["key", "secret"]) && !self.is_other());
        if !is_key {
            return None;
        }
        let is_secret = self.contains(&SECRET) || self.contains(&["secret"]);
        // A name such as `COLDKEY` alone may refer to a public key.
        Some(if is_secret { self.kind() } else { self.kind().min(Kind::LikelyColdkey) })
    }
}
