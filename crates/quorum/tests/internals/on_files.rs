//! A node's disk on files: against the disk in memory, and with torn and damaged files.

use super::example::simulation::disk::MemoryDisk;
use super::example::simulation::state::CheckedState;
use super::example::simulation::{SETTINGS, format};
use super::files::FileDisk;
use super::host::storage::{Disk, bootstrap, voter_node};
use super::host::{Host, Result, Settings};
use crate::choices::Choices;
use crate::seed::seed;
use bytes::Bytes;
use kafka_coordination::kraft::log::{MetadataBatches, decode_log_batches, encode_data_batch};
use kafka_coordination::kraft::message::LogBatch;
use kafka_coordination::kraft::voters::VoterSet;
use kafka_coordination::{Clock, ManualClock, RequestId, SeededRandom, Timestamp};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

const NOW: Timestamp = Timestamp::from_millis(0);
const FIRST_SEGMENT: &str = "00000000000000000000.log";
const TOPIC_COUNT: usize = 3;

struct Directory(PathBuf);

impl Directory {
    fn new(name: &str) -> Self {
        let name = format!("quorum-files-{}-{name}", std::process::id());
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = fs::read_dir(&self.0).unwrap().map(|entry| entry.unwrap().path());
        paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    }

    fn restore(&self, files: &BTreeMap<PathBuf, Vec<u8>>) {
        fs::remove_dir_all(&self.0).unwrap();
        fs::create_dir(&self.0).unwrap();
        for (path, bytes) in files {
            fs::write(path, bytes).unwrap();
        }
    }

    /// Starts the only voter, creates topics, and returns the number of its topics.
    fn run(&self, names: impl IntoIterator<Item = usize>) -> Result<usize> {
        let (disk, mut clock) = (FileDisk::open(&self.0)?, ManualClock::new(NOW));
        let settings = Settings { records_per_snapshot: 5, ..SETTINGS };
        let (state, random) = (CheckedState::default(), SeededRandom::new(0));
        let mut host = Host::start(settings, &["a:1".parse()?], state, disk, random, &clock)?;
        for name in names {
            host.submit(RequestId(0), format!("create {name}").into(), clock.monotonic());
            clock.advance(100);
            host.replica.handle_timeout(&mut host.random, clock.monotonic());
            host.execute_effects(&clock)?;
            while host.has_steps() {
                host.step(&clock)?;
            }
        }
        Ok(host.state.topics.len())
    }

    /// The voter has a snapshot, and a topic after it.
    fn with_topics(name: &str) -> Result<Self> {
        let directory = Self::new(name);
        let mut disk = FileDisk::open(&directory.0)?;
        let node = format(&mut disk, ("c", 1), "a:1".parse()?, &mut SeededRandom::new(0))?;
        bootstrap(&mut disk, VoterSet::new([voter_node(&node)]), NOW)?;
        drop(disk);
        assert_eq!(directory.run(0..TOPIC_COUNT)?, TOPIC_COUNT);
        Ok(directory)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).unwrap();
    }
}

fn batches(disk: &impl Disk, mut from: i64) -> Result<Vec<LogBatch>> {
    let mut all = Vec::new();
    loop {
        let bytes = disk.read_log(from)?;
        let read = decode_log_batches(&bytes).collect::<Result<Vec<_>, _>>()?;
        let Some(last) = read.last() else { return Ok(all) };
        from = last.last_offset + 1;
        all.extend(read);
    }
}

#[test]
fn the_log_on_files_is_that_in_memory() -> Result<()> {
    let seed = seed();
    let (directory, mut choices) = (Directory::new("model"), Choices::new(seed));
    let (mut files, mut memory) = (FileDisk::open(&directory.0)?, MemoryDisk::new(seed));
    // The base offset of each batch, and the end offset.
    let mut offsets = vec![0];
    for step in 0..40 {
        // A segment is full after two of the large batches.
        let sizes: &[usize] = if step % 10 == 0 { &[2 << 20; 5] } else { &[1, 300_000] };
        for &size in sizes {
            let value = vec![step; size];
            let mut bytes = Vec::new();
            encode_data_batch(offsets[offsets.len() - 1], 1, NOW, [&value; 2], &mut bytes)?;
            let bytes = Bytes::from(bytes);
            let batch = decode_log_batches(&bytes).next().unwrap()?;
            files.append(&batch, &bytes)?;
            memory.append(&batch, &bytes)?;
            offsets.push(batch.last_offset + 1);
        }
        let index = choices.below(offsets.len());
        match choices.below(3) {
            0 => {
                files.truncate_log(offsets[index])?;
                memory.truncate_log(offsets[index])?;
                offsets.truncate(index + 1);
            }
            1 => {
                while files.delete_segment_before(offsets[index])? {}
                while memory.delete_segment_before(offsets[index])? {}
                offsets.drain(..index);
            }
            _ => {
                drop(files);
                files = FileDisk::open(&directory.0)?;
            }
        }
        let from = choices.pick(&offsets) + choices.pick(&[0, 1]);
        assert!(batches(&files, from)? == batches(&memory, from)?, "the seed {seed}");
        let read = files.read_log(from)?;
        assert!(read.len() <= 1 << 20 || decode_log_batches(&read).count() == 1);
    }
    while files.delete_segment_before(i64::MAX)? {}
    assert_eq!(directory.files().len(), 0);
    Ok(())
}

