//! Wallet files with a password, in the three formats that Bittensor's wallet has used:
//!
//! - `$NACL`: Argon2i with libsodium's "sensitive" costs, then a secret box. This is the current format.
//! - Ansible vault 1.1: PBKDF2, AES-256-CTR, HMAC-SHA256. `legacy_encrypt_keyfile_data` writes this format.
//! - Fernet with a PBKDF2 of ten million rounds: the first format, written by the Python wallet. PyPI bittensor-wallet
//!   4.1.1 recognises this format but can no longer decrypt it.
//!
//! PyPI bittensor-wallet 4.1.1 has written the files in `tests/vectors/wallet`, except for the Fernet file, which comes
//! from PyPI cryptography.

use std::path::Path;

use aes::Aes256;
use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use crypto_secretbox::aead::{Aead, KeyInit};
use crypto_secretbox::{Nonce, XSalsa20Poly1305};
use ctr::Ctr128BE;
use ctr::cipher::{KeyIvInit, StreamCipher};
use fernet::Fernet;
use hmac::{Hmac, Mac};
use pbkdf2::pbkdf2_hmac;
use sha2::Sha256;
use sidecar_util::to_utf8;
use zeroize::Zeroizing;

use super::{ANSIBLE, FILE_BYTES_MAX, HotkeyPair, KeyError, NACL, is_encrypted, parse_hotkey};

/// Salt of all `$NACL` files.
const NACL_SALT: [u8; 16] =
    [0x13, 0x71, 0x83, 0xdf, 0xf1, 0x5a, 0x09, 0xbc, 0x9c, 0x90, 0xb5, 0x51, 0x87, 0x39, 0xe9, 0xb1];
/// Number of Argon2i passes for `$NACL` files: libsodium's `OPSLIMIT_SENSITIVE`.
const NACL_PASSES: u32 = 8;
/// Memory that Argon2i uses for `$NACL` files, in KiB: libsodium's `MEMLIMIT_SENSITIVE`.
const NACL_MEMORY_KIB: u32 = 512 * 1024;
const NACL_NONCE: usize = 24;

/// Salt of all Fernet files.
const FERNET_SALT: &[u8] = b"Iguesscyborgslikemyselfhaveatendencytobeparanoidaboutourorigins";
const FERNET_ROUNDS: u32 = 10_000_000;

const ANSIBLE_ROUNDS: u32 = 10_000;
const ANSIBLE_HEADER: &[u8] = b"$ANSIBLE_VAULT;1.1;AES256";

/// Bytes of memory that must remain free for the rest of the process while a `$NACL` file is decrypted.
const MEMORY_RESERVE: u64 = 16 << 20;

/// Maximum size of a password file.
const PASSWORD_BYTES_MAX: u64 = 4096;

/// Paths of the files that contain this process's memory limit and memory usage, for cgroup v2 and for cgroup v1.
const CGROUP_LIMITS: [(&str, &str); 2] = [
    ("/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory.current"),
    ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "/sys/fs/cgroup/memory/memory.usage_in_bytes"),
];

/// Password of a wallet file. The memory is wiped when the value is dropped, and `Debug` does not print the password.
#[derive(Clone)]
pub struct Password(Zeroizing<Vec<u8>>);

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password(..)")
    }
}

impl Password {
    /// Creates a password from the text that the user has typed.
    pub fn new(password: impl AsRef<[u8]>) -> Self {
        Self(Zeroizing::new(password.as_ref().to_vec()))
    }

