//! Helpers for persistent files: writes that survive a power failure, and format version checks.
//!
//! A reader checks the version before it decodes anything else, so that a newer file is not reported as damaged. A file
//! without a version is version 1.

use std::borrow::Cow;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use encoding_rs::{Encoding, UTF_8};

/// Converts a file that an editor has saved with a byte order mark, in UTF-8 or UTF-16, to plain UTF-8. Invalid bytes
/// are left to the caller's parser, and so is binary content, such as an encrypted key.
pub fn to_utf8(content: &[u8]) -> Cow<'_, [u8]> {
    let (encoding, mark) = Encoding::for_bom(content).unwrap_or((UTF_8, 0));
    match encoding.decode_without_bom_handling_and_without_replacement(&content[mark..]) {
        Some(Cow::Owned(converted)) => Cow::Owned(converted.into_bytes()),
        _ => Cow::Borrowed(&content[mark..]),
    }
}

/// The error for a file that a newer release wrote in an unsupported format version. The file must be left untouched.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{}` has version {found}, but this program reads only versions up to {supported}: keep the file, and run the release \
     that wrote it, or a newer one",
    path.display()
)]
pub struct NewerVersion {
    /// The file.
    pub path: PathBuf,
    /// Version of the file.
    pub found: u64,
    /// Newest version that this program reads.
    pub supported: u32,
}

/// Checks the format version stored in `field` of a JSON file. Invalid JSON passes this check, so that the caller's
/// decoder can report it.
///
/// # Errors
/// The version is above `supported`.
pub fn check_version(path: &Path, json: &[u8], field: &str, supported: u32) -> Result<(), NewerVersion> {
    let content: serde_json::Value = serde_json::from_slice(json).unwrap_or_default();
    match content[field].as_u64() {
        Some(found) if found > supported.into() => Err(NewerVersion { path: path.to_owned(), found, supported }),
        _ => Ok(()),
    }
}

/// Replaces a file by the concatenation of `parts`. After a kill or a power failure, the file has either its old or its new
/// content. Only this user can read the file.
///
/// # Errors
/// The file or its directory cannot be written.
pub fn write_durably(path: &Path, parts: &[&[u8]]) -> std::io::Result<()> {
    let new = path.with_extension("new");
    let mut file = OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&new)?;
    for part in parts {
        file.write_all(part)?;
    }
    file.sync_all()?;
    rename_durably(&new, path)
}

/// Renames a file or a directory within its parent directory. A power failure cannot undo the change afterwards.
///
/// # Errors
/// The path cannot be renamed, or its parent directory cannot be written.
pub fn rename_durably(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::rename(from, to)?;
    match to.parent() {
        // The parent of a bare file name is an empty path, which cannot be opened.
        Some(directory) if directory.as_os_str().is_empty() => File::open(".")?.sync_all(),
        Some(directory) => File::open(directory)?.sync_all(),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_text_with_a_byte_order_mark_is_converted() {
        let cases: [(&[u8], &[u8]); 5] = [
            (b"\xef\xbb\xbfa", b"a"),
            (b"\xff\xfea\0\xe9\0", "aé".as_bytes()),
            (b"\xfe\xff\0a", b"a"),
            (b"caf\xe9", b"caf\xe9"),
            (b"\xef\xbb\xbf$NACL\xff\0", b"$NACL\xff\0"),
        ];
        for (saved, expected) in cases {
            assert_eq!(to_utf8(saved), expected);
        }
    }

    #[test]
    fn only_a_newer_version_is_refused() {
        let check = |json: &str| check_version(Path::new("a.json"), json.as_bytes(), "version", 2);
        for json in ["{}", r#"{"version": 2}"#, r#"{"other": 3}"#, "[3]", "{"] {
            assert_eq!(check(json), Ok(()), "{json}");
        }
        let error = check(r#"{"version": 3}"#).unwrap_err().to_string();
        assert!(error.starts_with("`a.json` has version 3") && error.contains("keep the file"), "{error}");
    }

    #[test]
    fn file_in_the_working_directory_is_written() {
        std::env::set_current_dir(std::env::temp_dir()).unwrap();
        let name = PathBuf::from(format!("mycelium-bare-name-{}", std::process::id()));
        let result = write_durably(&name, &[b"a", b"b"]);
        let content = std::fs::read(&name).unwrap();
        std::fs::remove_file(&name).unwrap();
        result.unwrap();
        assert_eq!(content, b"ab");
    }
}
