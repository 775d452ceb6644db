//! The formats of `docs/modules/kraft-formats.md`.
//!
//! `kraft_server` of commit `a57aeafe` has written `released`, which is never adapted: the only voter
//! after `create a` to `create e`, with `records_per_snapshot=6`.

use crate::cluster::{Cluster, Log, Result, WAIT, shut_down};
use kafka_coordination_quorum::Node;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

/// The address in the sample.
const ADDRESS: &str = "127.0.0.1:19091";

fn start_released(cluster: &Cluster) -> Result<(Node, Log)> {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/quorum/released");
    for entry in fs::read_dir(sample)? {
        let entry = entry?;
        fs::copy(entry.path(), cluster.directory(0).join(entry.file_name()))?;
    }
    cluster.edit_address(0, ADDRESS, &cluster.addresses[0])?;
    let (node, log) = cluster.start(0)?;
    node.caught_up(WAIT).wait()?;
    Ok((node, log))
}

fn exchange(mut socket: &TcpStream, request: &[u8]) -> Result<Vec<u8>> {
    socket.write_all(&[&u32::try_from(request.len())?.to_be_bytes(), request].concat())?;
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let mut response = vec![0; u32::from_be_bytes(length).try_into()?];
    socket.read_exact(&mut response)?;
    Ok(response)
}

#[test]
fn a_released_directory_opens_whole() -> Result {
    let cluster = Cluster::new(1, 0)?;
    let (node, log) = start_released(&cluster)?;
    // Three records of the snapshot, and two commands of the log.
    assert_eq!(log.commands(), ["a", "b", "c", "create d", "create e"]);
    shut_down(&[node])
}

#[test]
fn the_frames_have_their_promised_bytes() -> Result {
    let cluster = Cluster::new(2, 0)?;
    let ((leader, _), (other, _)) = (start_released(&cluster)?, cluster.start(1)?);
    let described = format!("leader 1\n{}\n", leader.status().local);
    let forward = |rest: &[u8]| [b"\xff\xfd\0\0\0\0\0\x06sample", rest].concat();
    let offset = leader.status().end_offset + 1;
    let applied =
        |offset: i64, index| [&[0][..], &offset.to_be_bytes(), &[0, 0, 0, 1, index]].concat();
    let both = [vec![0], applied(offset, b'6'), applied(offset + 1, b'7')].concat();
    let sockets =
        [TcpStream::connect(&cluster.addresses[0])?, TcpStream::connect(&cluster.addresses[1])?];
    let exchanges: [(usize, &[u8], &[u8]); 9] = [
        (0, b"\xff\xffa command", b"\x005"),
        (0, b"\xff\xfe", described.as_bytes()),
        (0, &forward(b""), &[0]),
        (0, &forward(b"\0\0\0\x01x\0\0\0\0"), &both),
        (0, b"\xff\xfd\0\0\0\0\0\x05other\0\0\0\x01x", &[1]),
        (0, b"\xff\xfd\0\x01anything", &[2]),
        (1, b"\xff\xffa command", &[1]),
        (1, b"\xff\xfe", b""),
        (1, &forward(b"\0\0\0\x01x"), &[1]),
    ];
    for (id, request, response) in exchanges {
        assert_eq!(exchange(&sockets[id], request)?, response, "{request:?}");
    }
    // Only a frame of forwarded commands may be larger than 1 MiB.
    assert!(exchange(&sockets[0], &vec![0xff; (1 << 20) + 1]).is_err());
    shut_down(&[leader, other])
}
