//! The least that a replica does for a record batch: it receives it, verifies its checksum, appends
//! it to a file, and acknowledges it with the file's length once its followers have.
//!
//! `relay push|pull FILE [FOLLOWER_PORT]...` prints its port, and serves one connection until that
//! closes. With `push` it forwards the batch that it has received. With `pull` a follower's
//! acknowledgement is also its fetch, as in Kafka, and gets the file's bytes from that position on.

use core::error::Error;
use core::net::Ipv4Addr;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

const USAGE: &str = "usage: relay push|pull FILE [FOLLOWER_PORT]...";
/// The base offset and the length of a batch.
const PREFIX_BYTES: usize = 12;
/// The position of the checksum, which covers all that follows it.
const CRC_POSITION: usize = 17;
const MAX_BATCH_BYTES: usize = 1 << 20;

struct Follower {
    stream: TcpStream,
    /// The length of its file.
    position: u64,
}

impl Follower {
    fn await_position(&mut self) -> io::Result<()> {
        let mut position = [0; 8];
        self.stream.read_exact(&mut position)?;
        self.position = u64::from_be_bytes(position);
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let is_pulled = match arguments.next().as_deref() {
        Some("push") => false,
        Some("pull") => true,
        _ => return Err(USAGE.into()),
    };
    let mut log = File::create_new(arguments.next().ok_or(USAGE)?)?;
    let mut followers = Vec::new();
    for port in arguments {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port.parse()?))?;
        stream.set_nodelay(true)?;
        followers.push(Follower { stream, position: 0 });
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    println!("{}", listener.local_addr()?.port());
    let (sender, _) = listener.accept()?;
    sender.set_nodelay(true)?;

    let mut input = BufReader::new(&sender);
    let (mut buffer, mut end) = (vec![0; MAX_BATCH_BYTES], 0);
    while !input.fill_buf()?.is_empty() {
        let batch = receive(&mut input, &mut buffer)?;
        log.write_all(batch)?;
        end += batch.len() as u64;
        for follower in &mut followers {
            if is_pulled {
                read_last_batch(&log, batch, follower.position)?;
            }
            follower.stream.write_all(batch)?;
        }
        followers.iter_mut().try_for_each(Follower::await_position)?;
        if followers.iter().any(|follower| follower.position != end) {
            return Err("a follower has other batches".into());
        }
        (&sender).write_all(&end.to_be_bytes())?;
    }
    Ok(())
}

/// Reads the next batch, and verifies its checksum.
fn receive<'a>(
    input: &mut impl Read,
    buffer: &'a mut [u8],
) -> Result<&'a mut [u8], Box<dyn Error>> {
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

#[cfg(unix)]
fn read_last_batch(log: &File, batch: &mut [u8], position: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::read_exact_at(log, batch, position)
}

/// The read leaves the cursor at the end of the log, where the next write needs it.
#[cfg(not(unix))]
fn read_last_batch(mut log: &File, batch: &mut [u8], position: u64) -> io::Result<()> {
    io::Seek::seek(&mut log, io::SeekFrom::Start(position))?;
    log.read_exact(batch)
}
