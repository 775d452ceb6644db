//! Members whose view is behind the coordinator's: after a lost response, a failover, or a change
//! of a topic.

use super::{config, host};
use crate::streams_host::{
    Host, StreamThread, config_without_delays, join, minimal_heartbeat, topology,
};
use kafka_coordination::group::streams::{
    StreamsGroupError, StreamsHeartbeat, StreamsHeartbeatResponse, Task, Tasks,
};
use kafka_coordination::{ErrorCode, TopicId};

/// A group of one stateful subtopology whose topics have this many partitions.
fn host_with(partitions: i32) -> Host {
    Host::new(config(config_without_delays()), &topology(1), partitions)
}

/// Deletes both topics of the topology, and creates them with this many partitions.
fn recreate_topics(host: &mut Host, partitions: i32) {
    let ids = |first| (first..).map(TopicId::from_u128).zip(["in-0", "log-0"]);
    host.change_image(|delta| ids(1).for_each(|(id, _)| _ = delta.delete_topic(id)));
    host.change_image(|delta| {
        for (id, name) in ids(11) {
            delta.create_topic(id, name);
            (0..partitions).for_each(|partition| _ = delta.add_partition(id, partition, &[1]));
        }
    });
}

fn active(tasks: Option<&Tasks>) -> Option<Vec<i32>> {
    tasks.map(|tasks| tasks.active.iter().map(|task| task.partition).collect())
}

#[test]
fn a_member_may_report_its_own_tasks_after_their_partitions_are_gone() {
    let mut host = host();
    let mut thread = StreamThread::join(&mut host, &join("a", &topology(1)));
    recreate_topics(&mut host, 2);
    // The tasks are first assigned, and then pending revocation.
    for _ in 0..2 {
        let response = thread.with_heartbeat(|request| host.heartbeat(request)).unwrap();
        assert_eq!(active(response.tasks.as_ref()), Some(vec![0, 1]));
    }
    let mut wrong = thread.clone();
    wrong.tasks.active = [Task::new("0", 2), Task::new("0", 4)].into_iter().collect();
    let error = wrong.with_heartbeat(|request| host.heartbeat(request)).unwrap_err();
    assert_eq!(error.code(), ErrorCode::InvalidRequest);

    let before = thread.clone();
    host.stabilize(std::slice::from_mut(&mut thread));
    assert_eq!(active(Some(&thread.tasks)), Some(vec![0, 1]));
    let revoked = StreamThread { epoch: thread.epoch, ..before };
    let error = revoked.with_heartbeat(|request| host.heartbeat(request)).unwrap_err();
    assert_eq!(error.code(), ErrorCode::InvalidRequest);
}

#[test]
fn a_retry_without_task_lists_gets_the_epoch_and_the_tasks_of_the_lost_response() {
    let mut host = host_with(1);
    let thread = StreamThread::join(&mut host, &join("a", &topology(1)));
    recreate_topics(&mut host, 2);
    let lost = host.heartbeat(&minimal_heartbeat("a", thread.epoch)).unwrap();
    assert_eq!((lost.member_epoch, active(lost.tasks.as_ref())), (3, Some(vec![0, 1])));
    for _ in 0..2 {
        let retried = host.heartbeat(&minimal_heartbeat("a", thread.epoch)).unwrap();
        assert_eq!((retried.member_epoch, &retried.tasks), (3, &lost.tasks));
        host.reload();
    }
    assert_eq!(host.heartbeat(&minimal_heartbeat("a", 3)).unwrap().tasks, None);
    let error = host.heartbeat(&minimal_heartbeat("a", 1)).unwrap_err();
    assert_eq!(error, StreamsGroupError::FencedEpoch { received: 1, current: 3 });
}

#[test]
fn tasks_that_change_within_an_epoch_are_repeated_until_the_member_reports_them() {
    let (mut host, topology) = (host_with(2), topology(1));
    let [mut first, mut second] =
        ["a", "b"].map(|id| StreamThread::join(&mut host, &join(id, &topology)));
    // The first member revokes a task, and the second gets it, each without a new epoch.
    for (thread, partition) in [(&mut first, 0), (&mut second, 1)] {
        for _ in 0..3 {
            let response = host.heartbeat(&minimal_heartbeat(&thread.id, thread.epoch)).unwrap();
            assert_eq!(response.member_epoch, thread.epoch);
            assert_eq!(active(response.tasks.as_ref()), Some(vec![partition]));
            thread.tasks = response.tasks.unwrap();
        }
        thread.heartbeat(&mut host);
        let response = host.heartbeat(&minimal_heartbeat(&thread.id, thread.epoch)).unwrap();
        assert_eq!(response.tasks, None);
    }
}

/// A stream thread with the endpoint list that it last received.
#[derive(Clone)]
struct QueryClient {
    thread: StreamThread,
    endpoint_epoch: i32,
    /// The ports of the list, sorted.
    ports: Vec<u16>,
}

impl QueryClient {
    fn join(host: &mut Host, id: &str, port: Option<u16>) -> Self {
        let (topology, user_endpoint) = (topology(1), port.map(|port| ("h", port)));
        Self::join_with(host, &StreamsHeartbeat { user_endpoint, ..join(id, &topology) })
    }

