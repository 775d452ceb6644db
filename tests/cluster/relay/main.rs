//! The least that a replica does for a record batch: it receives it, verifies its checksum, appends
//! it to a file, forwards it to its followers, and acknowledges it with one byte once they have.
//!
//! `relay FILE [FOLLOWER_PORT]...` prints its port, and serves one connection until that closes.

use core::error::Error;
use core::net::Ipv4Addr;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

/// The base offset and the length of a batch.
const PREFIX_BYTES: usize = 12;
/// The position of the checksum, which covers all that follows it.
const CRC_POSITION: usize = 17;
const MAX_BATCH_BYTES: usize = 1 << 20;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let mut log = File::create(arguments.next().ok_or("usage: relay FILE [FOLLOWER_PORT]...")?)?;
    let mut followers = Vec::new();
    for port in arguments {
        let follower = TcpStream::connect((Ipv4Addr::LOCALHOST, port.parse()?))?;
        follower.set_nodelay(true)?;
        followers.push(follower);
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    println!("{}", listener.local_addr()?.port());
    let (sender, _) = listener.accept()?;
    sender.set_nodelay(true)?;

    let (mut input, mut buffer) = (BufReader::new(&sender), vec![0; MAX_BATCH_BYTES]);
    while !input.fill_buf()?.is_empty() {
        let batch = receive(&mut input, &mut buffer)?;
        log.write_all(batch)?;
        followers.iter_mut().try_for_each(|follower| follower.write_all(batch))?;
        followers.iter_mut().try_for_each(|follower| follower.read_exact(&mut [0]))?;
        (&sender).write_all(&[0])?;
    }
    Ok(())
}

/// Reads the next batch, and verifies its checksum.
fn receive<'a>(input: &mut impl Read, buffer: &'a mut [u8]) -> Result<&'a [u8], Box<dyn Error>> {
    let mut prefix = [0; PREFIX_BYTES];
    input.read_exact(&mut prefix)?;
    let [.., a, b, c, d] = prefix;
    let len = PREFIX_BYTES + usize::try_from(i32::from_be_bytes([a, b, c, d]))?;
    let batch = buffer.get_mut(..len).ok_or("a batch is too large")?;
    let (start, rest) = batch.split_at_mut(PREFIX_BYTES);
    start.copy_from_slice(&prefix);
    input.read_exact(rest)?;
    match batch.get(CRC_POSITION..).and_then(<[u8]>::split_first_chunk) {
        Some((crc, covered)) if crc32c::crc32c(covered) == u32::from_be_bytes(*crc) => Ok(batch),
        _ => Err("a batch is corrupt".into()),
    }
}
