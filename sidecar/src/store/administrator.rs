//! The token that lets `store delete` and `snapshot restore` remove other validators' data.
//!
//! These commands use the same socket and hotkey as the subnet's code. Unlike that code, they can read the sidecar's
//! data directory, which contains the token.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use sidecar_util::random;

const FILE: &str = "store-token";

/// Returns the token, or `None` if this process cannot read one.
pub(crate) fn read_token(data_dir: &Path) -> Option<String> {
    fs::read_to_string(data_dir.join(FILE)).ok().filter(|token| token.len() == 32)
}

/// Returns the token, and creates it if necessary. An existing token is kept, so that it also works on a full volume.
pub(crate) fn ensure_token(data_dir: &Path) -> io::Result<String> {
    if let Some(token) = read_token(data_dir) {
        return Ok(token);
    }
    let token = format!("{:032x}", random::value::<u128>());
    fs::create_dir_all(data_dir)?;
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(data_dir.join(FILE))?;
    file.write_all(token.as_bytes())?;
    Ok(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_created_with_its_directory_and_replaced_only_if_it_is_incomplete() {
        let root = tempfile::tempdir().unwrap();
        let data_dir = root.path().join("data");
        let token = ensure_token(&data_dir).unwrap();
        assert_eq!((ensure_token(&data_dir).unwrap(), read_token(&data_dir)), (token.clone(), Some(token)));
        fs::write(data_dir.join(FILE), "").unwrap();
        assert_eq!(read_token(&data_dir), None);
        assert_eq!(ensure_token(&data_dir).ok(), read_token(&data_dir));
    }
}
