//! A host of the package `kafka-coordination-quorum`, which uses each item of commit `e488468e`.

use kafka_coordination_quorum::{
    BoxError, Config, DynamicVoter, Error, ErrorKind, Node, Pending, ProposeError, SnapshotReader,
    SnapshotWriter, StateMachine, Status, bootstrap, format,
};
use std::fmt::Debug;
use std::net::TcpListener;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(120);

const _: () = {
    const fn is_shared<T: Debug + Send + Sync + Unpin + 'static>() {}
    const fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}
    const fn is_clone<T: Clone>() {}
    const fn is_error<T: std::error::Error>() {}
    is_shared::<(Config, Node, Status, Error, ErrorKind, ProposeError, Pending<()>)>();
    is_shared::<(SnapshotReader, SnapshotWriter)>();
    is_unwind_safe::<(Config, Node, Status, ErrorKind, Pending<()>)>();
    is_unwind_safe::<(SnapshotReader, SnapshotWriter)>();
    is_clone::<(Config, Node, Status, Error, ErrorKind, ProposeError)>();
    is_error::<Error>();
    is_error::<ProposeError>();
};

#[derive(Clone, Default)]
struct Names(Arc<Mutex<Vec<Vec<u8>>>>);

impl StateMachine for Names {
    fn apply(&mut self, _offset: i64, name: &[u8]) -> Result<Vec<u8>, BoxError> {
        let mut names = self.0.lock().unwrap();
        names.push(name.to_vec());
        Ok(names.len().to_string().into())
    }

    fn snapshot(&mut self, _end: i64, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        let written: std::io::Result<()> =
            self.0.lock().unwrap().iter().try_for_each(|name| out.write(name));
        Ok(written?)
    }

    /// The reader of that commit has never yielded an error.
    fn restore(&mut self, _end: i64, records: &mut SnapshotReader) -> Result<(), BoxError> {
        *self.0.lock().unwrap() = records.flatten().collect();
        Ok(())
    }
}

fn config(directory: &Path, nodes: &[String]) -> Config {
    let mut config = Config::new(directory, nodes);
    let _: (&PathBuf, &Vec<String>) = (&config.directory, &config.nodes);
    config.records_per_snapshot = 2_u32;
    config.snapshot_retention = Duration::from_millis(100);
    config.max_connections = 100_usize;
    config.max_open_proposals = 10_usize;
    config
}

fn is_worth_repeating(error: &Error) -> bool {
    match error.kind() {
        ErrorKind::Busy | ErrorKind::TimedOut => true,
        ErrorKind::InvalidInput
        | ErrorKind::NotFormatted
        | ErrorKind::AlreadyFormatted
        | ErrorKind::Rejected
        | ErrorKind::Stopped
        | ErrorKind::StateMachine
        | ErrorKind::Diverged
        | ErrorKind::Other => false,
        _ => false,
    }
}

#[tokio::test]
async fn a_quorum_grows_shrinks_and_restarts() -> Result<(), BoxError> {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let root = root.join(format!("released-quorum-{}", std::process::id()));
    let directories = [root.join("1"), root.join("2")];
    let listeners = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
    let nodes = listeners.map(|it| it.local_addr().unwrap().to_string());

    let unformatted = Node::start(config(&directories[0], &nodes), Names::default());
    assert_eq!(unformatted.unwrap_err().kind(), ErrorKind::NotFormatted);
    let first: DynamicVoter = format(&directories[0], "released", 1, &nodes[0])?;
    let second: DynamicVoter =
        format(&directories[1], "released", 2, &nodes[1])?.to_string().parse()?;
    bootstrap(&directories[0], &[first.clone()])?;
    let leader = Node::start(config(&directories[0], &nodes), Names::default())?;
    let follower = Node::start(config(&directories[1], &nodes), Names::default())?;
    follower.caught_up(WAIT).await?;
    for (name, count) in [("a", "1"), ("b", "2"), ("c", "3")] {
        assert_eq!(follower.clone().propose(name, WAIT).await?, count.as_bytes());
    }
    match leader.propose(vec![0; 2 << 20], WAIT).wait() {
        Err(ProposeError::NotApplied(error)) => assert!(!is_worth_repeating(&error)),
        Err(ProposeError::Unknown(error)) => panic!("{error}"),
        other => panic!("{other:?}"),
    }

    leader.add_voter(&second, WAIT).await?;
    let Status { local, leader_id, voters, end_offset, is_stopped, .. } = leader.status();
    assert_eq!((local, leader_id, voters.len(), is_stopped), (first, Some(1), 2, false));
    assert!(end_offset > 3_i64);
    follower.remove_voter(&second, WAIT).await?;
    let stopped: Pending<Result<(), Error>> = leader.stopped();
    follower.shut_down(WAIT).await?;
    leader.shut_down(WAIT).wait()?;
    stopped.await?;

    let names = Names::default();
    let restarted = Node::start(config(&directories[0], &nodes), names.clone())?;
    restarted.caught_up(Duration::MAX).await?;
    assert_eq!(*names.0.lock().unwrap(), [b"a", b"b", b"c"]);
    restarted.shut_down(WAIT).await?;
    Ok(std::fs::remove_dir_all(root)?)
}
