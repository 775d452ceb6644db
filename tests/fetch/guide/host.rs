use kafka_coordination::fetch::*;
use kafka_coordination::metadata::TopicNames;
use kafka_coordination::{ErrorCode, Monotonic, Random, TopicId};

/// Your own request. Below version 13 its topic ids are zero. From then on its names are empty.
struct Request {
    version: i16,
    session: FetchMetadata,
    replica_id: i32,
    read_committed: bool,
    min_bytes: usize,
    max_bytes: usize,
    /// The time of its arrival, plus `max_wait_ms`.
    deadline: Monotonic,
    partitions: Vec<(TopicId, String, PartitionRequest)>,
    forgotten: Vec<(TopicId, String, i32)>,
}

/// Your own log of one partition.
trait Log {
    /// The id that the topic had when this log was created.
    fn topic_id(&self) -> TopicId;
    /// It checks the epochs in `params`. With `is_first`, one batch may exceed their `max_bytes`.
    fn read(&self, request: &Request, params: FetchParams, is_first: bool) -> Read;
}

type Read = Result<Fetched, ErrorCode>;

struct Fetched {
    log_end_offset: i64,
    high_watermark: i64,
    last_stable_offset: i64,
    log_start_offset: i64,
    /// The producer id and the first offset of each.
    aborted_transactions: Vec<(i64, i64)>,
    /// The epoch and its end offset, for a follower that has to truncate its log.
    diverging_epoch: Option<(i32, i64)>,
    records: Vec<u8>,
    /// Whether `max_bytes` has kept a further batch out.
    is_limited: bool,
}

enum Progress {
    Wait(FetchContext),
    /// The response has the index of each partition, and its read.
    Respond(FetchAnswer, Vec<ResponseTopic<(i32, Read)>>),
}

/// Step 2.
fn begin(
    cache: &mut FetchCache,
    request: &Request,
    names: &impl TopicNames,
    now: Monotonic,
) -> FetchContext {
    let listed = request.partitions.iter().map(|(id, name, it)| (*id, &**name, *it));
    let forgotten = request.forgotten.iter().map(|(id, name, it)| (*id, &**name, *it));
    let mut head = FetchRequest::new(request.version, request.session);
    head.fetcher = FetcherKind::of_replica(request.replica_id);
    head.profile.read_committed = request.read_committed;
    head.with_lists(listed, forgotten, |it| cache.begin(it, names, now))
}

/// Steps 3 to 6.
fn poll<L: Log>(
    cache: &mut FetchCache,
    context: FetchContext,
    request: &Request,
    find_log: impl Fn(&str, i32) -> Result<L, ErrorCode>,
    random: &mut impl Random,
    now: Monotonic,
) -> Progress {
    let (mut reads, mut partitions, mut size) = (Vec::new(), Vec::new(), 0);
    for it in cache.visit(&context) {
        let topic = it.topic.ok_or(ErrorCode::UnknownTopicId);
        let result = topic.and_then(|name| find_log(name, it.partition)).and_then(|log| {
            // A session keeps the name of a deleted topic, and a new topic may have that name.
            if it.topic_id != TopicId::ZERO && it.topic_id != log.topic_id() {
                return Err(ErrorCode::InconsistentTopicId);
            }
            let room = i32::try_from(request.max_bytes.saturating_sub(size)).unwrap_or(i32::MAX);
            let params = FetchParams { max_bytes: it.params.max_bytes.min(room), ..it.params };
            log.read(request, params, size == 0)
        });
        reads.push(match &result {
            Ok(found @ Fetched { high_watermark, log_start_offset, records, .. }) => {
                size += records.len();
                let read = PartitionRead::new(it.slot, *high_watermark, *log_start_offset);
                // A follower also reads the records above the high watermark.
                let end = if request.replica_id < 0 { *high_watermark } else { found.log_end_offset };
                if found.diverging_epoch.is_some() {
                    read.with_diverging_epoch()
                } else if records.is_empty() && it.params.fetch_offset < end {
                    // A byte limit, an open transaction or slow storage has withheld the records.
                    read.with_revisit()
                } else {
                    read.with_records(u32::try_from(records.len()).unwrap_or(u32::MAX))
                }
            }
            Err(code) => PartitionRead::failed(it.slot, *code),
        });
        partitions.push((it.topic_id, it.topic.cloned(), (it.partition, result)));
    }

    // With a backlog, a limit could keep each response below `min_bytes`.
    let can_grow = |it: &Fetched| it.diverging_epoch.is_none() && !it.is_limited;
    // A context with an error has no partitions.
    let may_wait = context.partition_count() > 0
        && partitions.iter().all(|(.., it)| it.1.as_ref().is_ok_and(can_grow));
    if may_wait && size < request.min_bytes.min(request.max_bytes) && now < request.deadline {
        return Progress::Wait(context);
    }
    let answer = cache.finish(context, &mut reads, random, now);
    Progress::Respond(answer, response_topics(request.version, &reads, partitions))
}
