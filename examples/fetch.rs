//! A consumer's fetch session: its requests list only what has changed, and so do the responses.
//!
//! Copy [`Broker`]. The numbers are the steps of `docs/modules/fetch.md`. This broker finds its logs
//! by topic id, so it serves `Fetch` from version 13 on. The guide's listing adds earlier versions,
//! byte limits, followers and transactions.
//!
//! `cargo run -p kafka-coordination-tour --bin fetch`

#![allow(clippy::std_instead_of_alloc, reason = "a program, which has the standard library")]
#![allow(clippy::wildcard_imports, reason = "it shows one module")]

use kafka_coordination::fetch::*;
use kafka_coordination::{ErrorCode, Monotonic, Random, SeededRandom, TopicId};
use std::collections::BTreeMap;

const ORDERS: TopicId = TopicId::from_u128(7);
const VERSION: i16 = 18;

/// Stands for your logs: the end offset of each partition. A record has 100 bytes.
type Logs = BTreeMap<TopicId, Vec<i64>>;

/// Returns the high watermark, and the size of the records from the fetch offset on.
fn read_log(logs: &Logs, it: &FetchPartition<'_>) -> Result<(i64, u32), ErrorCode> {
    let topic = logs.get(&it.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    let end = usize::try_from(it.partition).ok().and_then(|index| topic.get(index));
    let end = *end.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if !(0..=end).contains(&it.params.fetch_offset) {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    Ok((end, u32::try_from((end - it.params.fetch_offset) * 100).unwrap_or(u32::MAX)))
}

/// The index of a partition, and the size of its records or its error.
type Read = (i32, Result<u32, ErrorCode>);

enum Progress {
    Wait(FetchContext),
    Respond(FetchAnswer, Vec<ResponseTopic<Read>>),
}

struct Broker {
    /// Step 1.
    cache: FetchCache,
    logs: Logs,
}

impl Broker {
    /// Step 2, for a request with these fetch offsets and forgotten partitions of `ORDERS`.
    fn begin(
        &mut self,
        session: FetchMetadata,
        listed: &[(i32, i64)],
        forgotten: &[i32],
        now: Monotonic,
    ) -> FetchContext {
        let listed = listed.iter().map(|&(partition, offset)| {
            (ORDERS, "", PartitionRequest { partition, params: FetchParams::new(offset, 1 << 20) })
        });
        let forgotten = forgotten.iter().map(|&partition| (ORDERS, "", partition));
        let request = FetchRequest::new(VERSION, session);
        request.with_lists(listed, forgotten, |it| self.cache.begin(it, &(), now))
    }

    /// Steps 3 to 6. After `Wait`, call it again when the logs change, and at the deadline.
    fn poll(
        &mut self,
        context: FetchContext,
        deadline: Monotonic,
        random: &mut impl Random,
        now: Monotonic,
    ) -> Progress {
        let (mut reads, mut partitions) = (Vec::new(), Vec::new());
        for it in self.cache.visit(&context) {
            let found = read_log(&self.logs, &it);
            reads.push(match found {
                Ok((end, size)) => PartitionRead::new(it.slot, end, 0).with_records(size),
                Err(code) => PartitionRead::failed(it.slot, code),
            });
            partitions.push((it.topic_id, None, (it.partition, found.map(|(_, size)| size))));
        }
        // `min_bytes` is 1 here. A context with an error has no partitions.
        let is_idle = partitions.iter().all(|(.., (_, found))| *found == Ok(0));
        if is_idle && context.partition_count() > 0 && now < deadline {
            return Progress::Wait(context);
        }
        let answer = self.cache.finish(context, &mut reads, random, now);
        Progress::Respond(answer, response_topics(VERSION, &reads, partitions))
    }
}

fn main() {
    // A broker reads its one `SystemClock`, and has a generator that clients cannot predict.
    let (at, random) = (Monotonic::from_millis, &mut SeededRandom::new(1));
    let logs = Logs::from([(ORDERS, vec![5, 0, 0])]);
    let mut broker = Broker { cache: FetchCache::new(CacheConfig::default()), logs };
    let show = |event: &str, progress, expected: &[Read]| {
        let Progress::Respond(answer, topics) = progress else { unreachable!("{event}") };
        let response: Vec<_> = topics.into_iter().flat_map(|topic| topic.partitions).collect();
        println!("{event:<42} {} {response:?}", answer.error);
        assert_eq!(response, expected);
        answer
    };

    let context = broker.begin(FetchMetadata::INITIAL, &[(0, 0), (1, 0), (2, 0)], &[], at(0));
    let progress = broker.poll(context, at(500), random, at(0));
    let all = [(0, Ok(500)), (1, Ok(0)), (2, Ok(0))];
    let answer = show("the first response lists all partitions", progress, &all);

    // The consumer has read partition 0, and drops partition 1. It does not mention partition 2.
    let session = FetchMetadata::new_incremental(answer.session_id);
    let context = broker.begin(session, &[(0, 5)], &[1], at(10));
    let Progress::Wait(context) = broker.poll(context, at(510), random, at(10)) else {
        unreachable!("no partition has new records")
    };
    broker.logs.insert(ORDERS, vec![5, 1, 3]);
    let progress = broker.poll(context, at(510), random, at(200));
    _ = show("the second waits, and lists only the news", progress, &[(2, Ok(300))]);

    // A restart loses the sessions. After this error the consumer opens a new one.
    broker.cache = FetchCache::new(CacheConfig::default());
    let context = broker.begin(session.next_incremental(), &[(2, 3)], &[], at(900));
    let progress = broker.poll(context, at(1_400), random, at(900));
    let answer = show("the third comes after a restart", progress, &[]);
    assert_eq!(answer.error, ErrorCode::FetchSessionIdNotFound);
}
