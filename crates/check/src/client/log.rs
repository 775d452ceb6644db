//! A partition that a check writes to, and what it has stored.

use super::fetch::IsolationLevel::{self, ReadCommitted, ReadUncommitted};
use super::fetch::Record;
use super::produce::PLAIN_VALUE;
use super::{Batch, Client, Connection, Fetch, Partition, TIMEOUT_MS, Target, Topic, topic_name};
use crate::context::{Context, random};
use crate::error::{Blame, Error, Result, entry, require, success};
use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use std::collections::HashSet;
use uuid::Uuid;

/// The start of the values that a `Log` writes for itself, and leaves out of its records.
const OWN_VALUE: &str = "mark";
/// No check writes nearly as many records, so a log that has more never ends.
const MAX_RECORDS: usize = 1000;

/// A partition that takes writes.
pub(crate) struct Log<'a> {
    pub(crate) partition: Partition,
    /// The offset of a record that the log has from its start. An empty log can hide mistakes.
    pub(crate) start: i64,
    /// The offset after the last batch that `store` has seen acknowledged.
    pub(crate) end: i64,
    client: Client<'a>,
}

impl<'a> Log<'a> {
    pub(crate) fn new(context: &'a Context) -> Result<Self> {
        Self::of(context, Topic::new(context)?.partition(0))
    }

    /// Two logs with one leader.
    pub(crate) fn pair(context: &'a Context) -> Result<[Self; 2]> {
        let [first, second] = Partition::pair(context)?;
        Ok([Self::of(context, first)?, Self::of(context, second)?])
    }

    /// Three logs with one leader. Each has another end.
    pub(crate) fn several(context: &'a Context) -> Result<[Self; 3]> {
        let [first, second, third] = Partition::with_one_leader(context)?;
        let mut logs =
            [Self::of(context, first)?, Self::of(context, second)?, Self::of(context, third)?];
        for (count, log) in logs.iter_mut().enumerate() {
            (0..count).try_for_each(|_| log.append().map(drop))?;
        }
        Ok(logs)
    }

    pub(crate) fn of(context: &'a Context, partition: Partition) -> Result<Self> {
        Self::require_records(context)?;
        Self::open(context, partition)
    }

    /// Writes and reads one record for the whole run. If that fails, each check that needs records
    /// has the same failed set-up, which is reported once.
    pub(crate) fn require_records(context: &'a Context) -> Result {
        let first = &context.first_record;
        let problem = first.problem.get_or_init(|| {
            let log = Topic::new(context).and_then(|it| Self::open(context, it.partition(0)));
            let read = log.and_then(|mut log| {
                first.place.get_or_init(|| (log.partition.topic.name.clone(), log.start));
                log.read()
            });
            // Each check finds out for itself whether it applies, and whether it has time.
            let error = read.err().filter(Error::is_failure)?;
            Some(format!("{error}, when it wrote and read a first record"))
        });
        let mut problems =
            problem.iter().chain(first.problem_after_restart.get().into_iter().flatten());
        problems.next().map_or(Ok(()), |came| Err(Error::Unexpected(came.clone())))
    }

    /// Writes to the log of the run's first record again, and reads it.
    fn require_records_after_restart(context: &'a Context) -> Result {
        context.first_record.problem_after_restart.get_or_init(|| {
            let (name, start) = context.first_record.place.get()?.clone();
            let topic = Topic { name, id: Uuid::nil() }.find_again(context);
            let log = topic.and_then(|it| Self::open(context, it.partition(0)));
            let error =
                log.and_then(|it| Self { start, ..it }.read()).err().filter(Error::is_failure)?;
            Some(format!("{error}, when it wrote and read a log after a restart"))
        });
        Self::require_records(context)
    }

    fn open(context: &'a Context, partition: Partition) -> Result<Self> {
        let client = Client::new(context, Target::Leader(partition.clone()));
        let mut log = Self { partition, start: 0, end: 0, client };
        log.start = log.append()?;
        Ok(log)
    }

