//! Leaves out each call that a host must make. The crate names the call in a warning, or the docs
//! of `fetch` list the mistake as one that it cannot see.

use crate::events::host_mistakes;
use crate::host::{Broker, FOO, at_hwm, fetch};
use kafka_coordination::fetch::{
    AnsweredTopic, CacheConfig, Change, ChangeTracking, FetchCache, FetchParams, FetchRequest,
    FetcherKind, FetcherSession, PartitionRead, PartitionRequest, ResponseHead,
};
use kafka_coordination::{Monotonic, SeededRandom, TopicId};
use std::collections::BTreeMap;

const VERSION: i16 = 12;
/// The records of one response. The first partition with a backlog gets all of them.
const RESPONSE_RECORDS: i64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    NoRecords,
    NoRevisit,
    NoMark,
    IgnoresForgotten,
    NoHandleError,
}

/// A broker and a fetcher of two partitions.
struct Run {
    mistake: Option<Mistake>,
    cache: FetchCache,
    high_watermarks: [i64; 2],
    /// How far the fetcher may read, apart from the high watermarks.
    limit: i64,
    template: FetchRequest<'static>,
    session: FetcherSession,
    offsets: BTreeMap<i32, i64>,
    /// The records that the fetcher has received.
    received: i64,
}

impl Run {
    fn new(mistake: Option<Mistake>, tracking: ChangeTracking, backlog: i64) -> Self {
        let session = FetcherSession::new(1);
        Self {
            mistake,
            cache: FetchCache::new(CacheConfig::default().with_change_tracking(tracking)),
            high_watermarks: [backlog; 2],
            limit: i64::MAX,
            template: FetchRequest::new(VERSION, session.next_metadata()),
            session,
            offsets: [(0, 0), (1, 0)].into(),
            received: 0,
        }
    }

    fn append(&mut self, records: i64) {
        for partition in 0..2 {
            self.high_watermarks[partition as usize] += records;
            if self.mistake != Some(Mistake::NoMark) {
                self.cache.mark(TopicId::ZERO, "foo", partition, Change::HighWatermark, |_| {});
            }
        }
    }

    fn fetch(&mut self, is_request_lost: bool) {
        let mut builder = self.session.wish();
        for (&partition, &offset) in &self.offsets {
            let params = FetchParams::new(offset, 1 << 20);
            builder.add(TopicId::ZERO, "foo", &PartitionRequest { partition, params });
        }
        let plan = builder.build();
        if is_request_lost {
            if self.mistake != Some(Mistake::NoHandleError) {
                self.session.handle_error();
            }
            return;
        }
        let requested = plan.topics(VERSION).flat_map(|it| it.partitions);
        let forgotten = plan.forgotten(VERSION).flat_map(|it| it.partitions);
        let forgotten = forgotten.filter(|_| self.mistake != Some(Mistake::IgnoresForgotten));
        let now = Monotonic::from_millis(0);
        let context = FetchRequest { metadata: plan.metadata(), ..self.template }.with_lists(
            requested.map(|it| (TopicId::ZERO, "foo", it)),
            forgotten.map(|it| (TopicId::ZERO, "foo", it)),
            |request| self.cache.begin(request, &(), now),
        );

        let (mut reads, mut found, mut room) = (Vec::new(), Vec::new(), RESPONSE_RECORDS);
        for it in self.cache.visit(&context) {
            let high_watermark = self.high_watermarks[it.partition as usize];
            let backlog = high_watermark.min(self.limit) - it.params.fetch_offset;
            let records = backlog.min(room);
            room -= records;
            let mut read = PartitionRead::new(it.slot, high_watermark, 0);
            if self.mistake != Some(Mistake::NoRecords) {
                read = read.with_records(records as u32);
            }
            if records == 0 && backlog > 0 && self.mistake != Some(Mistake::NoRevisit) {
                read = read.with_revisit();
            }
            reads.push(read);
            found.push((it.partition, it.params.fetch_offset + records, records));
        }
        let response = self.cache.finish(context, &mut reads, &mut SeededRandom::new(1), now);

        let included = reads.iter().zip(found).filter(|it| it.0.is_included());
        let included: Vec<_> = included.map(|it| it.1).collect();
        let (error, session_id) = (response.error, response.session_id);
        let head = ResponseHead { version: VERSION, error, session_id, throttle_time_ms: 0 };
        let partitions = included.iter().map(|it| it.0);
        let topic = AnsweredTopic { id: TopicId::ZERO, name: "foo", partitions };
        if self.session.handle_response(head, [topic]).is_processable() {
            for (partition, next_offset, records) in included {
                self.offsets.insert(partition, next_offset);
                self.received += records;
            }
        }
    }

    /// Fetches until nothing can be left. Returns the number of all received records.
    fn drain(&mut self) -> i64 {
        (0..20).for_each(|_| self.fetch(false));
        self.received
    }
}

const TRACKING: [ChangeTracking; 2] = [ChangeTracking::Off, ChangeTracking::On];

/// The fetcher gets a backlog of 3,000 records in each partition, at its start or after a while.
fn read_backlog(mut run: Run, is_backlog_late: bool) -> (i64, Vec<String>) {
    host_mistakes(|| {
        if is_backlog_late {
            run.drain();
        }
        run.append(3_000);
        run.drain()
    })
}

