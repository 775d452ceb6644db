//! A reference encoder of fetch responses, to check `response_size` against.

use crate::model::read_result::ReadResult;
use kafka_coordination::TopicId;

/// A partition of a response: topic id, topic name, partition index and read result.
pub(crate) type ResponsePartition<'a> = (TopicId, Option<&'a str>, i32, &'a ReadResult);

/// The body of a response without node endpoints.
pub(crate) fn encode(
    version: i16,
    error: i16,
    session_id: i32,
    partitions: &[ResponsePartition<'_>],
) -> Vec<u8> {
    let mut body = BodyWriter { is_flexible: version >= 12, bytes: Vec::new() };
    if version >= 1 {
        body.put(&0_i32.to_be_bytes());
    }
    if version >= 7 {
        body.put(&error.to_be_bytes());
        body.put(&session_id.to_be_bytes());
    }
    let topics: Vec<_> = partitions
        .chunk_by(|left, right| if version >= 13 { left.0 == right.0 } else { left.1 == right.1 })
        .collect();
    body.put_length(topics.len());
    for topic in topics {
        if version >= 13 {
            body.put(topic[0].0.as_bytes());
        } else {
            body.put_string(topic[0].1.unwrap_or_default());
        }
        body.put_length(topic.len());
        for &(_, _, partition, read_result) in topic {
            body.put_partition(version, partition, read_result);
        }
        body.put_tagged_fields(&[]);
    }
    body.put_tagged_fields(&[]);
    body.bytes
}

struct BodyWriter {
    is_flexible: bool,
    bytes: Vec<u8>,
}

impl BodyWriter {
    fn put(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    fn put_varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.bytes.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.push(value as u8);
    }

    fn put_length(&mut self, count: usize) {
        if self.is_flexible {
            self.put_varint(count + 1);
        } else {
            self.put(&(count as i32).to_be_bytes());
        }
    }

    fn put_string(&mut self, string: &str) {
        if self.is_flexible {
            self.put_varint(string.len() + 1);
        } else {
            self.put(&(string.len() as i16).to_be_bytes());
        }
        self.put(string.as_bytes());
    }

    /// Writes the tagged fields, which end every struct in flexible versions.
    fn put_tagged_fields(&mut self, fields: &[(usize, Vec<u8>)]) {
        if self.is_flexible {
            self.put_varint(fields.len());
            for (tag, bytes) in fields {
                self.put_varint(*tag);
                self.put_varint(bytes.len());
                self.put(bytes);
            }
        }
    }

    fn put_partition(&mut self, version: i16, partition: i32, read_result: &ReadResult) {
        self.put(&partition.to_be_bytes());
        self.put(&read_result.error.code().to_be_bytes());
        self.put(&read_result.high_watermark.to_be_bytes());
        if version >= 4 {
            self.put(&read_result.high_watermark.to_be_bytes());
        }
        if version >= 5 {
            self.put(&read_result.log_start.to_be_bytes());
        }
        if version >= 4 {
            self.put_aborted_transactions(read_result.aborted_transactions);
        }
        if version >= 11 {
            self.put(&(-1_i32).to_be_bytes());
        }
        self.put_length(read_result.records as usize);
        self.put(&vec![0; read_result.records as usize]);
        let mut tagged = Vec::new();
        // Each tagged field is a struct, which ends with its own empty list of tagged fields.
        if read_result.has_diverging_epoch {
            tagged.push((0, vec![0; 4 + 8 + 1]));
        }
        if read_result.has_current_leader {
            tagged.push((1, vec![0; 4 + 4 + 1]));
        }
        if read_result.has_snapshot_id {
            tagged.push((2, vec![0; 8 + 4 + 1]));
        }
        self.put_tagged_fields(&tagged);
    }

    fn put_aborted_transactions(&mut self, aborted_transactions: Option<u32>) {
        match aborted_transactions {
            Some(count) => self.put_length(count as usize),
            None if self.is_flexible => self.put_varint(0),
            None => self.put(&(-1_i32).to_be_bytes()),
        }
        for _ in 0..aborted_transactions.unwrap_or(0) {
            self.put(&[0; 16]);
            self.put_tagged_fields(&[]);
        }
    }
}
