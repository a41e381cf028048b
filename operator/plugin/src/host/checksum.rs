//! SHA-256 checksums of streams, in hexadecimal.

use std::io::{self, Read};

use sha2::{Digest as _, Sha256};

/// A reader that computes the checksum of what passes through it.
pub(crate) struct Hashing<R>(R, Sha256);

impl<R> Hashing<R> {
    pub(crate) fn new(input: R) -> Self {
        Self(input, Sha256::new())
    }

    pub(crate) fn finish(self) -> String {
        format!("{:x}", self.1.finalize())
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.update(&buffer[..count]);
        Ok(count)
    }
}

pub(crate) fn sha256(input: impl Read) -> io::Result<String> {
    let mut hashing = Hashing::new(input);
    io::copy(&mut hashing, &mut io::sink())?;
    Ok(hashing.finish())
}
