//! `--self-test`: runs a quorum of child processes. While records are written, it kills and
//! restarts nodes, and adds and removes voters.

mod cluster;
mod voters;

use crate::client::Failure;
use crate::load::writer::LoadRun;
use crate::load::{WRITERS, check_nodes};
use crate::random::SystemRandom;
use cluster::Cluster;
use std::fmt::Display;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The timeout of every wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of records that must be acknowledged after each fault.
const RECORDS_AFTER_FAULT: u64 = 400;

/// Runs all scenarios. Returns whether they have passed.
pub(crate) async fn run() -> Result<bool, Failure> {
    let start = Instant::now();
    let mut cluster = Cluster::new()?;
    let outcome = scenario(&mut cluster).await;
    let seconds = start.elapsed().as_secs_f64();
    match outcome {
        Ok(records) => {
            cluster.delete();
            println!("all checks passed in {seconds:.1} s, {records} records");
            Ok(true)
        }
        Err(error) => {
            println!("FAILED after {seconds:.1} s: {error}\nsee {}", cluster.directory().display());
            Ok(false)
        }
    }
}

/// Injects each fault in turn. Returns the number of records written.
async fn scenario(cluster: &mut Cluster) -> Result<usize, Failure> {
    let initial_voters = [1, 2, 3];
    let all = [1, 2, 3, 4, 5];
    for id in initial_voters {
        cluster.start_voter(id, &initial_voters)?;
    }
    let (leader, _) = cluster.leader().await?;
    print_passed(format_args!("three nodes elect node {leader} as leader"));

    let run = LoadRun::start(cluster.addresses(), SystemRandom::new().next_u64(), WRITERS);
    await_progress(&run).await?;
    print_passed("records are written");
    kill_each(cluster, &run, &initial_voters).await?;
    for id in [4, 5] {
        cluster.start_observer(id)?;
        cluster.await_caught_up(id).await?;
        voters::add(cluster, id).await?;
    }
    cluster.await_voters(&all).await?;
    run.set_bootstrap(cluster.addresses());
    print_passed("two observers are added as voters");
    kill_together(cluster, &run, &all).await?;
    let old_directory_id = cluster.directory_id(4)?;
    cluster.replace(4)?;
    cluster.await_replaced(4, old_directory_id).await?;
    print_passed("node 4 rejoins the voters after losing its disk");
    let remaining_voters = remove_leaders(cluster, &run, &all).await?;

    let histories = run.stop().await;
    let records = check_nodes(&cluster.addresses(), &histories, WAIT_TIMEOUT).await?;
    print_passed("all five nodes have every acknowledged record, once and in order");
    cluster.check_torn_write(remaining_voters.first().copied().unwrap_or(1)).await?;
    print_passed("a torn batch is truncated");
    cluster.terminate(&all).await?;
    for id in all {
        cluster.restart(id)?;
    }
    cluster.await_voters(&remaining_voters).await?;
    check_nodes(&cluster.addresses(), &histories, WAIT_TIMEOUT).await?;
    print_passed("all records survive a restart of all nodes");
    let run = LoadRun::start(cluster.addresses(), SystemRandom::new().next_u64(), WRITERS);
    await_progress(&run).await?;
    let histories = run.stop().await;
    let new_records = check_nodes(&cluster.addresses(), &histories, WAIT_TIMEOUT).await?;
    print_passed("more records are written after the restart");
    Ok(records + new_records)
}

