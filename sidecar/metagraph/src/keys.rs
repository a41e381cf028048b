//! Hotkeys from Bittensor wallet files.
//!
//! A key is read once. Its memory is wiped after use. No `Debug` output contains a secret. Errors contain the position
//! of a problem in a file, but never the content of the file.

#[cfg(feature = "signing")]
mod derive;
#[cfg(feature = "signing")]
mod encrypted;
#[cfg(feature = "signing")]
pub mod ethereum;

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use async_trait::async_trait;
use ed25519_dalek::{SigningKey, VerifyingKey};
use schnorrkel::{ExpansionMode, Keypair, MiniSecretKey, SecretKey};
use serde::Deserialize;
use sidecar_util::{CryptoType, Hotkey, Sign, SignError, ValueError, to_utf8};
use subxt_signer::bip39::Mnemonic;
use subxt_signer::sr25519::{self, PublicKey, Signature};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

#[cfg(feature = "signing")]
pub use derive::{new_phrase, phrase_seed};
#[cfg(feature = "signing")]
pub use encrypted::{Password, read_hotkey, read_hotkey_with};

/// Maximum size of a wallet file. Real files have a few hundred bytes.
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// Prefixes that identify the three formats of encrypted wallet files: this constant and the next two.
const NACL: &[u8] = b"$NACL";
const ANSIBLE: &[u8] = b"$ANSIBLE_VAULT";
const FERNET: &[u8] = b"gAAAAA";

/// The sr25519 signing context that Substrate uses.
const SIGNING_CONTEXT: &[u8] = b"substrate";

/// The only `accountType` in a wallet file that is supported. Other account types change their key with each use.
const STANDARD_ACCOUNT: &str = "standard";

/// Number of PBKDF2 rounds with which Substrate derives a seed from a phrase.
const PHRASE_ROUNDS: u32 = 2048;

/// Reasons why a hotkey cannot be read from a file.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages and the field names are clear")]
#[non_exhaustive]
pub enum KeyError {
    #[error("hotkey file `{}` cannot be read: check the path and the mount of its Secret", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The file at `path` was read, but its content is unusable. `source` gives the reason.
    #[error("cannot use hotkey file `{}`", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: Box<KeyError>,
    },
    #[error(
        "the file is empty: use the hotkey file of a Bittensor wallet (~/.bittensor/wallets/WALLET/hotkeys/HOTKEY)"
    )]
    Empty,
    #[error(
        "the file is larger than {FILE_BYTES_MAX} bytes, so it is not a wallet file: use the hotkey file of a \
         Bittensor wallet"
    )]
    TooLarge,
    #[error(
        "the file is encrypted: set a file with its password (--hotkey-password-file), or create the hotkey file \
         without a password (`btcli wallet regen-hotkey`) and let the Secret protect it"
    )]
    Encrypted,
    #[error(
        "wrong password: use the one that the hotkey was created with. In a password file, spaces and empty lines \
         count as part of the password"
    )]
    WrongPassword,
    /// The file has the prefix of an encrypted format, but the rest does not match that format.
    #[error("{problem}: copy the file from the wallet again")]
    EncryptedForm { problem: &'static str },
    #[error(
        "decrypting the file needs {needed_mib} MiB of memory, but only {available_mib} MiB are available: raise the \
         memory limit of the sidecar's container, or create the hotkey file without a password"
    )]
    Memory { needed_mib: u64, available_mib: u64 },
    #[error("password file `{}` cannot be read: check the path and the mount of its Secret", path.display())]
    PasswordFile {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("password file `{}` is empty or too long: write only the password to the file", path.display())]
    PasswordContent { path: PathBuf },
    #[error(
        "environment variable {name} has an unknown format: set the variable with `Keyfile.save_password_to_env` of \
         Bittensor's wallet"
    )]
    PasswordVariable { name: String },
    /// The chain supports this kind of key, but Mycelium does not: either its signatures have a different length, or
    /// the key changes with each use.
    #[error(
        "`{field}` is `{found}`, which Mycelium does not support: use an sr25519 or ed25519 hotkey (`btcli wallet \
         new-hotkey`)"
    )]
    Unsupported { field: &'static str, found: String },
    #[error(
        "the file is neither a wallet file (JSON error in line {line}, column {column}) nor a seed (0x and 64 hex \
         digits): use the hotkey file of a Bittensor wallet"
    )]
    Malformed { line: usize, column: usize },
    /// A field is invalid. The message does not contain its value, which may be secret.
    #[error("field `{field}` {expected}: copy the file from the wallet again")]
    Field {
        field: &'static str,
        /// Expected format, as the end of a sentence.
        expected: &'static str,
    },
    /// A phrase, URI or private key that the user supplied is invalid. The message omits the secret value.
    #[error("{argument} {expected}")]
    Secret {
        argument: &'static str,
        /// Expected format, as the end of a sentence.
        expected: &'static str,
    },
    /// The public address is invalid.
    #[error("{0}")]
    Address(ValueError),
    #[error("the file has no `ss58Address`: use the hotkey file of a Bittensor wallet, not another file of the wallet")]
    NoAddress,
    /// The file contains only the public key.
    #[error(
        "the file has no `secretSeed`, `secretPhrase` or `privateKey`: use the hotkey file, not its public part \
         (`hotkeypub.txt`, `coldkeypub.txt`)"
    )]
    NoSecret,
    /// The wallet file's `field` belongs to a different key than its address.
    #[error(
        "`{field}` belongs to {found}, but `ss58Address` is {address}: the file was edited, or `cryptoType` is wrong; \
         copy the file from the wallet again"
    )]
    Mismatch { field: &'static str, found: Hotkey, address: Hotkey },
}