#[test]
fn a_torn_write_is_cut_off() -> Result<()> {
    let directory = Directory::with_topics("torn")?;
    let intact = directory.files();
    let end_offset = FileDisk::open(&directory.0)?.synced_end_offset()?;
    let mut batch = Vec::new();
    encode_data_batch(end_offset, 1, NOW, ["create torn"], &mut batch)?;
    for tail in [&batch[..5], &batch[..batch.len() - 1], &[0; 100], &[0xff; 100]] {
        let mut files = intact.clone();
        files.get_mut(&directory.0.join(FIRST_SEGMENT)).unwrap().extend(tail);
        directory.restore(&files);
        assert_eq!(directory.run([TOPIC_COUNT])?, TOPIC_COUNT + 1);
        assert_eq!(directory.run([])?, TOPIC_COUNT + 1);
    }
    Ok(())
}

/// Each file is deleted, and is cut or changed at random places.
#[test]
fn a_damaged_node_has_all_its_topics_or_refuses_to_start_and_changes_nothing() -> Result<()> {
    let directory = Directory::with_topics("damaged")?;
    let intact = directory.files();
    let mut choices = Choices::new(seed());
    // The directory id has no checksum, but a node with another one is no voter.
    let is_identity = |path: &PathBuf| path.ends_with("identity");
    for (path, bytes) in &intact {
        let mut damaged = vec![None];
        for _ in 0..20 {
            let (mut changed, index) = (bytes.clone(), choices.below(bytes.len()));
            changed[index] ^= if is_identity(path) { 0x80 } else { 1 << choices.below(8) };
            damaged.extend([Some(changed), Some(bytes[..index].to_vec())]);
        }
        // No checksum covers the base offset of a batch.
        let mut position = 0;
        for batch in MetadataBatches::new(bytes).flatten() {
            let mut changed = bytes.clone();
            changed[position] ^= 0x80;
            damaged.push(Some(changed));
            position += batch.bytes.len();
        }
        for content in damaged {
            let mut files = intact.clone();
            files.remove(path);
            files.extend(content.clone().map(|content| (path.clone(), content)));
            directory.restore(&files);
            match directory.run([]) {
                Ok(count) => assert_eq!(count, TOPIC_COUNT, "{path:?} is {content:?}"),
                Err(error) => assert!(directory.files() == files, "{path:?}: {error}"),
            }
        }
    }
    Ok(())
}

#[test]
fn a_directory_is_used_by_one_node_and_formatted_once() -> Result<()> {
    let directory = Directory::with_topics("used")?;
    let mut disk = FileDisk::open(&directory.0)?;
    let refusal = directory.run([]).unwrap_err().to_string();
    assert!(refusal.contains("another process may use it"), "{refusal}");
    assert!(format(&mut disk, ("c", 1), "a:1".parse()?, &mut SeededRandom::new(0)).is_err());
    let node = voter_node(&disk.identity()?.unwrap().node);
    for (voters, why) in [(vec![], "is not among the first voters"), (vec![node], "has run before")]
    {
        let refusal = bootstrap(&mut disk, VoterSet::new(voters), NOW).unwrap_err().to_string();
        assert!(refusal.contains(why), "{refusal}");
    }
    Ok(())
}

#[test]
fn a_marked_directory_stays_as_it_is_until_its_marker_is_deleted() -> Result<()> {
    let directory = Directory::with_topics("marked")?;
    let mut disk = FileDisk::open(&directory.0)?;
    disk.mark_diverged();
    let marked = directory.files();
    let voters = VoterSet::new([voter_node(&disk.identity()?.unwrap().node)]);
    let formatted = format(&mut disk, ("c", 1), "a:1".parse()?, &mut SeededRandom::new(0));
    let bootstrapped = bootstrap(&mut disk, voters, NOW);
    drop(disk);
    for result in [formatted.map(drop), bootstrapped, directory.run([]).map(drop)] {
        let refusal = result.unwrap_err().to_string();
        assert!(refusal.contains("the file `diverged`"), "{refusal}");
    }
    assert!(directory.files() == marked);
    fs::remove_file(directory.0.join("diverged"))?;
    assert_eq!(directory.run([])?, TOPIC_COUNT);
    Ok(())
}

#[test]
fn a_node_waits_until_it_can_store_its_marker() -> Result<()> {
    let directory = Directory::new("unwritable");
    // Each file is written under this name first.
    let obstacle = directory.0.join("temporary");
    fs::create_dir(&obstacle)?;
    let mut disk = FileDisk::open(&directory.0)?;
    let marking = thread::spawn(move || disk.mark_diverged());
    thread::sleep(Duration::from_millis(200));
    assert!(!marking.is_finished());
    fs::remove_dir(obstacle)?;
    marking.join().unwrap();
    assert!(FileDisk::open(&directory.0)?.is_diverged()?);
    Ok(())
}

#[test]
fn a_directory_stays_locked_until_the_thread_of_its_flush_has_ended() -> Result<()> {
    let directory = Directory::with_topics("flushing")?;
    let mut disk = FileDisk::open(&directory.0)?;
    let (release, released) = mpsc::channel();
    disk.flush_in_background(move || released.recv().unwrap())?;
    disk.start_flush(1)?;
    let dropping = thread::spawn(move || drop(disk));
    thread::sleep(Duration::from_millis(200));
    assert!(FileDisk::open(&directory.0).is_err());
    release.send(())?;
    dropping.join().unwrap();
    assert_eq!(FileDisk::open(&directory.0)?.synced_end_offset()?, 1);
    Ok(())
}

#[test]
fn a_start_deletes_an_unfinished_download_and_no_file_of_the_host() -> Result<()> {
    let directory = Directory::with_topics("download")?;
    let paths =
        ["quorum-snapshot-download", "store.part", "download"].map(|it| directory.0.join(it));
    paths.iter().try_for_each(|path| fs::write(path, "bytes"))?;
    assert_eq!(directory.run([])?, TOPIC_COUNT);
    assert_eq!(paths.map(|path| path.exists()), [false, true, true]);
    Ok(())
}
