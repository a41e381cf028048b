//! Generates the messages, clients and services of etcd's API. It needs no `protoc`.

use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let home = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let files = protox::compile(["rpc.proto"], [home.join("proto")])?;
    let out = home.join("src");
    tonic_prost_build::configure().codec_path("crate::codec::SmallCodec").out_dir(out).compile_fds(files)?;
    Ok(())
}