/// A hotkey with its secret. The secret is wiped when the value is dropped.
#[derive(Clone)]
pub struct HotkeyPair {
    hotkey: Hotkey,
    secret: Secret,
}

#[derive(Clone)]
enum Secret {
    Sr25519(Box<Keypair>),
    Ed25519(Box<SigningKey>),
}

impl HotkeyPair {
    /// The public key.
    pub fn hotkey(&self) -> Hotkey {
        self.hotkey
    }

    /// The signature algorithm of the key.
    pub fn crypto(&self) -> CryptoType {
        match self.secret {
            Secret::Sr25519(_) => CryptoType::Sr25519,
            Secret::Ed25519(_) => CryptoType::Ed25519,
        }
    }

    /// Signs a message. sr25519 uses the context `substrate`, which the chain expects.
    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        match &self.secret {
            Secret::Sr25519(pair) => pair.sign_simple(SIGNING_CONTEXT, message).to_bytes(),
            Secret::Ed25519(key) => ed25519_dalek::Signer::sign(&**key, message).to_bytes(),
        }
    }

    /// Derives a secret for one purpose. The result is the same for every form of the wallet file, and reveals nothing
    /// about the key.
    #[cfg(feature = "signing")]
    pub fn derive_secret(&self, purpose: &str) -> Zeroizing<[u8; 32]> {
        use sha2::{Digest as _, Sha256};

        // Hash only the first half of an sr25519 secret. The second half merely seeds the nonces of signatures.
        let hash = match &self.secret {
            Secret::Sr25519(pair) => Sha256::new_with_prefix(&Zeroizing::new(pair.secret.to_bytes())[..32]),
            Secret::Ed25519(key) => Sha256::new_with_prefix(key.as_bytes()),
        };
        Zeroizing::new(hash.chain_update(purpose).finalize().into())
    }

    /// Creates an sr25519 key from a seed.
    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, KeyError> {
        let seed = MiniSecretKey::from_bytes(seed)
            .map_err(|_| KeyError::Field { field: "secretSeed", expected: "is not an sr25519 seed" })?;
        Ok(Self::from_pair(seed.expand_to_keypair(ExpansionMode::Ed25519)))
    }

    /// Creates an ed25519 key from a seed.
    pub fn from_ed25519_seed(seed: &[u8; 32]) -> Self {
        let key = SigningKey::from_bytes(seed);
        Self { hotkey: key.verifying_key().to_bytes().into(), secret: Secret::Ed25519(Box::new(key)) }
    }

    /// Creates a key from a seed.
    pub fn from_seed_of(crypto: CryptoType, seed: &[u8; 32]) -> Result<Self, KeyError> {
        match crypto {
            CryptoType::Sr25519 => Self::from_seed(seed),
            CryptoType::Ed25519 => Ok(Self::from_ed25519_seed(seed)),
        }
    }

    fn from_pair(pair: Keypair) -> Self {
        Self { hotkey: pair.public.to_bytes().into(), secret: Secret::Sr25519(Box::new(pair)) }
    }
}