    pub(crate) fn context(&self) -> &'a Context {
        self.client.context
    }

    pub(crate) fn fetch_from_start(&self) -> Fetch {
        Fetch::of([(&self.partition, self.start)])
    }

    pub(crate) fn fetch_from_end(&self) -> Fetch {
        Fetch::of([(&self.partition, self.end)])
    }

    /// Opens another connection to the leader.
    pub(crate) fn connect(&self) -> Result<Connection<'a>> {
        self.context().retry(|| self.client.connect())
    }

    /// Follows a restart, after which the topic may have another id. Checks of groups look at that.
    pub(crate) fn find_again(&mut self) -> Result {
        self.partition.topic = self.partition.topic.find_again(self.context())?;
        if self.context().has_restarted.get() {
            Self::require_records_after_restart(self.context())?;
        }
        Ok(())
    }

    /// Sends the batch until the broker acknowledges it. Returns its offset.
    pub(crate) fn store(&mut self, batch: &Batch) -> Result<i64> {
        let offset = self
            .client
            .retry(|it| it.produce(&self.partition, batch)?.offset_after(&batch.request_name()))?;
        let count = i64::try_from(batch.values.len()).unwrap_or_default();
        self.end = self.end.max(offset.saturating_add(count));
        Ok(offset)
    }

    pub(crate) fn store_all(&mut self, batches: &[Batch]) -> Result<Vec<i64>> {
        batches.iter().map(|batch| self.store(batch)).collect()
    }

    /// Stores a record that `read` leaves out. Returns its offset.
    pub(crate) fn append(&mut self) -> Result<i64> {
        self.append_value(OWN_VALUE.to_owned())
    }

    /// Stores such a record of 4 kB, which hardly shrinks if the broker compresses it.
    pub(crate) fn append_large(&mut self) -> Result<i64> {
        let padding = (0..500).flat_map(|_| random().to_le_bytes()).map(|it| char::from(it >> 1));
        self.append_value(OWN_VALUE.chars().chain(padding).collect())
    }

    fn append_value(&mut self, value: String) -> Result<i64> {
        let mut batch = Batch::new(vec![value], None);
        batch.edit = |record| record.key = Some(OWN_VALUE.into());
        let (end, offset) = (self.end, self.store(&batch)?);
        // Checks fetch from this offset, and would blame a step for what they then get.
        let came = format!("the offset {offset} for a new batch, in a log that ends at {end}");
        require(offset >= end, came).map_err(Error::in_set_up).map(|()| offset)
    }

    /// Reads all that checks have written. A record of its own shows where that ends.
    pub(crate) fn read(&mut self) -> Result<Stored> {
        self.read_at_level(ReadUncommitted)
    }

    /// With `read_committed`, this waits until no transaction is open.
    pub(crate) fn read_at_level(&mut self, level: IsolationLevel) -> Result<Stored> {
        Ok(self.read_whole(level)?.written())
    }

    pub(crate) fn read_whole(&mut self, level: IsolationLevel) -> Result<Whole> {
        let last = format!("{OWN_VALUE}-{}", self.context().new_name());
        self.store(&Batch::new(vec![last.clone()], None))?;
        self.read_until(self.start, level, &last)
    }

    /// Reads what an application gets from this offset on, until a response has the value `last`.
    pub(crate) fn read_until(
        &mut self,
        mut offset: i64,
        level: IsolationLevel,
        last: &str,
    ) -> Result<Whole> {
        let (mut records, mut has_control) = (Vec::<Record>::new(), false);
        let mut responses = 0;
        self.context().until("no end of the partition's records", || {
            loop {
                let mut fetch = Fetch::of([(&self.partition, offset)]).at(level);
                if level == ReadCommitted {
                    // Some responses then end inside a transaction.
                    fetch.partition_max_bytes = 1 << 10;
                }
                let fetched = self.client.retry(|it| it.fetch(&fetch)?.successful())?;
                let Some(part) = fetched.part(&self.partition) else { return Ok(false) };
                part.require_usable(level).map_err(Error::in_set_up)?;
                has_control |= !part.control_records.is_empty();
                // A response begins with a whole batch, which may have earlier records.
                let new = part.records.iter().filter(|it| it.offset >= offset);
                records.extend(
                    new.filter(|it| !(level == ReadCommitted && part.is_aborted(it))).cloned(),
                );
                let all = part.records.iter().chain(&part.control_records);
                let next = all.map(|it| it.offset.saturating_add(1)).fold(offset, i64::max);
                responses += usize::from(next > offset);
                if records.len().max(responses) > MAX_RECORDS {
                    return Err(Error::Unexpected(format!(
                        "over {MAX_RECORDS} records from Fetch"
                    )));
                }
                let is_complete = records.iter().any(|it| it.value == last);
                if is_complete || next == offset {
                    return Ok(is_complete);
                }
                offset = next;
            }
        })?;
        Ok(Whole { records, has_control })
    }

    /// The offset that `ListOffsets` gives for this time, or for one of the log's ends.
    pub(crate) fn list_offset(&self, time: i64, level: IsolationLevel) -> Result<i64> {
        let times = Fetch::of([(&self.partition, time)]).at(level);
        let found = self.context().retry(|| self.connect()?.list_offsets(&times))?;
        Ok(entry("ListOffsets", found)?.offset)
    }

    /// Deletes all records, as retention would.
    pub(crate) fn delete_records(&mut self) -> Result {
        self.delete_below(self.end)
    }

    pub(crate) fn delete_below(&mut self, offset: i64) -> Result {
        let partition = DeleteRecordsPartition::default()
            .with_partition_index(self.partition.index)
            .with_offset(offset);
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name(&self.partition.topic.name))
            .with_partitions(vec![partition]);
        let request =
            DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
        self.start = offset;
        self.client.retry(|connection| {
            let version = connection.any_version::<DeleteRecordsRequest>()?;
            let topics = connection.call(version, &request)?.topics.into_iter();
            let named = topics.filter(|it| it.name.0 == *self.partition.topic.name);
            let mut entries = named.flat_map(|it| it.partitions);
            let found = entries.find(|it| it.partition_index == self.partition.index);
            success("DeleteRecords", entry("DeleteRecords", found)?.error_code)
        })
    }
}

