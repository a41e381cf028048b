//! The codec of all generated clients and services: that of tonic, with smaller buffers.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// Initial size of the two buffers of a call. With tonic's 8 KiB, every call takes the slow path of the allocator.
const BUFFER_BYTES: usize = 512;

/// Size after which a stream sends the messages that it has collected. This is tonic's default.
const BATCH_BYTES: usize = 32 * 1024;

/// Sends messages of the type `T`, and receives messages of the type `U`.
#[derive(Default)]
pub(crate) struct SmallCodec<T, U>(PhantomData<(T, U)>);

impl<T: Message + 'static, U: Message + Default + 'static> Codec for SmallCodec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, BATCH_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER_BYTES, BATCH_BYTES))
    }
}