/// Kills each node in turn while records are written, and then the leader. Finally shuts down one
/// leader gracefully and, on Unix, suspends another.
async fn kill_each(cluster: &mut Cluster, run: &LoadRun, ids: &[i32]) -> Result<(), Failure> {
    for id in ids {
        let (leader, _) = cluster.leader().await?;
        let role = if *id == leader { "the leader" } else { "a follower" };
        cluster.kill(*id)?;
        restart_and_catch_up(cluster, run, &[*id]).await?;
        print_passed(format_args!("kill -9 of node {id}, {role}"));
    }
    let (leader, _) = cluster.leader().await?;
    cluster.kill(leader)?;
    restart_and_catch_up(cluster, run, &[leader]).await?;
    print_passed(format_args!("kill -9 of node {leader}, the leader"));
    let (leader, _) = cluster.leader().await?;
    cluster.terminate(&[leader]).await?;
    restart_and_catch_up(cluster, run, &[leader]).await?;
    print_passed(format_args!("leader {leader} resigns and shuts down gracefully"));
    if cfg!(unix) {
        let (leader, _) = cluster.leader().await?;
        cluster.set_paused(leader, true)?;
        let others: Vec<_> = ids.iter().copied().filter(|id| *id != leader).collect();
        run.set_bootstrap(cluster.addresses_of(&others)?);
        await_progress(run).await?;
        cluster.set_paused(leader, false)?;
        run.set_bootstrap(cluster.addresses());
        cluster.await_caught_up(leader).await?;
        print_passed(format_args!("leader {leader} is suspended, and then follows the new leader"));
    }
    Ok(())
}

/// Kills two of five nodes at once, and then all of them.
async fn kill_together(cluster: &mut Cluster, run: &LoadRun, all: &[i32]) -> Result<(), Failure> {
    let (leader, _) = cluster.leader().await?;
    let other = all.iter().copied().find(|id| *id != leader).unwrap_or(leader);
    cluster.kill(leader)?;
    cluster.kill(other)?;
    restart_and_catch_up(cluster, run, &[leader, other]).await?;
    print_passed(format_args!("kill -9 of two of five nodes: leader {leader} and node {other}"));
    for id in all {
        cluster.kill(*id)?;
    }
    for id in all {
        cluster.restart(*id)?;
    }
    await_progress(run).await?;
    print_passed("kill -9 of all five nodes");
    Ok(())
}

/// Waits until records are acknowledged without these nodes, then restarts them and waits until
/// they have caught up.
async fn restart_and_catch_up(
    cluster: &mut Cluster,
    run: &LoadRun,
    ids: &[i32],
) -> Result<(), Failure> {
    await_progress(run).await?;
    for id in ids {
        cluster.restart(*id)?;
        cluster.await_caught_up(*id).await?;
    }
    Ok(())
}

/// Removes the current leader from the voters, twice. Returns the remaining voters.
async fn remove_leaders(
    cluster: &Cluster,
    run: &LoadRun,
    all: &[i32],
) -> Result<Vec<i32>, Failure> {
    let mut remaining_voters = all.to_vec();
    for _ in 0..2 {
        let (leader, _) = cluster.leader().await?;
        voters::remove(cluster, leader).await?;
        remaining_voters.retain(|id| *id != leader);
        cluster.await_voters(&remaining_voters).await?;
        await_progress(run).await?;
        print_passed(format_args!("leader {leader} is removed from the voters"));
    }
    Ok(remaining_voters)
}

fn print_passed(what: impl Display) {
    println!("ok  {what}");
}

/// Waits until more records were acknowledged.
async fn await_progress(run: &LoadRun) -> Result<(), Failure> {
    let target_count = run.acknowledged() + RECORDS_AFTER_FAULT;
    wait_until("records are acknowledged", async || Ok(run.acknowledged() >= target_count)).await
}

/// Polls until a condition holds. Errors are retried until the timeout.
async fn wait_until(
    what: &str,
    mut condition: impl AsyncFnMut() -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let start = Instant::now();
    loop {
        let outcome = condition().await;
        if matches!(outcome, Ok(true)) {
            return Ok(());
        }
        if start.elapsed() >= WAIT_TIMEOUT {
            let why = outcome.err().map(|error| format!(": {error}")).unwrap_or_default();
            return Err(format!("{what}: not within {} s{why}", WAIT_TIMEOUT.as_secs()).into());
        }
        sleep(Duration::from_millis(50)).await;
    }
}
