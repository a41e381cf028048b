//! A proxy in front of a development chain that changes its responses.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread::spawn;

use sidecar_util::Endpoint;

use super::chain::Devchain;

/// Starts a proxy that replaces texts by others of the same length. It runs until the test process ends.
pub(crate) fn rewriting(chain: &Devchain, replacements: &[(&'static str, &'static str)]) -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("ws://{}", listener.local_addr().unwrap());
    let (address, replacements) = (chain.rpc().address.to_owned(), replacements.to_vec());
    spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(chain) = TcpStream::connect(&address) else { continue };
            let requests = (client.try_clone().unwrap(), chain.try_clone().unwrap());
            let replacements = replacements.clone();
            spawn(move || forward(requests, &[]));
            spawn(move || forward((chain, client), &replacements));
        }
    });
    endpoint.into()
}

fn forward((mut from, mut to): (TcpStream, TcpStream), replacements: &[(&str, &str)]) -> std::io::Result<()> {
    let (mut bytes, mut chunk) = (Vec::new(), vec![0; 1 << 16]);
    while let Ok(length @ 1..) = from.read(&mut chunk) {
        bytes.extend_from_slice(&chunk[..length]);
        let mut kept = 0;
        for (old, new) in replacements.iter().map(|(old, new)| (old.as_bytes(), new.as_bytes())) {
            while let Some(at) = bytes.windows(old.len()).position(|window| window == old) {
                bytes[at..at + old.len()].copy_from_slice(new);
            }
            // The next bytes may complete the text.
            kept = kept.max((1..old.len()).rfind(|length| bytes.ends_with(&old[..*length])).unwrap_or(0));
        }
        to.write_all(bytes.drain(..bytes.len() - kept).as_slice())?;
    }
    to.shutdown(Shutdown::Both)
}
