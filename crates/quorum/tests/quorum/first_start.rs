//! `prepare` and `become_voter`, with real nodes and with peers that respond as the test says.

use crate::cluster::{
    Cluster, Log, Result, SHORT, WAIT, commit, free_address, hanging_from, in_parallel, shut_down,
    wait_until,
};
use crate::peers::{IDENTIFY, Peer, read_frame, write_frame};
use crate::warnings::Warnings;
use kafka_coordination_quorum::{DynamicVoter, ErrorKind, Node, prepare};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

const BOOTSTRAP_CHECKPOINT: &str = "00000000000000000000-0000000000.checkpoint";
const DIRECTORY_IDS: [&str; 3] =
    ["E7dZ5WDyQpO0vAb5wOgXbw", "F7dZ5WDyQpO0vAb5wOgXbw", "G7dZ5WDyQpO0vAb5wOgXbw"];

fn join_all(cluster: &Cluster) -> Result<Vec<Node>> {
    in_parallel(0..cluster.addresses.len(), |id| Ok(cluster.join(id, cluster.config(id))?.0))
}

fn stored_cluster_id(cluster: &Cluster, id: usize) -> Option<String> {
    let identity = fs::read_to_string(cluster.directory(id).join("identity")).ok()?;
    identity.lines().nth(1).map(String::from)
}

fn is_bootstrapped(cluster: &Cluster, id: usize) -> bool {
    cluster.directory(id).join(BOOTSTRAP_CHECKPOINT).exists()
}

#[track_caller]
fn await_voters(nodes: &[Node]) {
    let voters: Vec<_> = nodes.iter().map(|node| node.status().local).collect();
    wait_until("these nodes are the voters", || {
        nodes.iter().all(|node| node.status().voters == voters)
    });
}

#[test]
fn identical_nodes_form_one_quorum_whose_id_names_the_founder() -> Result {
    for count in [1, 3] {
        let cluster = Cluster::unformatted(count)?;
        let nodes = join_all(&cluster)?;
        await_voters(&nodes);
        nodes.iter().try_for_each(|node| commit(node, "a").map(drop))?;
        let cluster_id = format!("{}.{}", cluster.name(), nodes[0].status().local.directory_id());
        shut_down(&nodes)?;
        for id in 0..count {
            // A later call needs no time, and no other node.
            assert_eq!(cluster.prepare(id, &cluster.config(id), Duration::ZERO)?, cluster_id);
            assert!(id == 0 || !is_bootstrapped(&cluster, id));
        }
    }
    Ok(())
}

/// Leaves a prepared directory as a crash would have. Each file takes two steps: its write begins,
/// and it is complete.
fn keep_steps(cluster: &Cluster, id: usize, step_count: usize) -> Result {
    let directory = cluster.directory(id);
    let names = ["synced-end-offset", "identity", BOOTSTRAP_CHECKPOINT];
    let contents = names.map(|name| fs::read(directory.join(name)));
    fs::remove_dir_all(&directory)?;
    fs::create_dir(&directory)?;
    for (index, (name, content)) in names.into_iter().zip(contents).enumerate() {
        match step_count.saturating_sub(2 * index) {
            0 => {}
            1 if index == 0 => fs::write(directory.join(name), "")?,
            1 => fs::write(directory.join("temporary"), &content?[..20])?,
            _ => fs::write(directory.join(name), content?)?,
        }
    }
    Ok(())
}

/// Prepares three directories. The founder never starts, so nothing is committed.
fn prepare_all(cluster: &Cluster) -> Result {
    let started = in_parallel(0..3, |id| {
        cluster.prepare(id, &cluster.config(id), WAIT)?;
        (id > 0).then(|| Ok(cluster.start(id)?.0)).transpose()
    })?;
    shut_down(&started.into_iter().flatten().collect::<Vec<_>>())
}

