//! The program `codec` passes all records through the codec that it measures.
#![allow(clippy::unwrap_used, reason = "a test")]

mod example;

use flate2::write::GzEncoder;
use lz4_flex::frame::FrameEncoder;
use std::fs;
use std::io::Write;
use std::path::Path;

const RECORDS: [u8; 5_000] = [7; 5_000];

/// The bytes that come out for a segment of three batches with this payload, unless it fails.
fn output_bytes(codec: u8, payload: &[u8], to: Option<&str>) -> Option<usize> {
    let length = u32::try_from(49 + payload.len()).unwrap().to_be_bytes();
    let batch = [&[0; 8][..], &length, &[0; 10], &[codec], &[0; 38], payload].concat();
    let name = format!("codec-{codec}-{}", std::process::id());
    let segment = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    fs::write(&segment, batch.repeat(3)).unwrap();
    let output = example::command("codec").arg(&segment).args(to).output().unwrap();
    fs::remove_file(segment).unwrap();
    let line = String::from_utf8(output.stdout).unwrap();
    output.status.success().then(|| line.trim().split_once(' ').unwrap().1.parse().unwrap())
}

#[test]
fn each_batch_is_decompressed_whole_or_fails() {
    let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::default());
    let mut lz4 = FrameEncoder::new(Vec::new());
    gzip.write_all(&RECORDS).and_then(|()| lz4.write_all(&RECORDS)).unwrap();
    let block = snap::raw::Encoder::new().compress_vec(&RECORDS).unwrap();
    let snappy =
        [&[0; 16][..], &u32::try_from(block.len()).unwrap().to_be_bytes(), &block].concat();
    let zstd = zstd::encode_all(&RECORDS[..], 0).unwrap();
    for (codec, payload) in (1..).zip([gzip.finish().unwrap(), snappy, lz4.finish().unwrap(), zstd])
    {
        assert_eq!(output_bytes(codec, &payload, None), Some(3 * RECORDS.len()), "{codec}");
        assert_eq!(
            output_bytes(codec, payload.split_at(payload.len() / 2).0, None),
            None,
            "{codec}"
        );
    }
}

#[test]
fn each_batch_is_compressed() {
    for to in ["gzip", "snappy", "lz4", "zstd"] {
        let bytes = output_bytes(0, &RECORDS, Some(to)).unwrap();
        assert!(bytes.is_multiple_of(3) && (30..RECORDS.len()).contains(&bytes), "{to}: {bytes}");
    }
    assert_eq!(output_bytes(0, &RECORDS, Some("brotli")), None);
}
