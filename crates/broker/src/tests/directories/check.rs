//! What `--check` finds in the config and in the log directories.

use super::*;
use crate::check;
use std::process::ExitCode;

fn load(root: &Directory, more: &str, options: &str) -> Args {
    let content = format!(
        "node.id=7\ncontroller.quorum.voters=0@127.0.0.1:1\nlisteners=PLAINTEXT://127.0.0.1:0\n\
         log.dirs=ROOT/a,ROOT/b\n{more}"
    );
    let content = content.replace("ROOT", root.path().to_str().unwrap());
    Args::with_properties(content, &format!("--check {options}")).unwrap()
}

#[track_caller]
fn assert_problems(args: &Args, expected: &[&str]) {
    let mut output = Vec::new();
    let status = check::run(args, &mut output);
    let lines = str::from_utf8(&output).unwrap().lines();
    let problems: Vec<_> = lines.filter_map(|it| it.strip_prefix("error: ")).collect();
    assert_eq!(status, ExitCode::from(if problems.is_empty() { 0 } else { 2 }));
    assert_eq!(problems.len(), expected.len(), "{problems:#?}");
    for (problem, expected) in problems.iter().zip(expected) {
        assert!(problem.contains(expected) && !problem.contains("hunter2"), "{problems:#?}");
    }
}

#[tokio::test]
async fn the_directories_and_the_port_of_a_running_broker_pass_unchanged() {
    let root = with_orders("check-running").await;
    let _running = Member::start(&paths(&root), "", &[ORDERS]).unwrap();
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let more = format!(
        "listeners=PLAINTEXT://{}\nlog.dirs=ROOT/a,ROOT/b,ROOT/new",
        port.local_addr().unwrap()
    );
    let (before, args) = (root.contents(), load(&root, &more, "--cluster-id c"));
    assert_problems(&args, &[]);
    assert!(root.contents() == before && !root.path().join("new").exists());
}

#[tokio::test]
async fn the_problems_of_the_config_and_of_all_directories_are_found_together() {
    let root = with_orders("check-problems").await;
    let topic_id = fs::read_to_string(root.path().join("a/orders-0/partition.metadata")).unwrap();
    write(&root, &format!("a/orders-1.{HEX}-future/x"), "");
    write(&root, "b/meta.properties", "version=1\ncluster.id=d\nnode.id=7");
    write(&root, "b/orders-0/partition.metadata", &topic_id);
    write(&root, "b/orders-1/partition.metadata", "version: 0\n");
    write(&root, "single/metadata.journal", "");
    let more = "process.roles=broker,controller\ngroup.streams.num.standby.replicas=3\n\
                log.dirs=ROOT/a,ROOT/b,ROOT/unmounted,ROOT/single";
    let (before, args) = (root.contents(), load(&root, more, "--override num.partitions=hunter2"));
    let expected = [
        "process.roles: line 5",
        "num.partitions: Not a number",
        "group.streams.num.standby.replicas: 3 exceeds",
        "Finish or cancel the move",
        "node 7 of cluster d",
        "a log of the same partition",
        "partition.metadata: line 2",
        "unmounted: it has no meta.properties",
        "it belongs to a single node",
    ];
    assert_problems(&args, &expected);
    assert!(root.contents() == before);
}

#[test]
fn an_invalid_key_causes_no_other_problem() {
    let root = formatted("check-invalid");
    for (more, expected) in [
        ("log.dirs=ROOT/a\\\nssl.key.password=hunter2", "Remove the backslash"),
        ("node.id=x", "node.id"),
        ("controller.quorum.voters=x", "controller.quorum.voters"),
        ("listeners=x\nssl.keystore.location=a", "listeners"),
    ] {
        let args = load(&root, more, "");
        assert_problems(&args, &[expected]);
        assert_eq!(args.warnings, [""; 0]);
    }
}

#[test]
fn addresses_topics_and_the_journal_are_checked() {
    let root = formatted("check-options");
    assert_problems(&load(&root, "", "--listen 0.0.0.0:1"), &["pass --advertised"]);
    write(&root, "single/metadata.journal", "damaged\n");
    let more = "controller.quorum.voters=\nlog.dirs=ROOT/single\nlisteners=A://:1,B://:1\n\
                listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT";
    let expected = ["--topic a/b", "B has the address of A", "line 1 is damaged"];
    assert_problems(&load(&root, more, "--topic a/b"), &expected);
}

#[test]
fn a_port_is_taken_under_any_name_of_its_host() {
    let root = formatted("check-ports");
    for (one, other, options, expected) in [
        ("localhost:1", "127.0.0.1:1", "", &["B has the address of A"][..]),
        ("127.0.0.1:1", "0.0.0.0:1", "", &["B has the address of A"]),
        ("127.0.0.1:1", "[::1]:1", "", &[]),
        (":1", ":2", "--metrics 2", &["--metrics: it has the address of B"]),
    ] {
        let more = format!(
            "controller.quorum.voters=\nlog.dirs=ROOT/single\nlisteners=A://{one},B://{other}\n\
             listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT"
        );
        assert_problems(&load(&root, &more, options), expected);
    }
}
