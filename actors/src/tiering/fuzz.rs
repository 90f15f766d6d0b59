//! The fuzz target for objects in remote storage.

use bytes::Bytes;

use super::peers::Heartbeat;
use super::span::Span;
use super::{Block, Manifest, RemoteSegment, SegmentMeta, TopicFile, envelope};

/// Reads arbitrary bytes as each kind of object, with a correct checksum. Panics if it finds a bug.
#[doc(hidden)]
pub fn fuzz_objects(data: &[u8]) {
    let framed = |head: &[u8]| {
        let bytes = [head, data].concat();
        [&bytes[..], &envelope::checksum(&bytes).to_be_bytes()[..]].concat()
    };
    if let Ok(file) = TopicFile::decode(data) {
        assert_eq!(TopicFile::decode(&file.encode()), Ok(file));
    }
    if let Ok(manifest) = Manifest::decode(&framed(b"ODMF\x01")) {
        assert!(manifest.segments_from(manifest.next_offset()).is_empty());
        assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest));
    }
    if let Ok(heartbeat) = Heartbeat::decode(&framed(b"ODHB\x01")) {
        assert_eq!(Heartbeat::decode(&heartbeat.encode()), Ok(heartbeat));
    }
    let segment = RemoteSegment { end_offset: 100, size_bytes: 200, ..RemoteSegment::default() };
    if let Ok(meta) = SegmentMeta::decode(&framed(b"ODSM\x01"), &segment) {
        for offset in 0..100 {
            let span = Span::new(&segment, &meta, offset, 100);
            assert!(span.end > offset && span.range().end <= 200);
        }
    }
    let block = Block {
        end_offset: 2,
        position: 0,
        size_bytes: data.len() as u32,
        max_timestamp: 0,
        checksum: envelope::checksum(data),
    };
    let meta = SegmentMeta { blocks: vec![block], ..SegmentMeta::default() };
    if let Ok(content) = Span::new(&segment, &meta, 0, 0).verify(Bytes::copy_from_slice(data)) {
        assert!(content.read(1, 100, 2).records.len() <= 100);
    }
}
