//! SHA-256 checksums of streams, in hexadecimal.

use std::io::{self, Read};

use digest_io::HashReader;
use sha2::Sha256;

/// A reader that computes the checksum of what passes through it.
pub(crate) type Hashing<R> = HashReader<Sha256, R>;

pub(crate) fn sha256(input: impl Read) -> io::Result<String> {
    let mut hashing = Hashing::new(input);
    io::copy(&mut hashing, &mut io::sink())?;
    Ok(hex::encode(hashing.finalize()))
}
