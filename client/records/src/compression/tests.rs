//! Each codec round-trips and works with other implementations. Truncated or corrupt data is rejected.

use std::io::{Read, Write};

use bytes::Bytes;
use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
use proptest::prelude::*;

use super::{Codec, Compression};

/// More than all that is opened here.
const LIMIT: usize = 1 << 20;

/// Data of up to some blocks, in which runs that compress follow runs that do not.
fn data() -> impl Strategy<Value = Vec<u8>> {
    let run = (any::<u64>(), 0..70_000usize, any::<bool>()).prop_map(|(seed, size, is_noise)| {
        let mut state = seed;
        let noise = std::iter::repeat_with(move || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 56) as u8
        });
        let run: Vec<u8> = match is_noise {
            true => noise.take(size).collect(),
            false => vec![seed as u8; size],
        };
        run
    });
    proptest::collection::vec(run, 0..5).prop_map(|runs| runs.concat())
}

/// Frames as others may write them.
fn frames() -> impl Strategy<Value = FrameInfo> {
    let sizes = [BlockSize::Max64KB, BlockSize::Max256KB, BlockSize::Max4MB];
    (proptest::sample::select(sizes.to_vec()), any::<bool>()).prop_map(|(size, checks_blocks)| {
        FrameInfo::new()
            .block_mode(BlockMode::Independent)
            .block_size(size)
            .block_checksums(checks_blocks)
            .content_checksum(true)
    })
}

fn frame(info: FrameInfo, data: &[u8]) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

fn compress(codec: Codec, data: &[u8]) -> Bytes {
    let mut out = Vec::new();
    codec.compress_into(data, &mut out).unwrap();
    Bytes::from(out)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn data_of_many_blocks_reads_back(data in data()) {
        for compression in Compression::ALL {
            let packed = compress(compression.into(), &data);
            let opened = compression.decompress(&packed, LIMIT).unwrap();
            prop_assert!(opened == data, "{:?}", compression);
        }
    }

    #[test]
    fn others_read_our_lz4_frames(data in data(), level in 1..=17) {
        let codec = Codec { compression: Compression::Lz4, level: Some(level) };
        let mut opened = Vec::new();
        FrameDecoder::new(&compress(codec, &data)[..]).read_to_end(&mut opened).unwrap();
        prop_assert!(opened == data);
    }

    #[test]
    fn lz4_frames_of_others_are_read(data in data(), info in frames()) {
        let frame = Bytes::from(frame(info, &data));
        prop_assert!(Compression::Lz4.decompress(&frame, LIMIT).unwrap() == data);
    }

    #[test]
    fn an_lz4_frame_without_its_end_is_rejected(data in data(), cut: prop::sample::Index) {
        let frame = compress(Compression::Lz4.into(), &data);
        let cut = frame.slice(..cut.index(frame.len()));
        prop_assert!(Compression::Lz4.decompress(&cut, LIMIT).is_err());
    }

    #[test]
    fn a_changed_lz4_frame_gives_no_other_data(
        data in data(),
        info in frames(),
        at: prop::sample::Index,
        near_its_start: bool,
        flip in 1u8..,
    ) {
        let mut frame = frame(info, &data);
        let reach = if near_its_start { 16.min(frame.len()) } else { frame.len() };
        frame[at.index(reach)] ^= flip;
        if let Ok(opened) = Compression::Lz4.decompress(&Bytes::from(frame), LIMIT) {
            prop_assert!(opened == data);
        }
    }

    #[test]
    fn an_lz4_block_of_any_bytes_never_panics(block in proptest::collection::vec(any::<u8>(), 1..200)) {
        let mut frame = compress(Compression::Lz4.into(), b"").to_vec();
        let end = frame.split_off(7);
        frame.extend_from_slice(&(block.len() as u32).to_le_bytes());
        frame.extend_from_slice(&block);
        frame.extend_from_slice(&end);
        if let Ok(opened) = Compression::Lz4.decompress(&Bytes::from(frame), LIMIT) {
            prop_assert!(opened.len() <= block.len() * 255);
        }
    }
}

/// A zstd frame without a content size that declares a window of `2^(10 + exponent)` bytes.
fn zstd_stream(data: &[u8], exponent: u8) -> Bytes {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 3).unwrap();
    encoder.write_all(data).unwrap();
    let mut frame = encoder.finish().unwrap();
    assert_eq!(frame[4], 0, "the frame has a window descriptor");
    frame[5] = exponent << 3;
    Bytes::from(frame)
}

