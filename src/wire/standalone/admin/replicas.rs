//! `DescribeProducers` and `DescribeLogDirs`.

use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use kafka_protocol::messages::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeProducersRequest, ResponseKind,
};

use crate::error_code::ErrorCode;
use crate::wire::dispatch::{Context, describe_log_dirs, describe_producers};
use crate::wire::standalone::Broker;
use crate::wire::standalone::journal::Position;
use crate::wire::standalone::logs::Partition;

/// The name of the only log directory, which stands for the whole store.
const LOG_DIR: &str = "store";

impl Broker {
    /// Also returns the position that must be committed before the response is sent.
    pub(super) fn describe_producers(
        &self,
        request: DescribeProducersRequest,
        context: &Context<'_>,
    ) -> (Position, ResponseKind) {
        let mut position = Position::default();
        let response = describe_producers(request, context, |name, index| {
            let partition = self.logs.partition(name, index);
            let log = &partition.ok_or(ErrorCode::UnknownTopicOrPartition)?.log;
            // The producers have the queued batches already, which may never be stored.
            if log.high_watermark() < log.end_offset() {
                position = self.journal.end();
            }
            Ok(log.producers().producers().map(|(id, entry)| (id, *entry)).collect())
        });
        (position, response.into())
    }

    /// Deviation: a partition's size is that of the batches that can be fetched. In Kafka it is that of
    /// the segments, which may still have deleted batches.
    pub(super) fn describe_log_dirs(
        &self,
        request: &DescribeLogDirsRequest,
        context: &Context<'_>,
    ) -> DescribeLogDirsResponse {
        let directory = DescribeLogDirsResult::default().with_log_dir(LOG_DIR.into());
        describe_log_dirs(request, context, self.logs.image.topics(), [directory], |name, index| {
            let Partition { index, .. } = self.logs.partition(name, index)?;
            Some((0, index.available(&(0..i64::MAX)).total as u64))
        })
    }
}

/// The producers in a response, whose memory counts like that of a request's elements while it waits.
pub(in crate::wire::standalone) fn described_producers(response: &ResponseKind) -> usize {
    let ResponseKind::DescribeProducers(response) = response else { return 0 };
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| partition.active_producers.len()).sum()
}