#[async_trait]
impl Sign for HotkeyPair {
    fn hotkey(&self) -> Hotkey {
        self.hotkey
    }

    fn crypto(&self) -> CryptoType {
        self.crypto()
    }

    async fn sign(&self, message: &[u8]) -> Result<[u8; 64], SignError> {
        Ok(self.sign(message))
    }
}

impl fmt::Debug for HotkeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HotkeyPair").field(&self.hotkey).finish()
    }
}

/// Whether the hotkey has signed the message, with either signature algorithm.
pub fn verify(hotkey: &Hotkey, message: &[u8], signature: &[u8; 64]) -> bool {
    [CryptoType::Sr25519, CryptoType::Ed25519].into_iter().any(|crypto| verify_as(crypto, hotkey, message, signature))
}

/// Whether the hotkey has signed the message with this algorithm.
pub fn verify_as(crypto: CryptoType, hotkey: &Hotkey, message: &[u8], signature: &[u8; 64]) -> bool {
    match crypto {
        CryptoType::Sr25519 => sr25519::verify(&Signature(*signature), message, &PublicKey(*hotkey.as_bytes())),
        // The strict variant rejects weak keys, for which anybody can create signatures.
        CryptoType::Ed25519 => VerifyingKey::from_bytes(hotkey.as_bytes())
            .is_ok_and(|key| key.verify_strict(message, &(*signature).into()).is_ok()),
    }
}

/// Like [`read_hotkey`], but takes the content of the wallet file instead of its path.
pub fn parse_hotkey(bytes: &[u8]) -> Result<HotkeyPair, KeyError> {
    let (hotkey, pair) = parse(bytes)?;
    let pair = pair.ok_or(KeyError::NoSecret)?;
    // `parse` has compared the address with the secret.
    debug_assert!(hotkey == pair.hotkey, "parse() has compared the keys");
    Ok(pair)
}

/// Reads the public key from the content of a wallet file. The file may have no secret, but all its fields must belong
/// to one key.
pub fn public_hotkey(bytes: &[u8]) -> Result<Hotkey, KeyError> {
    parse(bytes).map(|(hotkey, _)| hotkey)
}

/// The fields of a Bittensor wallet file that are used here.
#[derive(Deserialize, Zeroize, ZeroizeOnDrop)]
#[serde(rename_all = "camelCase")]
struct WalletFile {
    secret_phrase: Option<String>,
    secret_seed: Option<String>,
    public_key: Option<String>,
    account_id: Option<String>,
    ss58_address: Option<String>,
    private_key: Option<String>,
    #[zeroize(skip)]
    crypto_type: Option<CryptoField>,
    signing_scheme: Option<String>,
    account_type: Option<String>,
}

/// The `cryptoType` field of a wallet file: the signature algorithm's number or, in older wallets, possibly its name.
#[derive(Deserialize)]
#[serde(untagged)]
enum CryptoField {
    Number(u32),
    Name(String),
}

