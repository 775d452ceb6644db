//! The warnings and errors of all nodes in this process. A node logs on its own threads, which only
//! the one global subscriber reaches. So a test finds its lines by a text that no other test causes.

use crate::cluster::wait_until;
use std::io::{self, Write};
use std::sync::{Mutex, Once};
use std::time::Instant;

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct Writer;

impl Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LINES.lock().unwrap().push(String::from_utf8_lossy(line).into());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) struct Warnings {
    began_at: Instant,
    earlier_count: usize,
}

impl Warnings {
    pub(crate) fn from_now() -> Self {
        static INSTALL: Once = Once::new();
        INSTALL.call_once(|| {
            let log = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
            log.with_ansi(false).with_writer(|| Writer).init();
        });
        Self { began_at: Instant::now(), earlier_count: LINES.lock().unwrap().len() }
    }

    /// The number of lines that have all of these texts.
    pub(crate) fn count(&self, texts: &[&str]) -> usize {
        let lines = &LINES.lock().unwrap()[self.earlier_count..];
        lines.iter().filter(|line| texts.iter().all(|text| line.contains(text))).count()
    }

    /// How often a warning that comes at most once in ten seconds can have come.
    pub(crate) fn most_of_one_kind(&self) -> usize {
        1 + usize::try_from(self.began_at.elapsed().as_secs() / 10).unwrap()
    }

    /// Waits for such a line, and asserts that it is rare.
    #[track_caller]
    pub(crate) fn await_rare(&self, texts: &[&str]) {
        wait_until(&format!("a warning has {texts:?}"), || self.count(texts) > 0);
        let count = self.count(texts);
        assert!(count <= self.most_of_one_kind(), "{count} warnings have {texts:?}");
    }
}
