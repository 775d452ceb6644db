use kafka_coordination::fetch::*;
use kafka_coordination::{ErrorCode, Monotonic, Random, TopicId};

/// Your own request, here of a version from 7 to 12, which names its topics.
struct Request {
    version: i16,
    session_id: i32,
    epoch: i32,
    partitions: Vec<(String, PartitionRequest)>,
    forgotten: Vec<(String, i32)>,
}

/// What your log returns for one partition.
struct Fetched {
    high_watermark: i64,
    log_start_offset: i64,
    records: Vec<u8>,
}

/// A partition of the response, with its index.
type Partition = (i32, Result<Fetched, ErrorCode>);

fn fetch(
    cache: &mut FetchCache,
    request: &Request,
    read_log: impl Fn(&str, i32, FetchParams) -> Result<Fetched, ErrorCode>,
    random: &mut impl Random,
    now: Monotonic,
) -> (FetchAnswer, Vec<ResponseTopic<Partition>>) {
    let metadata = FetchMetadata { session_id: request.session_id, epoch: request.epoch };
    let listed = request.partitions.iter().map(|(name, it)| (TopicId::ZERO, &**name, *it));
    let forgotten = request.forgotten.iter().map(|(name, it)| (TopicId::ZERO, &**name, *it));
    // From version 13 on, pass `(id, "", partition)` above, and a `&HashMap<TopicId, TopicName>` for `&()`.
    let context = FetchRequest::new(request.version, metadata)
        .with_lists(listed, forgotten, |request| cache.begin(request, &(), now));

    let (mut reads, mut partitions) = (Vec::new(), Vec::new());
    for it in cache.visit(&context) {
        let result = match it.topic {
            Some(topic) => read_log(topic, it.partition, it.params),
            None => Err(ErrorCode::UnknownTopicId),
        };
        reads.push(match &result {
            Ok(Fetched { high_watermark, log_start_offset, records }) => {
                let read = PartitionRead::new(it.slot, *high_watermark, *log_start_offset);
                if records.is_empty() && it.params.fetch_offset < *high_watermark {
                    // A byte limit or slow storage has withheld the records.
                    read.with_revisit()
                } else {
                    read.with_records(u32::try_from(records.len()).unwrap_or(u32::MAX))
                }
            }
            Err(code) => PartitionRead::failed(it.slot, *code),
        });
        partitions.push((it.topic_id, it.topic.cloned(), (it.partition, result)));
    }

    let response = cache.finish(context, &mut reads, random, now);
    (response, response_topics(request.version, &reads, partitions))
}