#[test]
fn a_zstd_frame_that_reaches_beyond_its_window_fails_as_with_a_new_context() {
    let mut state = 1u64;
    let noise = std::iter::repeat_with(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    });
    let mut data: Vec<u8> = noise.take(2_000).collect();
    data.resize(700_000, 0);
    data.extend_from_within(..2_000);
    let (valid, corrupt) = (zstd_stream(&data, 11), zstd_stream(&data, 7));
    // An error if a new context reports one; the same wrong bytes if it does not.
    let expected = zstd::stream::decode_all(&corrupt[..]).ok();
    assert!(expected.as_ref() != Some(&data));
    for _ in 0..2 {
        assert!(Compression::Zstd.decompress(&valid, LIMIT).unwrap() == data);
        let truncated = valid.slice(..valid.len() / 2);
        assert!(Compression::Zstd.decompress(&truncated, LIMIT).is_err());
        assert!(Compression::Zstd.decompress(&valid, LIMIT).unwrap() == data);
        let opened = Compression::Zstd.decompress(&corrupt, LIMIT).ok();
        assert!(opened.map(Vec::from) == expected);
    }
}

#[test]
fn an_lz4_block_larger_than_its_frame_allows_is_rejected_after_the_buffer_has_grown() {
    let info = FrameInfo::new().block_mode(BlockMode::Independent);
    let large = frame(info.block_size(BlockSize::Max4MB), &[7; 300_000]);
    let small_header = compress(Compression::Lz4.into(), b"");
    let relabelled = Bytes::from([&small_header[..7], &large[7..]].concat());
    let opened = Compression::Lz4.decompress(&Bytes::from(large), LIMIT);
    assert_eq!(opened.unwrap().len(), 300_000);
    assert!(Compression::Lz4.decompress(&relabelled, LIMIT).is_err());
}

#[test]
fn concatenated_streams_read_as_one() {
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Zstd] {
        let mut data = Vec::new();
        Codec::from(codec).compress_into(b"first ", &mut data).unwrap();
        Codec::from(codec).compress_into(b"second", &mut data).unwrap();
        let opened = codec.decompress(&Bytes::from(data), 100).unwrap();
        assert_eq!(opened, "first second", "{codec:?}");
    }
}

#[test]
fn raw_snappy_is_read_too() {
    let raw = snap::raw::Encoder::new().compress_vec(b"raw, as librdkafka once wrote it").unwrap();
    let opened = Compression::Snappy.decompress(&Bytes::from(raw), 100).unwrap();
    assert_eq!(opened, "raw, as librdkafka once wrote it");
}

#[test]
fn lz4_frames_that_java_cannot_read_are_rejected() {
    let linked = FrameInfo::new().block_mode(BlockMode::Linked);
    let linked = frame(linked.block_size(BlockSize::Max64KB), &[7; 1000]);
    // Another magic, and nothing but blocks.
    let own = compress(Compression::Lz4.into(), &[7; 1000]);
    let legacy = [&[0x02, 0x21, 0x4c, 0x18], &own[7..own.len() - 4]].concat();
    for frame in [linked, legacy] {
        let opened = Compression::Lz4.decompress(&Bytes::from(frame), LIMIT);
        assert!(opened.is_err());
    }
}

#[test]
fn lz4_frames_may_declare_their_content_size() {
    let info = FrameInfo::new().block_mode(BlockMode::Independent);
    let frame = Bytes::from(frame(info.content_size(Some(200_000)), &[7; 200_000]));
    let opened = Compression::Lz4.decompress(&frame, LIMIT).unwrap();
    assert_eq!(opened.len(), 200_000);
}

#[test]
fn levels_out_of_range_are_clamped() {
    for level in [i32::MIN, -1, 0, 1, 9, 22, i32::MAX] {
        for compression in Compression::ALL {
            let mut data = Vec::new();
            let codec = Codec { compression, level: Some(level) };
            codec.compress_into(&[1; 100], &mut data).unwrap();
            assert_eq!(compression.decompress(&Bytes::from(data), 100).unwrap(), vec![1; 100]);
        }
    }
}