#[test]
fn a_host_that_makes_all_calls_delivers_a_backlog_and_gets_no_warning() {
    for tracking in TRACKING {
        for is_backlog_late in [false, true] {
            assert_eq!(read_backlog(Run::new(None, tracking, 0), is_backlog_late), (6_000, vec![]));
        }
    }
}

#[test]
fn reads_without_their_records_are_listed_and_named_once() {
    for tracking in TRACKING {
        for is_backlog_late in [false, true] {
            let run = Run::new(Some(Mistake::NoRecords), tracking, 0);
            let (received, calls) = read_backlog(run, is_backlog_late);
            assert_eq!((received, calls), (6_000, vec!["PartitionRead::with_records".into()]));
        }
    }
}

#[test]
fn a_withheld_backlog_needs_a_revisit_only_with_change_tracking() {
    let run = |tracking| read_backlog(Run::new(Some(Mistake::NoRevisit), tracking, 0), false);
    assert_eq!(run(ChangeTracking::Off), (6_000, vec![]));
    assert_eq!(run(ChangeTracking::On), (3_000, vec!["PartitionRead::with_revisit".into()]));
}

#[test]
fn once_a_read_has_had_records_only_a_new_session_is_checked() {
    for (is_new_session, expected) in [(false, &[][..]), (true, &["PartitionRead::with_revisit"])] {
        let mut run = Run::new(Some(Mistake::NoRevisit), ChangeTracking::On, 10);
        run.drain();
        run.append(600);
        run.fetch(false);
        // The next request lists both partitions, and the first one then takes all the room.
        run.high_watermarks[0] += 3_000;
        if is_new_session {
            run.session.handle_error();
        }
        let (received, calls) = host_mistakes(|| run.drain());
        assert_eq!(received, 4_020);
        assert_eq!(calls, expected);
    }
}

#[test]
fn a_fetcher_that_may_stop_below_the_high_watermark_causes_no_warning() {
    let read_committed: fn(&mut FetchRequest<'_>) = |it| it.profile.read_committed = true;
    for prepare in [read_committed, |it| it.fetcher = FetcherKind::Follower] {
        for tracking in TRACKING {
            let mut run = Run { limit: 0, ..Run::new(None, tracking, 0) };
            prepare(&mut run.template);
            assert_eq!(read_backlog(run, false), (0, vec![]));
        }
    }
}

#[test]
fn a_lost_request_that_is_not_reported_repeats_records_and_is_named_once() {
    let run = |mistake| {
        let mut run = Run::new(mistake, ChangeTracking::Off, 10);
        host_mistakes(|| {
            for is_request_lost in [false, true, true, false] {
                run.fetch(is_request_lost);
            }
            run.received
        })
    };
    assert_eq!(run(None), (20, vec![]));
    assert_eq!(
        run(Some(Mistake::NoHandleError)),
        (40, vec!["FetcherSession::handle_error".into()])
    );
}

#[test]
fn a_clock_that_stands_still_keeps_new_clients_out_and_is_named_once() {
    let run = |later_ms| {
        let mut broker = Broker::new(CacheConfig::default());
        let request = fetch(0, 0).with_partition(FOO, 0);
        host_mistakes(|| {
            (0..1_000).for_each(|_| _ = broker.open_session(&request));
            broker.at_time(later_ms);
            (0..50).filter(|_| broker.serve(&request, |_| at_hwm(0)).session_id != 0).count()
        })
    };
    assert_eq!(run(125_000), (50, vec![]));
    assert_eq!(run(1), (0, vec![]), "the cache is full of sessions that are not stale yet");
    assert_eq!(run(0), (0, vec!["pass the time of one Clock".into()]));
}

#[test]
fn a_clock_is_named_only_after_a_thousand_requests_and_a_refusal() {
    for (slots, silent_requests) in [(10, 1_000), (1_100, 1_100)] {
        let mut broker = Broker::with_one_shard(slots, 120_000);
        let request = fetch(0, 0).with_partition(FOO, 0);
        let mut warnings_in = |requests| {
            let serve = |_| _ = broker.serve(&request, |_| at_hwm(0));
            host_mistakes(|| (0..requests).for_each(serve)).1.len()
        };
        assert_eq!([warnings_in(silent_requests), warnings_in(1)], [0, 1], "{slots} slots");
    }
}

#[test]
fn the_mistakes_that_the_crate_cannot_see_have_the_documented_results() {
    let unmarked = Run::new(Some(Mistake::NoMark), ChangeTracking::On, 0);
    assert_eq!(read_backlog(unmarked, true), (0, vec![]));

    let late_backlog = Run::new(Some(Mistake::NoRevisit), ChangeTracking::On, 10);
    assert_eq!(read_backlog(late_backlog, true), (3_020, vec![]));

    for (mistake, invalid_responses) in [(None, 0), (Some(Mistake::IgnoresForgotten), 1)] {
        let mut run = Run::new(mistake, ChangeTracking::Off, 0);
        let ((), calls) = host_mistakes(|| {
            run.drain();
            run.offsets.remove(&1);
            run.append(1);
            run.drain();
        });
        assert_eq!((run.session.stats().invalid_responses, calls), (invalid_responses, vec![]));
    }
}

#[test]
fn an_invalid_config_is_named() {
    let new = |slots| {
        host_mistakes(|| FetchCache::new(CacheConfig::default().with_slots(slots).unwrap())).1
    };
    assert_eq!(new(7), ["CacheConfig::validate"]);
    assert_eq!(new(8), [""; 0]);
}