impl WalletFile {
    /// Returns the key's signature algorithm. A file with neither `signingScheme` nor `cryptoType` contains an sr25519
    /// key.
    fn crypto(&self) -> Result<CryptoType, KeyError> {
        let unsupported = |field, found: &str| KeyError::Unsupported { field, found: found.to_owned() };
        if let Some(account) = self.account_type.as_deref().filter(|account| *account != STANDARD_ACCOUNT) {
            return Err(unsupported("accountType", account));
        }
        if let Some(scheme) = &self.signing_scheme {
            return CryptoType::parse(scheme).ok_or_else(|| unsupported("signingScheme", scheme));
        }
        let found = match &self.crypto_type {
            None => return Ok(CryptoType::default()),
            Some(CryptoField::Number(number)) => number.to_string(),
            Some(CryptoField::Name(name)) => name.clone(),
        };
        CryptoType::parse(&found).ok_or_else(|| unsupported("cryptoType", &found))
    }
}

fn parse(bytes: &[u8]) -> Result<(Hotkey, Option<HotkeyPair>), KeyError> {
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(KeyError::TooLarge);
    }
    let content = Zeroizing::new(to_utf8(bytes).into_owned());
    let bytes = content.trim_ascii();
    if bytes.is_empty() {
        return Err(KeyError::Empty);
    }
    if is_encrypted(bytes) {
        return Err(KeyError::Encrypted);
    }
    if let Some(seed) = std::str::from_utf8(bytes).ok().and_then(|text| hex32(text.trim_matches('"'))) {
        let pair = HotkeyPair::from_seed(&seed)?;
        return Ok((pair.hotkey, Some(pair)));
    }
    // The parser's message may contain parts of the file, so only the position is used.
    let file: WalletFile = serde_json::from_slice(bytes)
        .map_err(|error| KeyError::Malformed { line: error.line(), column: error.column() })?;

    let pair = secret(&file, file.crypto()?)?;
    let address = match (&file.ss58_address, &pair) {
        (Some(text), _) => {
            Some(text.parse::<Hotkey>().map_err(|error| KeyError::Address(error.of_field("ss58Address")))?)
        }
        (None, _) => None,
    };
    let hotkey = address.or(pair.as_ref().map(HotkeyPair::hotkey)).ok_or(KeyError::NoAddress)?;
    let same = |field, found: Hotkey| {
        if found == hotkey { Ok(()) } else { Err(KeyError::Mismatch { field, found, address: hotkey }) }
    };
    for (field, text) in [("publicKey", &file.public_key), ("accountId", &file.account_id)] {
        if let Some(text) = text {
            let bytes = hex32(text).ok_or(KeyError::Field { field, expected: "is not 0x and 64 hex digits" })?;
            same(field, Hotkey::from(*bytes))?;
        }
    }
    if let Some(pair) = &pair {
        let fields = [("secretSeed", &file.secret_seed), ("secretPhrase", &file.secret_phrase)];
        let field = fields.into_iter().find(|(_, value)| value.is_some()).map_or("privateKey", |(field, _)| field);
        same(field, pair.hotkey)?;
    }
    Ok((hotkey, pair))
}

fn secret(file: &WalletFile, crypto: CryptoType) -> Result<Option<HotkeyPair>, KeyError> {
    if let Some(seed) = &file.secret_seed {
        let expected = "is not 0x and 64 hex digits";
        let seed = hex32(seed).ok_or(KeyError::Field { field: "secretSeed", expected })?;
        return HotkeyPair::from_seed_of(crypto, &seed).map(Some);
    }
    let Some(phrase) = &file.secret_phrase else {
        // For a key with a derivation path, `privateKey` is the only secret in the file.
        return file.private_key.as_ref().map(|key| private_key(key, file, crypto)).transpose();
    };
    let wrong = |expected| KeyError::Field { field: "secretPhrase", expected };
    let mnemonic = Mnemonic::from_str(phrase)
        .map_err(|_| wrong("is not a BIP-39 phrase (12 to 24 English words with a checksum)"))?;
    let entropy = Zeroizing::new(mnemonic.to_entropy());
    let seed = substrate_seed(&entropy, "").ok_or_else(|| wrong("does not give a key"))?;
    HotkeyPair::from_seed_of(crypto, &seed).map(Some)
}

