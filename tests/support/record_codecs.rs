//! The compression libraries as a `StreamCodec`, and a decoder of records. Without the feature
//! `codecs` there is only gzip, which needs no C compiler.

use crate::stored_log::{OwnedRecord, encode_batch, encode_records};
use kafka_coordination::log::{BatchSummary, Decoder, StreamCodec};
use kafka_coordination::producer::{BatchHeader, Compression, RecordBatch, TimestampType};
use std::io::{self, Read, Write};

#[cfg(not(feature = "codecs"))]
pub(crate) const COMPRESSIONS: [Compression; 2] = [Compression::None, Compression::Gzip];
#[cfg(feature = "codecs")]
pub(crate) const COMPRESSIONS: [Compression; 5] = [
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Codecs {
    /// How many bytes a decoder returns at a time.
    pub(crate) chunk_bytes: u64,
    pub(crate) record_bytes_max: usize,
}

/// Its chunks end within the fields of a record.
pub(crate) const CODECS: Codecs = Codecs { chunk_bytes: 13, record_bytes_max: 1 << 20 };

fn reader(compression: Compression, bytes: &[u8]) -> io::Result<Box<dyn Read + '_>> {
    Ok(match compression {
        Compression::None => Box::new(bytes),
        Compression::Gzip => Box::new(flate2::bufread::GzDecoder::new(bytes)),
        #[cfg(feature = "codecs")]
        Compression::Snappy => {
            Box::new(io::Cursor::new(snap::raw::Decoder::new().decompress_vec(bytes)?))
        }
        #[cfg(feature = "codecs")]
        Compression::Lz4 => Box::new(lz4::Decoder::new(bytes)?),
        #[cfg(feature = "codecs")]
        Compression::Zstd => Box::new(zstd::Decoder::with_buffer(bytes)?),
        _ => panic!("{compression:?} is not among the compressions"),
    })
}

pub(crate) fn compress(compression: Compression, bytes: &[u8]) -> Vec<u8> {
    match compression {
        Compression::None => bytes.to_vec(),
        Compression::Gzip => {
            let mut encoder =
                flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            encoder.write_all(bytes).unwrap();
            encoder.finish().unwrap()
        }
        #[cfg(feature = "codecs")]
        Compression::Snappy => snap::raw::Encoder::new().compress_vec(bytes).unwrap(),
        #[cfg(feature = "codecs")]
        Compression::Lz4 => {
            let mut encoder = lz4::EncoderBuilder::new().build(Vec::new()).unwrap();
            encoder.write_all(bytes).unwrap();
            let (frame, result) = encoder.finish();
            result.unwrap();
            frame
        }
        #[cfg(feature = "codecs")]
        Compression::Zstd => zstd::encode_all(bytes, 1).unwrap(),
        _ => panic!("{compression:?} is not among the compressions"),
    }
}

impl StreamCodec for Codecs {
    fn decompress<'a>(&'a self, compression: Compression, compressed: &'a [u8]) -> Decoder<'a> {
        let mut reader = reader(compression, compressed);
        Box::new(move |out| {
            let reader = reader.as_mut().map_err(|error| error.to_string())?;
            let read = reader.take(self.chunk_bytes).read_to_end(out);
            read.map(|bytes| bytes > 0).map_err(|error| error.to_string())
        })
    }

    fn compress(
        &self,
        compression: Compression,
        mut out: Vec<u8>,
        fill: &mut dyn FnMut(&mut Vec<u8>) -> bool,
    ) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        while fill(&mut bytes) {}
        out.extend(compress(compression, &bytes));
        Ok(out)
    }

    fn record_bytes_max(&self) -> usize {
        self.record_bytes_max
    }
}

/// A batch of these records, compressed as the header says.
pub(crate) fn encode(header: &BatchHeader, records: &[OwnedRecord]) -> Vec<u8> {
    encode_batch(header, &compress(header.compression, &encode_records(header, records)))
}

fn varint(bytes: &mut &[u8]) -> i64 {
    let len = bytes.iter().position(|byte| *byte < 0x80).unwrap() + 1;
    let digits = bytes.split_off(..len).unwrap().iter().rev();
    let bits = digits.fold(0, |bits, byte| bits << 7 | u64::from(byte & 0x7f));
    (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()
}

fn field(bytes: &mut &[u8]) -> Option<Vec<u8>> {
    let len = usize::try_from(varint(bytes)).ok()?;
    Some(bytes.split_off(..len).unwrap().to_vec())
}

/// The records of a batch, which must be valid.
pub(crate) fn decode(batch: &RecordBatch<'_>) -> Vec<OwnedRecord> {
    batch.check_checksum().unwrap();
    let (header, mut bytes) = (batch.header(), Vec::new());
    let mut reader =
        reader(header.compression, &batch.bytes()[BatchSummary::HEADER_BYTES..]).unwrap();
    reader.read_to_end(&mut bytes).unwrap();
    let mut rest = &bytes[..];
    let record = |_| {
        let bytes = field(&mut rest).unwrap();
        let fields = &mut &bytes[1..];
        let timestamp = header.base_timestamp.as_millis() + varint(fields);
        let record = OwnedRecord {
            timestamp: match header.timestamp_type {
                TimestampType::CreateTime => timestamp,
                TimestampType::LogAppendTime => header.max_timestamp.as_millis(),
            },
            offset: header.base_offset + varint(fields),
            key: field(fields),
            value: field(fields),
            headers: (0..varint(fields)).map(|_| (field(fields).unwrap(), field(fields))).collect(),
        };
        assert!(fields.is_empty());
        record
    };
    let records = (0..header.count).map(record).collect();
    assert!(rest.is_empty());
    records
}

/// The delete horizon of a batch.
pub(crate) fn horizon(batch: &RecordBatch<'_>) -> Option<i64> {
    (batch.bytes()[22] & 1 << 6 != 0).then_some(batch.header().base_timestamp.as_millis())
}