/// All records of a log, also its own, and each copy of a retry.
pub(crate) struct Whole {
    records: Vec<Record>,
    has_control: bool,
}

impl Whole {
    pub(crate) fn written(mut self) -> Stored {
        self.records.retain(|it| !it.value.starts_with(OWN_VALUE));
        // Any broker may store the retry of a batch without a producer id twice.
        let mut seen = HashSet::new();
        self.records
            .retain(|it| !it.value.starts_with(PLAIN_VALUE) || seen.insert(it.value.clone()));
        Stored(self.records)
    }

    /// The records, if their offsets rise, and each lies in its own batch only.
    pub(crate) fn in_order(&self) -> Result<&[Record]> {
        for (it, next) in self.records.iter().zip(self.records.iter().skip(1)) {
            let Record { offset, batch_last: last, .. } = *it;
            if offset >= next.offset
                || offset > last
                || (last != next.batch_last && last >= next.offset)
            {
                let came = format!("a record at offset {offset} in a batch up to {last}");
                return Err(Error::Unexpected(format!("{came}, and the next at {}", next.offset)));
            }
        }
        Ok(&self.records)
    }

    /// Fails the check unless the records of each batch begin at its offset, if it has got one.
    pub(crate) fn require_at(&self, batches: &[Batch], offsets: &[i64]) -> Result {
        let records = self.in_order().blamed()?;
        for (batch, &base) in batches.iter().zip(offsets).filter(|(_, it)| **it != -1) {
            for (value, offset) in batch.values.iter().zip(base..=i64::MAX) {
                let is_there = records.iter().any(|it| it.offset == offset && it.value == *value);
                require(is_there, format!("the offset {offset} for {value}, which is not there"))?;
            }
        }
        Ok(())
    }

    pub(crate) fn require_no_gap_or_control(&self) -> Result {
        require(!self.has_control, "a log with a control batch")?;
        let runs = self.records.chunk_by(|it, next| next.offset <= it.offset.saturating_add(1));
        require(runs.count() <= 1, "a log with a gap")
    }
}

/// The records of a log. A broker may build new batches of them, so only values and offsets count.
pub(crate) struct Stored(pub(crate) Vec<Record>);

impl Stored {
    /// The offset of the batch's first record, if that is stored.
    pub(crate) fn offset_of(&self, batch: &Batch) -> Option<i64> {
        self.0.iter().find(|it| batch.values.first() == Some(&it.value)).map(|it| it.offset)
    }

    /// Fails the check unless the log has exactly these batches, in this order.
    pub(crate) fn require<'a>(&self, batches: impl IntoIterator<Item = &'a Batch>) -> Result {
        self.require_values(batches.into_iter().flat_map(|it| &it.values).map(String::as_str))
    }

    pub(crate) fn require_values<'a>(&self, values: impl Iterator<Item = &'a str>) -> Result {
        let stored: Vec<&str> = self.0.iter().map(|it| &*it.value).collect();
        let wanted: Vec<&str> = values.collect();
        let came = format!("a log with [{}] in place of [{}]", stored.join(" "), wanted.join(" "));
        require(stored == wanted, came)
    }

    /// Fails the check if the log has the later batch, and not the earlier one before it.
    pub(crate) fn require_order(&self, earlier: &Batch, later: &Batch) -> Result {
        let Some(offset) = self.offset_of(later) else { return Ok(()) };
        let came = format!("the second batch at offset {offset}, without the first before it");
        require(self.offset_of(earlier).is_some_and(|it| it < offset), came)
    }
}