/// Derives a seed from a BIP-39 phrase's entropy and a password. Unlike BIP-39, Substrate hashes the entropy instead of
/// the words.
fn substrate_seed(entropy: &[u8], password: &str) -> Option<Zeroizing<[u8; 32]>> {
    let (mut seed, salt) = (Zeroizing::new([0; 64]), Zeroizing::new(format!("mnemonic{password}")));
    pbkdf2::pbkdf2_hmac::<sha2::Sha512>(entropy, salt.as_bytes(), PHRASE_ROUNDS, seed.as_mut_slice());
    seed.first_chunk().copied().map(Zeroizing::new)
}

/// Reads a private key: the seed of an ed25519 key, or an expanded sr25519 key.
fn private_key(text: &str, file: &WalletFile, crypto: CryptoType) -> Result<HotkeyPair, KeyError> {
    let expected = "is not 0x and 64 hex digits of an ed25519 key";
    match crypto {
        CryptoType::Sr25519 => expanded(text, file),
        CryptoType::Ed25519 => {
            let seed = hex32(text).ok_or(KeyError::Field { field: "privateKey", expected })?;
            Ok(HotkeyPair::from_ed25519_seed(&seed))
        }
    }
}

/// Reads a 64-byte expanded sr25519 key. It has two possible encodings, so this picks the encoding that matches the
/// file's public key.
fn expanded(text: &str, file: &WalletFile) -> Result<HotkeyPair, KeyError> {
    let wrong = || KeyError::Field { field: "privateKey", expected: "is not 0x and 128 hex digits of an sr25519 key" };
    let mut bytes = Zeroizing::new([0; 64]);
    hex::decode_to_slice(text.strip_prefix("0x").unwrap_or(text), bytes.as_mut_slice()).map_err(|_| wrong())?;
    let readings = [SecretKey::from_bytes(bytes.as_slice()), SecretKey::from_ed25519_bytes(bytes.as_slice())];
    let mut pairs = readings.into_iter().flatten().map(|secret| HotkeyPair::from_pair(secret.to_keypair()));
    let address = file.ss58_address.as_deref().and_then(|text| text.parse::<Hotkey>().ok());
    let known = address.or_else(|| file.public_key.as_deref().and_then(hex32).map(|bytes| Hotkey::from(*bytes)));
    match known {
        Some(hotkey) => {
            let mut pairs: Vec<HotkeyPair> = pairs.collect();
            let right = pairs.iter().position(|pair| pair.hotkey == hotkey).unwrap_or(0);
            // If neither encoding matches, `parse` reports the mismatch with both public keys.
            if right < pairs.len() { Ok(pairs.swap_remove(right)) } else { Err(wrong()) }
        }
        None => pairs.next().ok_or_else(wrong),
    }
}

/// Whether the content has one of the encrypted formats.
fn is_encrypted(bytes: &[u8]) -> bool {
    [NACL, ANSIBLE, FERNET].iter().any(|start| bytes.starts_with(start))
}

