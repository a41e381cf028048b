//! Encodes any byte range of a watch event without copying the whole event. This relies on protobuf allowing fields in
//! any order.

use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use sidecar_etcd_api::mvccpb;
use sidecar_etcd_api::mvccpb::event::EventType;
use sidecar_store::keyspace::{Event, KeyValueRef};

/// Protobuf field numbers in `WatchResponse`, `Event` and `KeyValue`. The tag of each field is encoded in one byte.
const EVENTS: u32 = 11;
const KV: u32 = 2;
const PREV_KV: u32 = 3;
const KEY: u32 = 1;
const VALUE: u32 = 5;

/// An event as a field of a `WatchResponse`.
pub(crate) struct EncodedEvent<'a> {
    /// The event without its `kv` and `prev_kv` fields.
    rest: mvccpb::Event,
    current: KeyValueRef<'a>,
    previous: Option<KeyValueRef<'a>>,
}

impl<'a> EncodedEvent<'a> {
    pub(crate) fn new(event: &Event<'a>, prev_kv: bool) -> Self {
        let kind = if event.is_deletion() { EventType::Delete } else { EventType::Put };
        let (current, previous) = event.borrowed();
        let rest = mvccpb::Event { r#type: kind.into(), kv: None, prev_kv: None };
        Self { rest, current, previous: previous.filter(|_| prev_kv) }
    }

    /// Size of the field, in bytes.
    pub(crate) fn len(&self) -> usize {
        field_len(self.content_len())
    }

    /// Appends the encoded event to `out`, skipping its first `offset` bytes, and stopping when `out` has `max` bytes.
    pub(crate) fn write(&self, mut offset: usize, out: &mut Vec<u8>, max: usize) {
        let mut append = |bytes: &[u8]| {
            let rest = bytes.get(offset..).unwrap_or_default();
            out.extend_from_slice(&rest[..rest.len().min(max - out.len())]);
            offset = offset.saturating_sub(bytes.len());
        };
        let mut heads = Vec::with_capacity(64);
        start_field(EVENTS, self.content_len(), &mut heads);
        self.rest.encode_raw(&mut heads);
        for (number, entry) in self.entries() {
            start_field(number, entry_len(entry), &mut heads);
            numbers(entry).encode_raw(&mut heads);
            for (number, bytes) in [(KEY, entry.key), (VALUE, entry.value)] {
                start_field(number, bytes.len(), &mut heads);
                append(&heads);
                append(bytes);
                heads.clear();
            }
        }
    }

    fn entries(&self) -> impl Iterator<Item = (u32, KeyValueRef<'a>)> {
        [(KV, self.current)].into_iter().chain(self.previous.map(|previous| (PREV_KV, previous)))
    }

    fn content_len(&self) -> usize {
        self.rest.encoded_len() + self.entries().map(|(_, entry)| field_len(entry_len(entry))).sum::<usize>()
    }
}

/// Returns the numeric fields of a key-value pair, with an empty key and value.
fn numbers(entry: KeyValueRef<'_>) -> mvccpb::KeyValue {
    let KeyValueRef { create_revision, mod_revision, version, lease, .. } = entry;
    mvccpb::KeyValue { create_revision, mod_revision, version, lease, key: Vec::new(), value: Vec::new() }
}

fn entry_len(entry: KeyValueRef<'_>) -> usize {
    numbers(entry).encoded_len() + field_len(entry.key.len()) + field_len(entry.value.len())
}

fn field_len(content: usize) -> usize {
    1 + prost::length_delimiter_len(content) + content
}

fn start_field(number: u32, content: usize, out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(content as u64, out);
}

#[cfg(test)]
mod tests {
    use sidecar_consensus::fake::put;
    use sidecar_etcd_api::etcdserverpb::WatchResponse;
    use sidecar_store::keyspace::{Delete, KeyRange, Keyspace, Operation};

    use super::*;
    use crate::protocol::convert::key_value;

    #[test]
    fn parts_of_any_size_form_the_event() {
        let (mut keyspace, all) = (Keyspace::default(), KeyRange::prefix([]));
        let delete = Operation::Delete(Delete { range: all.clone(), prev_kv: false }).into();
        for command in [put("a", ""), put("a", [7; 200]), delete] {
            keyspace.apply(command).unwrap();
        }
        for event in keyspace.events(&all, 0).unwrap() {
            let (kv, prev_kv) = (Some(key_value(event.key_value())), event.previous().map(key_value));
            let expected = [mvccpb::Event { r#type: event.is_deletion().into(), kv, prev_kv }];
            let encoded = EncodedEvent::new(&event, true);
            for step in 1..=encoded.len() {
                let mut bytes = Vec::new();
                for offset in (0..encoded.len()).step_by(step) {
                    encoded.write(offset, &mut bytes, offset + step);
                }
                assert_eq!(WatchResponse::decode(&*bytes).unwrap().events, expected);
            }
        }
    }
}