#[test]
fn a_first_start_goes_on_after_a_crash_between_each_two_steps() -> Result {
    // The others begin after the founder's fourth step, and it goes on after their fourth.
    let crashes = [
        [1, 0, 0],
        [2, 0, 0],
        [3, 0, 0],
        [4, 0, 1],
        [4, 2, 3],
        [4, 4, 0],
        [4, 4, 4],
        [5, 4, 4],
        [6, 4, 4],
    ];
    let resume = |step_counts: [usize; 3]| {
        let cluster = Cluster::unformatted(3)?;
        prepare_all(&cluster)?;
        (0..3).try_for_each(|id| keep_steps(&cluster, id, step_counts[id]))?;
        let stored = stored_cluster_id(&cluster, 0);
        if step_counts[0] < 6 {
            let error = Node::start(cluster.config(0), Log::default()).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::NotFormatted, "{step_counts:?}");
        }
        let nodes = join_all(&cluster)?;
        await_voters(&nodes);
        commit(&nodes[2], "a")?;
        assert!(stored.is_none() || stored == stored_cluster_id(&cluster, 2), "{step_counts:?}");
        shut_down(&nodes)
    };
    in_parallel(crashes, resume).map(drop)
}

#[test]
fn each_node_returns_with_an_empty_disk_and_has_all_commands_once_it_is_a_voter() -> Result {
    let cluster = Cluster::unformatted(3)?;
    let mut nodes = join_all(&cluster)?;
    let cluster_id = stored_cluster_id(&cluster, 0);
    for id in 0..3 {
        let command = format!("before the loss of disk {id}");
        let response = commit(&nodes[id], &command)?;
        nodes[id].shut_down(WAIT).wait()?;
        fs::remove_dir_all(cluster.directory(id))?;
        let (node, log) = cluster.join(id, cluster.config(id))?;
        assert_eq!(log.command_of(&response), Some(command));
        assert_eq!(stored_cluster_id(&cluster, id), cluster_id);
        assert!(!is_bootstrapped(&cluster, id));
        nodes[id] = node;
        await_voters(&nodes);
    }
    shut_down(&nodes)
}

/// The nodes without a disk start first, and have each other's responses before the others start.
fn assert_no_new_quorum(cluster: &Cluster, lost: &[usize]) -> Result {
    let cluster_id = stored_cluster_id(cluster, 0);
    lost.iter().try_for_each(|&id| fs::remove_dir_all(cluster.directory(id)))?;
    in_parallel(lost, |&id| {
        let error = cluster.prepare(id, &cluster.config(id), 3 * SHORT).unwrap_err();
        assert_eq!((error.kind(), stored_cluster_id(cluster, id)), (ErrorKind::TimedOut, None));
        Ok(())
    })?;
    let nodes = in_parallel(0..3, |id| {
        assert_eq!(Some(cluster.prepare(id, &cluster.config(id), WAIT)?), cluster_id);
        Ok(cluster.start(id)?.0)
    })?;
    in_parallel(&nodes, |node| {
        // An election would take half of this time.
        let error = node.become_voter(Duration::from_secs(4)).wait().unwrap_err();
        assert_eq!((error.kind(), node.status().leader_id), (ErrorKind::TimedOut, None));
        Ok(())
    })?;
    assert!(!lost.iter().any(|&id| is_bootstrapped(cluster, id)));
    shut_down(&nodes)
}

#[test]
fn the_loss_of_two_disks_or_of_the_founders_before_its_start_forms_no_new_quorum() -> Result {
    let cases: [(bool, &[usize]); 4] =
        [(true, &[0, 1]), (true, &[0, 2]), (true, &[1, 2]), (false, &[0])];
    let lose = |(has_run, lost)| {
        let cluster = Cluster::unformatted(3)?;
        if has_run {
            shut_down(&join_all(&cluster)?)?;
        } else {
            prepare_all(&cluster)?;
        }
        assert_no_new_quorum(&cluster, lost)
    };
    in_parallel(cases, lose).map(drop)
}

#[test]
fn the_loss_of_all_disks_gives_another_cluster_id() -> Result {
    let cluster = Cluster::unformatted(1)?;
    let first = cluster.prepare(0, &cluster.config(0), WAIT)?;
    fs::remove_dir_all(cluster.directory(0))?;
    assert_ne!(cluster.prepare(0, &cluster.config(0), WAIT)?, first);
    Ok(())
}