fn hex32(text: &str) -> Option<Zeroizing<[u8; 32]>> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    let mut bytes = Zeroizing::new([0; 32]);
    hex::decode_to_slice(digits, bytes.as_mut_slice()).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use proptest::prelude::*;

    use super::*;

    /// The public development key `//Alice`.
    const SEED: &str = "0xe5be9a5092b81bca64be81d212e7f2f9eba183bb7a90954f7b76361f6edb5c0a";
    const PUBLIC: &str = "0xd43593c715fdd31c61141abd04a99fd6822c8558854ccde39a5684e7a56da27d";
    const ADDRESS: &str = "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY";
    const BOB: &str = "5FHneW46xGXgs5mUiveU4sbTyGBzmstUspZC92UhjJM694ty";
    const PHRASE: &str = "bottom drive obey lake curtain smoke basket hold race lonely fit walk";

    fn wallet() -> String {
        format!(
            r#"{{"accountId": "{PUBLIC}", "publicKey": "{PUBLIC}", "privateKey": "0x00", "secretPhrase": null,
                "secretSeed": "{SEED}", "ss58Address": "{ADDRESS}"}}"#
        )
    }

    fn refused(content: &str) -> String {
        public_hotkey(content.as_bytes()).unwrap_err().to_string()
    }

    #[test]
    fn wallet_file_and_seed_give_the_same_key() {
        for content in
            [wallet(), SEED.to_owned(), SEED.trim_start_matches("0x").to_owned() + "\n", format!("\"{SEED}\"")]
        {
            let pair = parse_hotkey(content.as_bytes()).unwrap();
            assert_eq!(pair.hotkey().to_string(), ADDRESS);
            assert_eq!(public_hotkey(content.as_bytes()).unwrap(), pair.hotkey());
        }
    }

    #[test]
    fn ed25519_hotkeys_of_current_wallets_load_and_sign() {
        const HOTKEY: &str = "5FA9nQDVg267DEd8m1ZypXLBnvN7SFxYwV7ndqSYGiN9TTpu";
        // `//Alice`, as version 11.3.0 of the SDK writes the file, and with the fields of later versions.
        let file = r#"{"cryptoType":0,"accountId":"0x88dc3417d5058ec4b4503e0c12ea1a0a89be200fe98922423d4334014fa6b0ee",
            "privateKey":"0xabf8e5bdbe30c65656c0a3cbd181ff8a56294a69dfedd27982aace4a76909115",
            "publicKey":"0x88dc3417d5058ec4b4503e0c12ea1a0a89be200fe98922423d4334014fa6b0ee",
            "ss58Address":"5FA9nQDVg267DEd8m1ZypXLBnvN7SFxYwV7ndqSYGiN9TTpu"}"#;
        let later = r#"{"accountType":"standard","signingScheme":"ed25519","walletVersion":2,"#;
        for content in [file.to_owned(), file.replacen('{', later, 1), file.replace(":0,", r#":"ed25519","#)] {
            let pair = parse_hotkey(content.as_bytes()).unwrap();
            assert_eq!((pair.hotkey().to_string().as_str(), pair.crypto()), (HOTKEY, CryptoType::Ed25519));
            assert!(verify(&pair.hotkey(), b"message", &pair.sign(b"message")));
            assert!(!verify(&pair.hotkey(), b"another", &pair.sign(b"message")));
        }
        let phrase = format!(r#"{{"secretPhrase": "{PHRASE}", "cryptoType": 0}}"#);
        let pair = parse_hotkey(phrase.as_bytes()).unwrap();
        assert_eq!(pair.hotkey().to_string(), "5DFJF7tY4bpbpcKPJcBTQaKuCDEPCpiz8TRjpmLeTtweqmXL");
    }

    #[test]
    fn unsupported_kinds_of_keys_are_rejected_by_name() {
        let check = |fields: &str, part: &str| {
            let error = refused(&wallet().replacen('{', &format!("{{{fields}, "), 1));
            assert!(error.contains(part) && error.contains("sr25519 or ed25519"), "{error}");
        };
        check(r#""cryptoType": 4"#, "`cryptoType` is `4`");
        check(r#""cryptoType": 4, "signingScheme": "ml-dsa-65""#, "`signingScheme` is `ml-dsa-65`");
        check(r#""accountType": "hashed", "signingScheme": "sr25519""#, "`accountType` is `hashed`");
    }

    #[test]
    fn a_phrase_is_sufficient() {
        let pair = parse_hotkey(format!(r#"{{"secretPhrase": "{PHRASE}"}}"#).as_bytes()).unwrap();
        assert_eq!(pair.hotkey().to_string(), "5DfhGyQdFobKM8NsWvEeAKk5EQQgYe9AydgJ7rMB6E1EqRzV");
    }

    #[test]
    fn signatures_are_valid_for_one_message_and_one_key() {
        let pair = parse_hotkey(SEED.as_bytes()).unwrap();
        let signature = pair.sign(b"message");
        assert!(verify(&pair.hotkey(), b"message", &signature));
        assert!(!verify(&pair.hotkey(), b"another", &signature));
        assert!(!verify(&BOB.parse().unwrap(), b"message", &signature));
        assert!(!verify(&pair.hotkey(), b"message", &[0; 64]));
    }

    #[test]
    fn a_public_key_file_names_the_hotkey_but_cannot_sign() {
        let content = format!(r#"{{"publicKey": "{PUBLIC}", "ss58Address": "{ADDRESS}"}}"#);
        assert_eq!(public_hotkey(content.as_bytes()).unwrap().to_string(), ADDRESS);
        assert!(parse_hotkey(content.as_bytes()).unwrap_err().to_string().contains("hotkeypub.txt"));
    }

    #[test]
    fn a_file_with_two_keys_is_rejected_with_both_names() {
        let error = refused(&wallet().replace(ADDRESS, BOB));
        assert!(error.contains("`publicKey`") && error.contains(ADDRESS) && error.contains(BOB), "{error}");
        let error = refused(&format!(r#"{{"secretSeed": "{SEED}", "ss58Address": "{BOB}"}}"#));
        assert!(error.contains("`secretSeed`"), "{error}");
    }

    #[test]
    fn errors_contain_the_fix_but_never_the_content() {
        let check = |content: &str, part: &str| {
            let error = refused(content);
            assert!(error.contains(part), "{error}");
            for secret in [&SEED[2..20], "lonely", "hunter2"] {
                assert!(!error.contains(secret), "{error}");
            }
        };
        check("", "empty");
        check(" \n", "empty");
        check("$NACL\u{1}\u{2}", "--hotkey-password-file");
        check("gAAAAABhunter2", "encrypted");
        check("{\"secretSeed\": hunter2}", "line 1, column 16");
        check("[\"hunter2\"]", "neither a wallet file");
        check(r#"{"secretSeed": 5}"#, "line 1");
        check(&wallet().replace(SEED, &SEED[..20]), "field `secretSeed`");
        check(&format!(r#"{{"secretPhrase": "{PHRASE} hunter2"}}"#), "field `secretPhrase`");
        check(&wallet().replace(PUBLIC, "0x12"), "field `publicKey`");
        check(&wallet().replace(ADDRESS, "5Grw"), "ss58Address: `5Grw`");
        check("{}", "no `ss58Address`");
        check(&" ".repeat(70_000), "larger than");
    }

    #[test]
    fn debug_output_has_no_secret() {
        let pair = parse_hotkey(SEED.as_bytes()).unwrap();
        assert_eq!(format!("{pair:?}"), format!("HotkeyPair({ADDRESS})"));
    }

    #[test]
    fn errors_contain_the_path_of_the_file() {
        let error = read_hotkey(Path::new("/nowhere/hotkey")).unwrap_err();
        assert!(error.to_string().starts_with("hotkey file `/nowhere/hotkey` cannot be read"), "{error}");
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("hotkey");
        std::fs::write(&path, "{}").unwrap();
        let error = anyhow::Error::from(read_hotkey(&path).unwrap_err());
        assert!(format!("{error:#}").contains("no `ss58Address`"), "{error:#}");
    }

    proptest! {
        #[test]
        fn the_parser_never_panics(bytes: Vec<u8>) {
            let _ = public_hotkey(&bytes);
        }
    }
}
