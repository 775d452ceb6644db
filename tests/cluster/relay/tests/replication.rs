//! A floor is only as good as the work that it really does.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test")]

mod example;

use core::time::Duration;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

/// A leader with two followers, and a connection to it.
struct Relays {
    processes: Vec<Child>,
    directory: PathBuf,
    leader: TcpStream,
}

impl Relays {
    fn start(mode: &str, name: &str) -> Self {
        let name = format!("relay-{name}-{mode}-{}", std::process::id());
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        fs::create_dir(&directory).unwrap();
        let mut processes = Vec::new();
        let mut start = |followers: &[String]| {
            let mut command = example::command("relay");
            command.arg(mode).arg(directory.join(processes.len().to_string())).args(followers);
            processes.push(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
            let output = processes.last_mut().unwrap().stdout.take().unwrap();
            BufReader::new(output).lines().next().unwrap().unwrap()
        };
        let followers = [start(&[]), start(&[])];
        let leader = TcpStream::connect(format!("127.0.0.1:{}", start(&followers))).unwrap();
        leader.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        Self { processes, directory, leader }
    }

    /// Returns the acknowledged position.
    fn send(&mut self, batch: &[u8]) -> io::Result<u64> {
        let mut position = [0; 8];
        self.leader.write_all(batch)?;
        self.leader.read_exact(&mut position).map(|()| u64::from_be_bytes(position))
    }

    fn all_have(&self, expected: &[u8]) -> bool {
        (0..3).all(|index| fs::read(self.directory.join(index.to_string())).unwrap() == expected)
    }
}

impl Drop for Relays {
    fn drop(&mut self) {
        for process in &mut self.processes {
            process.kill().unwrap();
            process.wait().unwrap();
        }
        fs::remove_dir_all(&self.directory).unwrap();
    }
}

fn batch(byte: u8, len: u32) -> Vec<u8> {
    let covered = vec![byte; len as usize];
    let crc = crc32c::crc32c(&covered).to_be_bytes();
    [&[0; 8][..], &(len + 9).to_be_bytes(), &[0, 0, 0, 0, 2], &crc, &covered].concat()
}

#[test]
fn an_acknowledged_batch_is_in_all_three_files() {
    for mode in ["push", "pull"] {
        let (mut relays, mut sent) = (Relays::start(mode, "intact"), Vec::new());
        for batch in [batch(1, 16_000), batch(2, 40), batch(3, 900_000), batch(4, 16_000)] {
            sent.extend_from_slice(&batch);
            assert_eq!(relays.send(&batch).unwrap(), sent.len() as u64);
            assert!(relays.all_have(&sent), "{mode}");
        }
    }
}

#[test]
fn a_corrupt_batch_is_neither_stored_nor_acknowledged() {
    for mode in ["push", "pull"] {
        let (mut relays, intact) = (Relays::start(mode, "corrupt"), batch(1, 100));
        relays.send(&intact).unwrap();
        let mut corrupt = intact.clone();
        corrupt[60] ^= 1;
        assert_eq!(relays.send(&corrupt).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert!(relays.all_have(&intact), "{mode}");
    }
}