    /// Reads a password from a file. Strips a byte order mark and one trailing line break.
    ///
    /// # Errors
    /// The file cannot be read, is empty or is too large.
    pub fn from_file(path: &Path) -> Result<Self, KeyError> {
        use std::io::Read;
        let read = || {
            let mut bytes = Zeroizing::new(Vec::with_capacity(256));
            std::fs::File::open(path)?.take(PASSWORD_BYTES_MAX + 1).read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        let content = read().map_err(|source| KeyError::PasswordFile { path: path.to_owned(), source })?;
        let mut bytes = Zeroizing::new(to_utf8(&content).into_owned());
        if bytes.last() == Some(&b'\n') {
            bytes.pop();
            if bytes.last() == Some(&b'\r') {
                bytes.pop();
            }
        }
        if bytes.is_empty() || content.len() as u64 > PASSWORD_BYTES_MAX {
            return Err(KeyError::PasswordContent { path: path.to_owned() });
        }
        Ok(Self(bytes))
    }

    /// Name of the environment variable in which Bittensor's wallet stores the password of a file.
    pub fn variable_of(path: &Path) -> String {
        let path = path.display().to_string().to_uppercase();
        format!("BT_PW_{}", path.replace(['/', '\\', '.'], "_"))
    }

    /// Decodes a password that Bittensor's wallet has stored in the environment variable `name`. The wallet obfuscates
    /// the value with the variable's name.
    ///
    /// # Errors
    /// The value does not have the wallet's format.
    pub fn from_variable(name: &str, value: &str) -> Result<Self, KeyError> {
        let wrong = || KeyError::PasswordVariable { name: name.to_owned() };
        let mut bytes = Zeroizing::new(STANDARD.decode(value.trim()).map_err(|_| wrong())?);
        if bytes.is_empty() || name.is_empty() {
            return Err(wrong());
        }
        bytes.iter_mut().zip(name.bytes().cycle()).for_each(|(byte, veil)| *byte ^= veil);
        Ok(Self(bytes))
    }
}

/// Reads a hotkey with its secret from a wallet file.
///
/// # Errors
/// The error contains the file, the field and the fix, but never the content.
pub fn read_hotkey(path: &Path) -> Result<HotkeyPair, KeyError> {
    read_hotkey_with(path, None)
}

/// Like [`read_hotkey`], with a password for encrypted files. Decrypting a file blocks the thread for seconds. The
/// current format needs 512 MiB of memory.
///
/// # Errors
/// The error contains the file, the field and the fix, but never the content or the password.
pub fn read_hotkey_with(path: &Path, password: Option<&Password>) -> Result<HotkeyPair, KeyError> {
    let bytes = read(path).map_err(|source| KeyError::Read { path: path.to_owned(), source })?;
    let content = Zeroizing::new(to_utf8(&bytes).into_owned());
    let opened = match password {
        Some(password) if is_encrypted(content.trim_ascii()) && bytes.len() as u64 <= FILE_BYTES_MAX => {
            // The end is not trimmed, because an encrypted key may end in any byte.
            decrypt(content.trim_ascii_start(), password)
        }
        _ => Ok(bytes),
    };
    let pair = opened.and_then(|bytes| parse_hotkey(&bytes));
    pair.map_err(|source| KeyError::File { path: path.to_owned(), source: Box::new(source) })
}

fn read(path: &Path) -> std::io::Result<Zeroizing<Vec<u8>>> {
    use std::io::Read;
    let mut bytes = Zeroizing::new(Vec::with_capacity(4096));
    // One extra byte is enough to detect that the file is too large.
    std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Decrypts the content of an encrypted file.
fn decrypt(bytes: &[u8], password: &Password) -> Result<Zeroizing<Vec<u8>>, KeyError> {
    if let Some(sealed) = bytes.strip_prefix(NACL) {
        decrypt_nacl(sealed, password)
    } else if bytes.starts_with(ANSIBLE) {
        decrypt_ansible(bytes, password)
    } else {
        decrypt_fernet(bytes, password)
    }
}

fn decrypt_nacl(sealed: &[u8], password: &Password) -> Result<Zeroizing<Vec<u8>>, KeyError> {
    let damaged = KeyError::EncryptedForm { problem: "the file has no nonce and no encrypted key after `$NACL`" };
    let Some((nonce, sealed)) = sealed.split_first_chunk::<NACL_NONCE>() else { return Err(damaged) };
    open_nacl(&*nacl_key(password)?, nonce, sealed)
}

fn nacl_key(password: &Password) -> Result<Zeroizing<[u8; 32]>, KeyError> {
    let needed = u64::from(NACL_MEMORY_KIB) * 1024 + MEMORY_RESERVE;
    if let Some(available) = memory_left().filter(|available| *available < needed) {
        return Err(KeyError::Memory { needed_mib: needed >> 20, available_mib: available >> 20 });
    }
    let mut key = Zeroizing::new([0; 32]);
    let params = Params::new(NACL_MEMORY_KIB, NACL_PASSES, 1, Some(key.len())).map_err(|_| KeyError::WrongPassword)?;
    Argon2::new(Algorithm::Argon2i, Version::V0x13, params)
        .hash_password_into(&password.0, &NACL_SALT, key.as_mut_slice())
        .map_err(|_| KeyError::WrongPassword)?;
    Ok(key)
}

fn open_nacl(key: &[u8; 32], nonce: &[u8; NACL_NONCE], sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, KeyError> {
    let cipher = XSalsa20Poly1305::new(&(*key).into());
    cipher.decrypt(&Nonce::from(*nonce), sealed).map(Zeroizing::new).map_err(|_| KeyError::WrongPassword)
}

fn decrypt_fernet(token: &[u8], password: &Password) -> Result<Zeroizing<Vec<u8>>, KeyError> {
    let damaged = || KeyError::EncryptedForm { problem: "the file is not a Fernet token" };
    let token = std::str::from_utf8(token).map_err(|_| damaged())?;
    let mut key = Zeroizing::new([0; 32]);
    pbkdf2_hmac::<Sha256>(&password.0, FERNET_SALT, FERNET_ROUNDS, key.as_mut_slice());
    let key = Zeroizing::new(URL_SAFE.encode(key.as_slice()));
    let fernet = Fernet::new(&key).ok_or_else(damaged)?;
    fernet.decrypt(token.trim()).map(Zeroizing::new).map_err(|_| KeyError::WrongPassword)
}

fn decrypt_ansible(vault: &[u8], password: &Password) -> Result<Zeroizing<Vec<u8>>, KeyError> {
    let damaged = || KeyError::EncryptedForm { problem: "the file is not an Ansible vault of version 1.1 with AES256" };
    let body = vault.strip_prefix(ANSIBLE_HEADER).ok_or_else(damaged)?;
    // The body is hex of three lines, and each line is hex again: salt, signature, ciphertext.
    let digits: Vec<u8> = body.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let lines = hex::decode(digits).map_err(|_| damaged())?;
    let parts: Option<Vec<Vec<u8>>> = lines.split(|byte| *byte == b'\n').map(|line| hex::decode(line).ok()).collect();
    let [salt, signature, mut sealed] =
        parts.and_then(|parts| <[Vec<u8>; 3]>::try_from(parts).ok()).ok_or_else(damaged)?;
    let mut keys = Zeroizing::new([0; 80]);
    pbkdf2_hmac::<Sha256>(&password.0, &salt, ANSIBLE_ROUNDS, keys.as_mut_slice());
    let (cipher_key, rest) = keys.split_at(32);
    let (signing_key, counter) = rest.split_at(32);
    let mut mac = <Hmac<Sha256> as hmac::KeyInit>::new_from_slice(signing_key).map_err(|_| damaged())?;
    mac.update(&sealed);
    mac.verify_slice(&signature).map_err(|_| KeyError::WrongPassword)?;
    let mut cipher = Ctr128BE::<Aes256>::new_from_slices(cipher_key, counter).map_err(|_| damaged())?;
    cipher.apply_keystream(&mut sealed);
    let mut text = Zeroizing::new(sealed);
    // PKCS#7 padding. The signature covers it.
    let padding = text.last().copied().map(usize::from).filter(|padding| (1..=16).contains(padding));
    let length = padding.and_then(|padding| text.len().checked_sub(padding)).ok_or_else(damaged)?;
    text.truncate(length);
    Ok(text)
}

/// Number of bytes that this process may still allocate, if it has a limit.
fn memory_left() -> Option<u64> {
    CGROUP_LIMITS.iter().find_map(|(limit, used)| left(&number(limit)?, &number(used).unwrap_or_default()))
}

fn number(path: &str) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

/// Returns the bytes left under a cgroup memory limit. `max` and very large numbers mean that there is no limit.
fn left(limit: &str, used: &str) -> Option<u64> {
    let limit: u64 = limit.trim().parse().ok()?;
    let used: u64 = used.trim().parse().unwrap_or(0);
    (limit < u64::MAX / 4).then(|| limit.saturating_sub(used))
}

#[cfg(test)]
mod tests {
    use super::super::*;
    use super::*;

    const PASSWORD: &str = "correct horse battery";
    const ADDRESS: &str = "5DfhGyQdFobKM8NsWvEeAKk5EQQgYe9AydgJ7rMB6E1EqRzV";

    fn file(name: &str) -> std::path::PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors/wallet").join(name)
    }

    fn opens(name: &str) {
        let pair = read_hotkey_with(&file(name), Some(&Password::new(PASSWORD))).unwrap();
        assert_eq!(pair.hotkey().to_string(), ADDRESS);
        let error = read_hotkey_with(&file(name), Some(&Password::new("hunter2"))).unwrap_err();
        let text = format!("{:#}", anyhow::Error::from(error));
        assert!(text.contains("password") && !text.contains("hunter2"), "{text}");
        let text = format!("{:#}", anyhow::Error::from(read_hotkey(&file(name)).unwrap_err()));
        assert!(text.contains("--hotkey-password-file"), "{text}");
    }

    #[test]
    fn a_file_of_the_current_wallet_needs_its_password() {
        let pair = read_hotkey_with(&file("hotkey-nacl"), Some(&Password::new(PASSWORD))).unwrap();
        assert_eq!(pair.hotkey().to_string(), ADDRESS);
        // A wrong password gives another key. Deriving a second key from a password would take seconds.
        let bytes = std::fs::read(file("hotkey-nacl")).unwrap();
        let (nonce, sealed) = bytes[NACL.len()..].split_first_chunk().unwrap();
        assert!(matches!(open_nacl(&[1; 32], nonce, sealed), Err(KeyError::WrongPassword)));
        let text = format!("{:#}", anyhow::Error::from(read_hotkey(&file("hotkey-nacl")).unwrap_err()));
        assert!(text.contains("--hotkey-password-file"), "{text}");
    }

    #[test]
    fn an_ansible_vault_needs_its_password() {
        opens("hotkey-ansible");
    }

    #[test]
    fn a_fernet_file_opens_with_its_password() {
        let pair = read_hotkey_with(&file("hotkey-fernet"), Some(&Password::new(PASSWORD))).unwrap();
        assert_eq!(pair.hotkey().to_string(), ADDRESS);
    }

    #[test]
    fn damaged_files_differ_from_wrong_passwords() {
        let password = Password::new(PASSWORD);
        let refused = |bytes: &[u8]| decrypt(bytes, &password).unwrap_err().to_string();
        assert!(refused(b"$NACL123").contains("no nonce"));
        assert!(refused(b"$ANSIBLE_VAULT;1.2;AES256\n00").contains("version 1.1"));
        assert!(refused(b"$ANSIBLE_VAULT;1.1;AES256\nzz").contains("not an Ansible vault"));
        assert!(refused(b"gAAAAA\xff").contains("not a Fernet token"));
    }

    #[test]
    fn memory_limits_are_parsed() {
        assert_eq!(left("max\n", "1\n"), None);
        assert_eq!(left("9223372036854771712\n", "1\n"), None);
        assert_eq!(left("104857600\n", "4857600\n"), Some(100_000_000));
        assert_eq!(left("100", "200"), Some(0));
    }

    #[test]
    fn one_line_break_at_the_end_of_a_password_file_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("password");
        for (content, expected) in [("a b\n", "a b"), ("a b", "a b"), ("a\r\n", "a"), ("a\n\n", "a\n")] {
            std::fs::write(&path, content).unwrap();
            assert_eq!(Password::from_file(&path).unwrap().0.as_slice(), expected.as_bytes());
        }
        std::fs::write(&path, "\u{feff}secret\r\n").unwrap();
        assert_eq!(Password::from_file(&path).unwrap().0.as_slice(), b"secret");
        std::fs::write(&path, b"caf\xe9\n").unwrap();
        assert_eq!(Password::from_file(&path).unwrap().0.as_slice(), b"caf\xe9");
        std::fs::write(&path, "\n").unwrap();
        assert!(Password::from_file(&path).unwrap_err().to_string().contains("empty"));
        let error = Password::from_file(&directory.path().join("none")).unwrap_err().to_string();
        assert!(error.contains("cannot be read"), "{error}");
    }

    /// Name and value come from PyPI bittensor-wallet 4.1.1.
    #[test]
    fn the_wallets_password_variable_is_decoded() {
        let path = Path::new("/data/wallets/a-b.c/hotkeys/My_Key");
        let name = "BT_PW__DATA_WALLETS_A-B_C_HOTKEYS_MY_KEY";
        assert_eq!(Password::variable_of(path), name);
        let password = Password::from_variable(name, "ITstIjI8K2QpOzMsMmEuLTEgNi04").unwrap();
        assert_eq!(password.0.as_slice(), PASSWORD.as_bytes());
        assert!(Password::from_variable(name, "plain text").is_err());
    }

    #[test]
    fn a_password_is_never_printed() {
        assert_eq!(format!("{:?}", Password::new(PASSWORD)), "Password(..)");
    }

    #[test]
    fn an_ed25519_key_is_read_by_its_crypto_type() {
        let pair = read_hotkey(&file("hotkey-ed25519.json")).unwrap();
        assert_eq!(pair.hotkey().to_string(), "5DFJF7tY4bpbpcKPJcBTQaKuCDEPCpiz8TRjpmLeTtweqmXL");
    }

    #[test]
    fn a_private_key_is_sufficient() {
        let pair = read_hotkey(&file("hotkey-uri.json")).unwrap();
        assert_eq!(pair.hotkey().to_string(), "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY");
        assert!(verify(&pair.hotkey(), b"message", &pair.sign(b"message")));
    }
}
