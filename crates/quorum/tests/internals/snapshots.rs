//! When a node makes and deletes snapshots, and what it takes for a whole one.

use super::example::simulation::{Input, Quorum, SETTINGS};
use super::host::machine::{self, StateMachine};
use super::host::snapshot::{MemoryFile, SnapshotFile, SnapshotReader, SnapshotWriter, check};
use super::host::storage::Disk;
use super::host::{Result, Settings};
use bytes::Bytes;
use kafka_coordination::Timestamp;
use kafka_coordination::kraft::log::{self, SnapshotHeader, decode_log_batches};
use kafka_coordination::kraft::voters::KRaftVersion;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

fn execute(quorum: &mut Quorum, command: Vec<u8>) -> Result<()> {
    quorum.request(1, |id| Input::Command(id, command.into()));
    quorum.advance(100)
}

#[test]
fn a_node_that_restarts_within_the_retention_has_at_most_two_snapshots() -> Result<()> {
    let mut quorum =
        Quorum::new(1, &[1], Settings { snapshot_retention_ms: 60_000, ..SETTINGS }, 0)?;
    let mut latest = Vec::new();
    for _ in 0..5 {
        quorum.advance(5_000)?;
        for _ in 0..25 {
            execute(&mut quorum, "list".into())?;
            assert!(quorum.nodes[&1].disk.snapshots().len() <= 2);
        }
        latest.extend(quorum.nodes[&1].disk.snapshots().into_keys().next_back());
        quorum.crash(1)?;
        quorum.start(1)?;
    }
    assert!(latest.is_sorted_by(|earlier, later| earlier < later), "{latest:?}");
    Ok(())
}

#[test]
fn a_command_counts_as_one_record_for_each_2_kib() -> Result<()> {
    // The log begins with three records of the quorum's own.
    for (bytes, records_per_snapshot, count) in
        [(0, 23, 20), (2_048, 23, 20), (2_049, 23, 10), (1 << 20, 10_000, 20)]
    {
        let mut quorum = Quorum::new(1, &[1], Settings { records_per_snapshot, ..SETTINGS }, 0)?;
        for _ in 0..count {
            assert_eq!(quorum.nodes[&1].disk.snapshots().len(), 1, "{bytes} bytes");
            execute(&mut quorum, vec![0; bytes])?;
        }
        assert_eq!(quorum.nodes[&1].disk.snapshots().len(), 2, "{bytes} bytes");
    }
    Ok(())
}

fn writer(file: Arc<dyn SnapshotFile>) -> io::Result<SnapshotWriter> {
    let now = Timestamp::from_millis(0);
    let kraft_version = KRaftVersion::V0;
    let header = SnapshotHeader { last_contained_log_timestamp: now, kraft_version, voters: None };
    SnapshotWriter::new(file, &header, 1, now)
}

fn file_of(bytes: &[u8]) -> io::Result<Arc<dyn SnapshotFile>> {
    let file = MemoryFile::default();
    file.append(bytes)?;
    Ok(Arc::new(file))
}

/// Each part of a snapshot and each changed bit, with any part of it still to be appended.
#[test]
fn the_check_in_pieces_agrees_with_the_library() -> Result<()> {
    let mut snapshot = writer(file_of(&[])?)?;
    snapshot.write("a")?;
    let intact = snapshot.finish()?.read_at(0, usize::MAX)?;
    let mut cases = vec![intact.repeat(2), [&intact[..], &[0]].concat()];
    for index in 0..intact.len() {
        cases.extend([intact[..index].to_vec(), intact[index..].to_vec()]);
        cases.extend((0..8).map(|bit| {
            let mut changed = intact.clone();
            changed[index] ^= 1 << bit;
            changed
        }));
    }
    for (index, bytes) in cases.into_iter().map(Bytes::from).enumerate() {
        let expected =
            log::SnapshotReader::open(&bytes).and_then(log::SnapshotReader::control_records);
        let has_values =
            decode_log_batches(&bytes).all(|batch| batch.is_ok_and(|it| it.values().is_ok()));
        let expected = expected.ok().filter(|_| has_values);
        for split in [0, index % (bytes.len() + 1), bytes.len()] {
            let checked = check(file_of(&bytes[..split])?, bytes.slice(split..));
            assert_eq!(checked.ok(), expected, "{bytes:?} at {split}");
        }
    }
    Ok(())
}

/// A file in which one read or write fails, after so many others.
struct FailingFile(Arc<dyn SnapshotFile>, AtomicUsize);

impl FailingFile {
    fn access(&self) -> io::Result<&dyn SnapshotFile> {
        match self.1.fetch_sub(1, Ordering::Relaxed) {
            0 => Err(io::Error::other("a bad sector")),
            _ => Ok(&*self.0),
        }
    }
}

impl SnapshotFile for FailingFile {
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn read_at(&self, position: u64, length: usize) -> io::Result<Vec<u8>> {
        self.access()?.read_at(position, length)
    }

    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        self.access()?.append(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }
}

#[test]
fn a_node_that_cannot_read_its_download_stops_and_names_that_file() -> Result<()> {
    let mut quorum = Quorum::new(2, &[1], Settings { snapshot_retention_ms: 0, ..SETTINGS }, 0)?;
    quorum.crash(2)?;
    (0..50).try_for_each(|_| execute(&mut quorum, "list".into()))?;
    // The snapshot has one chunk, which is checked before it is written.
    quorum.node(2)?.disk.0.borrow_mut().new_draft =
        || Arc::new(FailingFile(Arc::new(MemoryFile::default()), 0.into()));
    quorum.start(2)?;
    let error = quorum.advance(10_000).unwrap_err().to_string();
    assert!(error.contains("`quorum-snapshot-download` cannot be read: a bad sector"), "{error}");
    Ok(())
}

/// A state of so many records, which ignores all errors.
struct Careless(usize);

impl StateMachine for Careless {
    fn apply(&mut self, _: i64, _: &[u8]) -> Result<Vec<u8>> {
        Ok(Vec::new())
    }

    fn snapshot(&mut self, _: i64, snapshot: &mut SnapshotWriter) -> Result<()> {
        (0..self.0).for_each(|_| drop(snapshot.write("a")));
        Ok(())
    }

    fn restore(&mut self, _: i64, snapshot: &mut SnapshotReader) -> Result<()> {
        self.0 = snapshot.flatten().count();
        Ok(())
    }
}

#[test]
fn an_error_of_the_file_stops_the_node_though_the_state_machine_ignores_it() -> Result<()> {
    let mut state = Careless(2_500);
    // The header, three batches and the footer.
    for count in 1..5 {
        let file = Arc::new(FailingFile(file_of(&[])?, count.into()));
        let error =
            machine::snapshot(&mut state, 7, writer(Arc::clone(&file) as _)?).err().unwrap();
        assert!(error.to_string().contains("a bad sector"), "{error}");
        assert_eq!(file.1.load(Ordering::Relaxed), usize::MAX, "a write follows the failure");
    }
    let intact = machine::snapshot(&mut state, 7, writer(file_of(&[])?)?)?;
    // Each batch takes two reads.
    for count in 0..=10 {
        let file = Arc::new(FailingFile(Arc::clone(&intact), count.into()));
        let mut restored = Careless(0);
        match machine::restore(&mut restored, 7, Some(file)) {
            Ok(()) => assert_eq!((count, restored.0), (10, state.0)),
            Err(error) => assert!(error.to_string().contains("cannot be read: a bad sector")),
        }
    }
    Ok(())
}
