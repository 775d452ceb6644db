//! Servers take commands on all nodes, through kills, shutdowns, a freeze, lost disks, snapshots,
//! slow state machines and changes of the voters.

use crate::cluster::{Cluster, Result, SHORT, free_address};
use crate::mutual_tls::LAST_STEP;
use crate::peers::{IDENTIFY, connect, exchange};
use crate::processes::{Fault, Run, Setup};
use crate::server;
use std::path::PathBuf;
use std::{env, thread};

/// Each round has each fault once. `QUORUM_ROUNDS=20` runs more than one, with other victims.
///
/// `QUORUM_RELEASED` can have the path of these tests' program, as an earlier release has built it.
/// All nodes then begin on that release, and each round first moves one to the other build. So six
/// rounds, which are then the default, roll forward and back.
#[test]
fn no_acknowledged_command_is_lost_or_applied_twice() -> Result {
    use Fault::{Freeze, Kill, KillOfAll, LostDisk, Removal, Shutdown, SlowFollower, SlowQuorum};
    if let Ok(server) = env::var(server::SERVER) {
        return server::run(&server);
    }
    let current = env::current_exe()?;
    let released = env::var_os("QUORUM_RELEASED").map(PathBuf::from);
    let round_count = if released.is_some() { 6 } else { 1 };
    let program = released.clone().unwrap_or_else(|| current.clone());
    let mut run = Run::new(Cluster::new(3, 3)?, Setup { program, tls_step: 0 })?;
    run.await_commands();
    for round in 0..env::var("QUORUM_ROUNDS").map_or(Ok(round_count), |it| it.parse::<usize>())? {
        println!("round {round}");
        if let Some(released) = &released {
            run.setups[round % 3].program.clone_from([&current, released][round / 3 % 2]);
            run.inject(Shutdown, round % 3)?;
        }
        // The servers of earlier releases cannot be made slow.
        let slow = if released.is_none() { &[SlowFollower, SlowQuorum][..] } else { &[] };
        for &fault in [Kill, Shutdown, Freeze, KillOfAll, Removal, LostDisk].iter().chain(slow) {
            // Every second round hits the leader.
            run.inject(fault, (run.history.leader + [0, 1, 0, 2][round % 4]) % 3)?;
        }
    }
    run.check()?.assert_has_each_case();
    Ok(())
}

/// Each server gets only its own id, its directory, the certificates and the list of addresses.
#[test]
fn identical_servers_with_mutual_tls_need_no_person() -> Result {
    let setup = Setup { program: env::current_exe()?, tls_step: LAST_STEP };
    let mut run = Run::new(Cluster::unformatted(3)?, setup)?;
    // These kills fall into the first start.
    for id in 0..3 {
        thread::sleep(SHORT / 2);
        run.kill(id);
        run.start(id)?;
    }
    run.await_commands();
    run.inject(Fault::Kill, run.history.leader)?;
    // Node 0 is the founder.
    run.inject(Fault::LostDisk, 0)?;
    run.inject(Fault::LostDisk, run.history.leader)?;

    run.cluster.addresses.extend([free_address(), free_address()]);
    run.start(3)?;
    run.start(4)?;
    run.await_commands();
    // The others are a majority only if both new nodes are voters.
    run.kill(0);
    run.kill(1);
    run.await_commands();
    run.inject(Fault::KillOfAll, 0)?;
    run.inject(Fault::LostDisk, 4)?;
    run.check()?.assert_has_each_case();
    Ok(())
}

/// All running nodes acknowledge commands while each one is down, and after its return.
#[test]
fn three_rolling_restarts_turn_tls_on_without_an_outage() -> Result {
    let setup = Setup { program: env::current_exe()?, tls_step: 0 };
    let mut run = Run::new(Cluster::new(3, 3)?, setup)?;
    run.await_commands();
    for step in 1..=LAST_STEP {
        for id in 0..3 {
            run.setups[id].tls_step = step;
            run.inject(Fault::Shutdown, id)?;
            let is_served = exchange(connect(&run.cluster.addresses[id])?, IDENTIFY).is_ok();
            assert_eq!(is_served, step < LAST_STEP, "node {id} after step {step}");
        }
    }
    run.check().map(drop)
}
