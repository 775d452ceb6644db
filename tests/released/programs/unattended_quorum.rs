//! A host of the package `kafka-coordination-quorum`, which uses each item that was new in commit `d168f214`.

use kafka_coordination_quorum::{
    BoxError, Config, Error, ErrorKind, Guard, GuardedStream, Node, Pending, SnapshotReader,
    SnapshotWriter, Socket, StateMachine, Status, copy_state, prepare,
};
use std::fmt::Debug;
use std::io::{self, BufRead, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::thread;
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(120);

const _: () = {
    const fn is_socket<T: Debug + BufRead + Write + Send + Sync + Unpin + 'static>() {}
    const fn is_stream<T: GuardedStream>() {}
    const fn is_shared<T: Send + Sync + ?Sized>() {}
    is_socket::<Socket>();
    is_stream::<io::Cursor<Vec<u8>>>();
    is_shared::<dyn Guard>();
};

#[derive(Debug, Default, PartialEq)]
struct Names(Vec<Vec<u8>>);

impl StateMachine for Names {
    fn apply(&mut self, _offset: i64, name: &[u8]) -> Result<Vec<u8>, BoxError> {
        self.0.push(name.to_vec());
        Ok(self.0.len().to_string().into())
    }

    fn snapshot(&mut self, _end: i64, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        Ok(self.0.iter().try_for_each(|name| out.write(name))?)
    }

    fn restore(&mut self, _end: i64, records: &mut SnapshotReader) -> Result<(), BoxError> {
        self.0 = records.collect::<io::Result<_>>()?;
        Ok(())
    }
}

/// Admits a peer whose first byte is this one.
struct Password(u8);

impl Guard for Password {
    fn connect(&self, host: &str, mut socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
        assert_eq!(host, "127.0.0.1");
        socket.write_all(&[self.0])?;
        Ok(Box::new(socket))
    }

    fn accept(&self, mut socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
        if !socket.fill_buf()?.starts_with(&[self.0]) {
            return Err(io::Error::other("the password is wrong"));
        }
        socket.read_exact(&mut [0])?;
        Ok(Box::new(socket))
    }
}

fn config(root: &Path, nodes: &[String], id: usize) -> Config {
    let mut config = Config::new(root.join(id.to_string()), nodes);
    config.listen_address = Some(nodes[id].clone());
    config.fetch_timeout = Duration::from_secs(4);
    config.set_guard(Password(7));
    config
}

fn start(root: &Path, nodes: &[String], id: usize) -> Result<(String, Node), Error> {
    let config = config(root, nodes, id);
    let cluster_id: String = prepare(&config, "released", id as i32, &nodes[id], WAIT)?;
    let node = Node::start(config, Names::default())?;
    let voter: Pending<Result<(), Error>> = node.become_voter(Duration::MAX);
    voter.wait()?;
    Ok((cluster_id, node))
}

#[test]
fn a_guarded_quorum_starts_without_a_person() -> Result<(), BoxError> {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let root = root.join(format!("released-unattended-{}", std::process::id()));
    let listeners = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
    let nodes = listeners.map(|it| it.local_addr().unwrap().to_string());

    let alone = prepare(&config(&root, &nodes, 0), "released", 0, &nodes[0], Duration::ZERO);
    assert_eq!(alone.unwrap_err().kind(), ErrorKind::TimedOut);
    let (first, second) = thread::scope(|scope| {
        let first = scope.spawn(|| start(&root, &nodes, 0));
        let second = start(&root, &nodes, 1);
        (first.join().unwrap(), second)
    });
    let ((cluster_id, first), (same_id, second)) = (first?, second?);
    assert!(cluster_id.starts_with("released."));
    assert_eq!(cluster_id, same_id);

    assert_eq!(second.propose("a", WAIT).wait()?, b"1");
    let Status { epoch, lag, stalled, voters, .. } = second.status();
    assert!(epoch > 0_i32 && lag >= 0_i64 && stalled < WAIT);
    assert_eq!(voters.len(), 2);
    let stopped = [first.shut_down(WAIT), second.shut_down(WAIT)];
    stopped.into_iter().try_for_each(Pending::wait)?;
    Ok(std::fs::remove_dir_all(root)?)
}

#[test]
fn a_state_is_copied_through_a_snapshot() -> Result<(), Error> {
    let mut source = Names(vec!["a".into(), "b".into()]);
    let mut target = Names(vec!["stale".into()]);
    copy_state(&mut source, &mut target, 2_i64)?;
    assert_eq!(source, target);
    Ok(())
}
