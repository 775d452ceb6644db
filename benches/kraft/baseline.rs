//! The baseline for voter sets: structs that are not validated or sorted, and share no strings.

use std::sync::Arc;

/// A voter that owns its strings.
#[derive(Clone)]
pub(crate) struct Voter {
    pub(crate) id: i32,
    pub(crate) directory_id: [u8; 16],
    pub(crate) endpoints: Vec<(String, String, u16)>,
    /// The lowest and the highest supported `kraft.version`.
    pub(crate) versions: (i16, i16),
}

/// Copies a set of shared voters, and adds one.
pub(crate) fn add(voters: &[Arc<Voter>], voter: &Arc<Voter>) -> Vec<Arc<Voter>> {
    let mut extended = Vec::with_capacity(voters.len() + 1);
    extended.extend_from_slice(voters);
    extended.push(Arc::clone(voter));
    extended
}

fn to_u8(number: usize) -> u8 {
    u8::try_from(number).expect("a small number")
}

/// Encodes a `VotersRecord`. No length may exceed 126, so that each varint is one byte.
pub(crate) fn encode(voters: &[Voter], out: &mut Vec<u8>) {
    out.extend_from_slice(&[0, 0, to_u8(voters.len() + 1)]);
    for voter in voters {
        out.extend_from_slice(&voter.id.to_be_bytes());
        out.extend_from_slice(&voter.directory_id);
        out.push(to_u8(voter.endpoints.len() + 1));
        for (name, host, port) in &voter.endpoints {
            out.push(to_u8(name.len() + 1));
            out.extend_from_slice(name.as_bytes());
            out.push(to_u8(host.len() + 1));
            out.extend_from_slice(host.as_bytes());
            out.extend_from_slice(&port.to_be_bytes());
            out.push(0);
        }
        out.extend_from_slice(&voter.versions.0.to_be_bytes());
        out.extend_from_slice(&voter.versions.1.to_be_bytes());
        out.extend_from_slice(&[0, 0]);
    }
    out.push(0);
}

/// Decodes a `VotersRecord`.
pub(crate) fn decode(bytes: &[u8]) -> Vec<Voter> {
    let mut position = 2;
    let mut take = |length: usize| {
        position += length;
        &bytes[position - length..position]
    };
    let count = usize::from(take(1)[0]) - 1;
    let mut voters = Vec::with_capacity(count);
    for _ in 0..count {
        let id = i32::from_be_bytes(take(4).try_into().expect("4 bytes"));
        let directory_id = take(16).try_into().expect("16 bytes");
        let endpoint_count = usize::from(take(1)[0]) - 1;
        let mut endpoints = Vec::with_capacity(endpoint_count);
        for _ in 0..endpoint_count {
            let mut string = || {
                let length = usize::from(take(1)[0]) - 1;
                String::from_utf8(take(length).to_vec()).expect("valid UTF-8")
            };
            let (name, host) = (string(), string());
            let port = u16::from_be_bytes(take(2).try_into().expect("2 bytes"));
            take(1);
            endpoints.push((name, host, port));
        }
        let mut version = || i16::from_be_bytes(take(2).try_into().expect("2 bytes"));
        let versions = (version(), version());
        take(2);
        voters.push(Voter { id, directory_id, endpoints, versions });
    }
    voters
}