/// The response of a mock to [`IDENTIFY`].
#[derive(Clone, Copy, Debug)]
enum Answer<'a> {
    Unformatted(i32),
    /// It has this cluster id, in which `NAME` stands for the name of the test's cluster.
    Formatted(&'a str),
    Text(&'a str),
    /// It closes the connection, as an older release does.
    Closes,
}

/// Node 0 is real, and the other two are mocks.
struct Mocked {
    cluster: Cluster,
    mocks: Vec<(Peer, Arc<Mock>)>,
}

#[derive(Default)]
struct Mock {
    response: Mutex<Option<String>>,
    request_count: AtomicUsize,
}

impl Mocked {
    fn new() -> Result<Self> {
        let cluster = Cluster::unformatted(3)?;
        let start = |address: &String| {
            let mock = Arc::new(Mock::default());
            let served = Arc::clone(&mock);
            let peer = Peer::new(address, move |socket| {
                while read_frame(&socket)? == IDENTIFY {
                    served.request_count.fetch_add(1, Ordering::SeqCst);
                    let response = served.response.lock().unwrap().clone();
                    write_frame(&socket, response.ok_or("it closes")?.as_bytes())?;
                }
                Ok(())
            })?;
            Ok((peer, mock))
        };
        let mocks = cluster.addresses[1..].iter().map(start).collect::<Result<_>>()?;
        Ok(Self { cluster, mocks })
    }

    fn voter(&self, id: usize) -> String {
        format!("{id}@{}:{}", self.cluster.addresses[id], DIRECTORY_IDS[id])
    }

    fn answer(&self, answers: [Answer<'_>; 2]) {
        for (id, ((_, mock), answer)) in (1..).zip(self.mocks.iter().zip(answers)) {
            let response = match answer {
                Answer::Unformatted(node_id) => Some(format!("{node_id}\n")),
                Answer::Formatted(it) => Some(format!("{}\n{it}\n", self.voter(id))),
                Answer::Text(text) => Some(text.into()),
                Answer::Closes => None,
            };
            let name = self.cluster.name();
            *mock.response.lock().unwrap() = response.map(|it| it.replace("NAME", &name));
            mock.request_count.store(0, Ordering::SeqCst);
        }
    }

    /// Repeats a call that must time out, until each mock has had three requests.
    #[track_caller]
    fn assert_waits(&self, node_id: i32, address: &str) {
        let config = self.cluster.config(0);
        wait_until("the node has asked three times", || {
            let result = prepare(&config, &self.cluster.name(), node_id, address, SHORT);
            assert_eq!(result.map_err(|error| error.kind()), Err(ErrorKind::TimedOut));
            self.mocks.iter().all(|(_, mock)| mock.request_count.load(Ordering::SeqCst) >= 3)
        });
    }
}

#[test]
fn an_empty_node_stays_empty_unless_the_answers_leave_no_doubt() -> Result {
    use Answer::{Closes, Formatted, Text, Unformatted};
    let founded = format!("NAME.{}", DIRECTORY_IDS[1]);
    let foreign = format!("other.{}", DIRECTORY_IDS[1]);
    // The node has the id 5.
    let cases = [
        (true, [Unformatted(6), Closes]),
        (true, [Unformatted(6), Text("")]),
        (true, [Unformatted(6), Text("7")]),
        (true, [Unformatted(6), Text("7\nNAME\n")]),
        (true, [Unformatted(6), Unformatted(4)]),
        (true, [Unformatted(6), Unformatted(5)]),
        (true, [Unformatted(6), Unformatted(6)]),
        (true, [Unformatted(6), Formatted(&foreign)]),
        (true, [Unformatted(6), Formatted("NAME.eu")]),
        (true, [Formatted("NAME"), Formatted(&founded)]),
        (false, [Unformatted(6), Unformatted(7)]),
    ];
    let ask = |(is_listed, answers): (bool, _)| {
        let mut mocked = Mocked::new()?;
        let address = mocked.cluster.addresses[0].clone();
        if !is_listed {
            mocked.cluster.addresses.remove(0);
        }
        mocked.answer(answers);
        mocked.assert_waits(5, &address);
        assert_eq!(stored_cluster_id(&mocked.cluster, 0), None, "{answers:?}");
        Ok(())
    };
    in_parallel(cases, ask).map(drop)
}

#[test]
fn an_empty_node_adopts_the_one_cluster_id_with_its_name_and_does_not_bootstrap() -> Result {
    use Answer::{Closes, Formatted, Unformatted};
    let founded = format!("NAME.{}", DIRECTORY_IDS[1]);
    for (answers, expected) in [
        ([Unformatted(1), Formatted(&founded)], &*founded),
        ([Formatted(&founded), Closes], &founded),
        ([Formatted("other"), Formatted(&founded)], &founded),
        ([Formatted("NAME"), Formatted("NAME")], "NAME"),
    ] {
        let mocked = Mocked::new()?;
        mocked.answer(answers);
        let cluster = &mocked.cluster;
        let cluster_id = cluster.prepare(0, &cluster.config(0), WAIT)?;
        assert_eq!(cluster_id, expected.replace("NAME", &cluster.name()));
        assert!(!is_bootstrapped(cluster, 0));
    }
    Ok(())
}

/// Both peers were empty when they responded, but can have joined an older quorum since.
#[test]
fn a_founder_that_had_stale_answers_bootstraps_only_once_all_have_its_cluster_id() -> Result {
    use Answer::{Closes, Formatted, Unformatted};
    let mocked = Mocked::new()?;
    let cluster = &mocked.cluster;
    wait_until("the node has founded a quorum", || {
        mocked.answer([Unformatted(1), Unformatted(2)]);
        mocked.assert_waits(0, &cluster.addresses[0]);
        stored_cluster_id(cluster, 0).is_some()
    });
    let own = stored_cluster_id(cluster, 0).unwrap();
    let older = format!("NAME.{}", DIRECTORY_IDS[0]);
    for answers in [
        [Formatted(&older), Formatted(&older)],
        [Formatted(&own), Formatted(&older)],
        [Formatted(&own), Formatted("other")],
        [Formatted(&own), Unformatted(2)],
        [Formatted(&own), Closes],
    ] {
        mocked.answer(answers);
        mocked.assert_waits(0, &cluster.addresses[0]);
        assert!(!is_bootstrapped(cluster, 0), "{answers:?}");
    }
    mocked.answer([Formatted(&own); 2]);
    assert_eq!(cluster.prepare(0, &cluster.config(0), WAIT)?, own);
    let (node, _) = cluster.start(0)?;
    let voters: Vec<_> = node.status().voters.iter().map(DynamicVoter::to_string).collect();
    assert_eq!(voters, [node.status().local.to_string(), mocked.voter(1), mocked.voter(2)]);
    shut_down(&[node])
}

#[test]
fn the_error_and_a_rare_warning_name_the_node_for_which_a_first_start_waits() -> Result {
    let warnings = Warnings::from_now();
    let cluster = Cluster::unformatted(2)?;
    let missing = &cluster.addresses[1];
    let error = cluster.prepare(0, &cluster.config(0), SHORT).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    assert!(error.to_string().contains(missing), "{error}");
    let nodes = in_parallel(0..2, |id| {
        if id == 1 {
            warnings.await_rare(&["first start", missing]);
            // Several further rounds pass.
            thread::sleep(3 * SHORT);
            warnings.await_rare(&["first start", missing]);
            assert_eq!(stored_cluster_id(&cluster, 0), None);
        }
        Ok(cluster.join(id, cluster.config(id))?.0)
    })?;
    shut_down(&nodes)
}

#[test]
fn the_text_of_a_peer_cannot_add_a_line_to_the_log() -> Result {
    let mocked = Mocked::new()?;
    mocked.answer([Answer::Formatted("x\nERROR forged"), Answer::Text("\r\u{1b}[2J\nx\n")]);
    wait_until("the error names the cluster id", || {
        let error = mocked.cluster.prepare(0, &mocked.cluster.config(0), SHORT).unwrap_err();
        assert!(!error.to_string().contains(char::is_control), "{error:?}");
        error.to_string().contains(r"x\nERROR forged")
    });
    Ok(())
}

#[test]
fn a_first_start_waits_for_its_own_port() -> Result {
    let cluster = Cluster::unformatted(1)?;
    let occupant = Peer::new(&cluster.addresses[0], |_| Ok(()))?;
    let error = cluster.prepare(0, &cluster.config(0), SHORT).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    assert!(error.to_string().contains("cannot listen"), "{error}");
    drop(occupant);
    shut_down(&join_all(&cluster)?)
}

#[test]
fn another_id_address_or_name_is_refused_and_changes_nothing() -> Result {
    let cluster = Cluster::unformatted(1)?;
    let config = cluster.config(0);
    let name = &*cluster.name();
    let address = &*cluster.addresses[0];
    let assert_refused = |cases: &[(&str, i32, &str)]| {
        for &(name, id, address) in cases {
            let result = prepare(&config, name, id, address, SHORT).map_err(|error| error.kind());
            assert_eq!(result, Err(ErrorKind::InvalidInput), "{name} {id} {address}");
        }
    };
    assert_refused(&[(name, -1, address), (name, 0, "no port"), (name, 0, "127.0.0.1:0")]);
    assert!(!cluster.directory(0).exists());
    let cluster_id = prepare(&config, name, 0, address, WAIT)?;
    assert_refused(&[
        (name, 1, address),
        (name, 0, &free_address()),
        (name, 0, &address.replace("127.0.0.1", "localhost")),
        ("other", 0, address),
        (&name[..name.len() - 1], 0, address),
    ]);
    assert_eq!(prepare(&config, name, 0, address, SHORT)?, cluster_id);
    Ok(())
}

#[test]
fn a_quorum_that_a_person_has_set_up_can_switch_to_prepare() -> Result {
    let cluster = Cluster::new(3, 3)?;
    fs::remove_dir_all(cluster.directory(0))?;
    let nodes = join_all(&cluster)?;
    await_voters(&nodes);
    assert_eq!(stored_cluster_id(&cluster, 0), Some(cluster.name()));
    shut_down(&nodes)
}

#[test]
fn become_voter_can_be_repeated_and_removes_only_the_former_self() -> Result {
    let mut cluster = Cluster::new(5, 5)?;
    cluster.replace_disk(3)?;
    // Node 4 is down, and must stay a voter.
    let nodes = (0..4).map(|id| Ok(cluster.start(id)?.0)).collect::<Result<Vec<_>>>()?;
    let await_all = || {
        wait_until("all five are voters", || {
            nodes.iter().all(|node| node.status().voters == cluster.nodes)
        });
    };
    // Calls that overlap see the same former voter.
    in_parallel([3, 3, 3, 0], |id| Ok(nodes[id].become_voter(WAIT).wait()?))?;
    await_all();

    // Without node 3, a further change would leave no majority, and would never be committed.
    nodes[0].shut_down(WAIT).wait()?;
    for node in &nodes[1..] {
        node.become_voter(WAIT).wait()?;
        assert_eq!(node.status().voters, cluster.nodes);
    }
    assert_eq!(nodes[0].become_voter(WAIT).wait().unwrap_err().kind(), ErrorKind::Stopped);
    shut_down(&nodes)
}

#[test]
fn a_removed_node_adds_itself_again() -> Result {
    let cluster = Cluster::new(2, 2)?;
    let (nodes, _) = cluster.start_all()?;
    nodes[0].remove_voter(&cluster.nodes[1], WAIT).wait()?;
    await_voters(&nodes[..1]);
    nodes[1].shut_down(WAIT).wait()?;
    let nodes = [nodes[0].clone(), cluster.join(1, cluster.config(1))?.0];
    await_voters(&nodes);
    shut_down(&nodes)
}

#[test]
fn become_voter_waits_until_the_state_has_caught_up() -> Result {
    // Node 2 is an observer, or a voter already.
    let wait = |voter_count| {
        let cluster = Cluster::new(3, voter_count)?;
        let mut nodes = vec![cluster.start(0)?.0, cluster.start(1)?.0];
        let response = commit(&nodes[0], "a")?;
        let (release, state) = hanging_from(0);
        let log = state.0.clone();
        nodes.push(Node::start(cluster.config(2), state)?);
        // This outlasts a request to the node itself, after which the call would ask the leader.
        let error = nodes[2].become_voter(Duration::from_secs(5)).wait().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        assert_eq!(nodes[0].status().voters, cluster.nodes[..voter_count]);
        drop(release);
        nodes[2].become_voter(WAIT).wait()?;
        assert_eq!(log.command_of(&response).unwrap(), "a");
        await_voters(&nodes);
        shut_down(&nodes)
    };
    in_parallel([2, 3], wait).map(drop)
}