    fn join_with(host: &mut Host, request: &StreamsHeartbeat<'_>) -> Self {
        let request = StreamsHeartbeat { endpoint_epoch: -1, ..*request };
        let thread = StreamThread { id: request.member_id.into(), epoch: 0, tasks: Tasks::EMPTY };
        let mut client = Self { thread, endpoint_epoch: -1, ports: Vec::new() };
        client.receive(host.heartbeat(&request).unwrap());
        client
    }

    /// Sends a heartbeat. Returns whether its response had a list.
    fn heartbeat(&mut self, host: &mut Host) -> bool {
        let endpoint_epoch = self.endpoint_epoch;
        let send =
            |it: &StreamsHeartbeat<'_>| host.heartbeat(&StreamsHeartbeat { endpoint_epoch, ..*it });
        self.receive(self.thread.with_heartbeat(send).unwrap())
    }

    fn receive(&mut self, response: StreamsHeartbeatResponse) -> bool {
        (self.thread.epoch, self.endpoint_epoch) = (response.member_epoch, response.endpoint_epoch);
        self.thread.tasks = response.tasks.unwrap_or_else(|| self.thread.tasks.clone());
        let Some(list) = response.endpoints else { return false };
        self.ports = list.iter().map(|entry| entry.endpoint.port).collect();
        self.ports.sort_unstable();
        true
    }
}

/// Lets the clients send heartbeats until none gets a list, which takes few rounds.
fn settle(host: &mut Host, clients: &mut [&mut QueryClient]) {
    let mut round = || clients.iter_mut().filter_map(|it| it.heartbeat(host).then_some(())).count();
    assert!((0..4).any(|_| round() == 0), "the list is sent again and again");
}

#[test]
fn a_member_gets_the_endpoints_although_a_new_coordinator_has_reached_its_endpoint_epoch() {
    for loses_response in [false, true] {
        let mut host = host_with(1);
        let mut first = QueryClient::join(&mut host, "a", Some(1));
        let mut second = QueryClient::join(&mut host, "b", Some(2));
        settle(&mut host, &mut [&mut first, &mut second]);
        assert_eq!(first.ports, [1, 2]);
        host.reload();
        if loses_response {
            first.clone().heartbeat(&mut host);
        }
        host.heartbeat(&minimal_heartbeat("b", -1)).unwrap();
        let mut third = QueryClient::join(&mut host, "c", Some(3));
        assert_eq!(third.endpoint_epoch, first.endpoint_epoch);
        if loses_response {
            first.clone().heartbeat(&mut host);
        }
        settle(&mut host, &mut [&mut first, &mut third]);
        assert_eq!((first.ports, third.ports), (vec![1, 3], vec![1, 3]));
    }
}

#[test]
fn the_endpoint_of_a_member_that_is_gone_is_removed_from_every_list() {
    let removals: [fn(&mut Host, &mut QueryClient); 4] = [
        |host, _| _ = host.heartbeat(&minimal_heartbeat("b", -1)).unwrap(),
        |host, first| {
            host.advance(40_000);
            first.heartbeat(host);
            host.advance(10_000);
        },
        |host, _| {
            host.heartbeat(&minimal_heartbeat("b", -1)).unwrap();
            host.reload();
        },
        // The new list is lost, and a join bumps the endpoint epoch without changing the list.
        |host, first| {
            host.heartbeat(&minimal_heartbeat("b", -1)).unwrap();
            host.reload();
            first.clone().heartbeat(host);
            host.heartbeat(&join("c", &topology(1))).unwrap();
        },
    ];
    for remove in removals {
        for (port, is_reloaded) in [(Some(1), false), (Some(1), true), (None, false), (None, true)]
        {
            let mut host = host_with(1);
            let mut first = QueryClient::join(&mut host, "a", port);
            let mut second = QueryClient::join(&mut host, "b", Some(2));
            if is_reloaded {
                host.reload();
            }
            settle(&mut host, &mut [&mut first, &mut second]);
            assert!(first.ports.contains(&2));
            remove(&mut host, &mut first);
            settle(&mut host, &mut [&mut first]);
            assert_eq!(first.ports, Vec::from_iter(port));
        }
    }
}

#[test]
fn the_replacement_of_a_static_member_sends_no_endpoints_to_the_others() {
    let (mut host, topology) = (host_with(3), topology(1));
    let static_join = |host: &mut Host, id: &str, instance_id| {
        let request = StreamsHeartbeat {
            instance_id: Some(instance_id),
            process_id: Some("process"),
            user_endpoint: Some(("h", 1)),
            ..join(id, &topology)
        };
        QueryClient::join_with(host, &request)
    };
    let [mut first, mut second, mut third] =
        ["a", "b", "c"].map(|id| static_join(&mut host, id, id));
    for _ in 0..2 {
        settle(&mut host, &mut [&mut first, &mut second, &mut third]);
    }
    assert!([&first, &second, &third].iter().all(|it| it.thread.tasks.active.len() == 1));
    let leave = StreamsHeartbeat { instance_id: Some("a"), ..minimal_heartbeat("a", -2) };
    host.heartbeat(&leave).unwrap();
    // Its id sorts after the others.
    let mut replacement = static_join(&mut host, "z", "a");
    assert_eq!(replacement.thread.tasks, first.thread.tasks);
    for client in [&mut second, &mut third, &mut replacement] {
        assert!(!client.heartbeat(&mut host));
        assert_eq!((client.endpoint_epoch, &client.ports), (first.endpoint_epoch, &vec![1; 3]));
    }
}
