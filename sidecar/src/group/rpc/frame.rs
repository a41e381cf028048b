//! Frames on a connection between two members. This is a wire format.

use std::io;

use bytes::Bytes;
use sidecar_consensus::FRAME_BYTES_MAX;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufWriter};
use tokio::sync::mpsc;

/// Maximum number of frames queued for sending on a connection, and also the maximum written in one batch.
pub(super) const FRAMES_MAX: usize = 64;

/// A call number and a message. On the wire, the message is preceded by the call number (eight bytes) and its length
/// (four bytes), both big-endian. A reply repeats the number of its request. A ping is an empty request with an empty
/// reply.
pub(super) type Frame = (u64, Bytes);

pub(super) async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Frame> {
    let (call, length) = (stream.read_u64().await?, stream.read_u32().await?);
    let length = usize::try_from(length).ok().filter(|length| *length <= FRAME_BYTES_MAX);
    let length = length.ok_or_else(|| io::Error::other(format!("a frame exceeds {FRAME_BYTES_MAX} bytes")))?;
    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    Ok((call, message.into()))
}

/// Writes a frame for each item in `queue` until the queue is closed. Items that are queued at the same time are
/// flushed together.
pub(super) async fn write_frames<T>(
    stream: impl AsyncWrite + Unpin,
    queue: &mut mpsc::Receiver<T>,
    mut frame: impl FnMut(T) -> Frame,
) -> io::Result<()> {
    let (mut stream, mut waiting) = (BufWriter::new(stream), Vec::new());
    while queue.recv_many(&mut waiting, FRAMES_MAX).await > 0 {
        for item in waiting.drain(..) {
            let (call, message) = frame(item);
            stream.write_u64(call).await?;
            stream.write_u32(u32::try_from(message.len()).map_err(io::Error::other)?).await?;
            stream.write_all(&message).await?;
        }
        stream.flush().await?;
    }
    Ok(())
}
