//! An application on `rdkafka`, for the tests and for the comparison.

pub mod checks;

use futures_executor::block_on;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::producer::{DeliveryFuture, FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};
use std::time::{Duration, Instant};

pub type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// How long the application waits for what must happen.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// It has one partition.
pub const TOPIC: &str = "orders";

/// The config of the application's clients.
#[derive(Clone)]
pub struct Application(ClientConfig);

impl Application {
    pub fn new(bootstrap_servers: &str) -> Self {
        Self(ClientConfig::new())
            .with("bootstrap.servers", bootstrap_servers)
            .with("auto.offset.reset", "earliest")
            .with("enable.auto.commit", "false")
            .with("group.id", "billing")
            .with("message.timeout.ms", &TIMEOUT.as_millis().to_string())
    }

    #[must_use]
    pub fn with(&self, name: &str, value: &str) -> Self {
        let mut config = self.0.clone();
        config.set(name, value);
        Self(config)
    }

    pub fn create<T: rdkafka::config::FromClientConfig>(&self) -> Result<T> {
        Ok(self.0.create()?)
    }

    /// Writes the values with a new producer.
    pub fn write(&self, values: &[&str]) -> Result {
        write(&self.create()?, values)
    }

    /// A member of the group, which subscribes to a topic or a pattern.
    pub fn subscribe(&self, topic: &str) -> Result<BaseConsumer> {
        let consumer: BaseConsumer = self.create()?;
        consumer.subscribe(&[topic])?;
        Ok(consumer)
    }

    /// A consumer at the beginning of the topic.
    pub fn assign(&self) -> Result<BaseConsumer> {
        let consumer: BaseConsumer = self.create()?;
        consumer.assign(&position(Offset::Beginning)?)?;
        Ok(consumer)
    }

    /// All committed values of the topic.
    pub fn read_all(&self) -> Result<Vec<String>> {
        let reader = self.with("enable.partition.eof", "true").with("fetch.wait.max.ms", "10");
        let consumer = reader.assign()?;
        let mut values = Vec::new();
        loop {
            match next(&consumer) {
                Ok(value) => values.push(value),
                Err(KafkaError::PartitionEOF(_)) => return Ok(values),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Queues the values, without waiting for their delivery.
pub fn send(producer: &FutureProducer, values: &[&str]) -> Result<Vec<DeliveryFuture>> {
    let records = values.iter().map(|value| FutureRecord::<(), _>::to(TOPIC).payload(*value));
    records.map(|record| Ok(producer.send_result(record).map_err(|(error, _)| error)?)).collect()
}

pub fn await_deliveries(deliveries: Vec<DeliveryFuture>) -> Result {
    for delivery in deliveries {
        block_on(delivery)?.map_err(|(error, _)| error)?;
    }
    Ok(())
}

pub fn write(producer: &FutureProducer, values: &[&str]) -> Result {
    await_deliveries(send(producer, values)?)
}

/// The next value or error.
pub fn next(consumer: &BaseConsumer) -> std::result::Result<String, KafkaError> {
    let start = Instant::now();
    while start.elapsed() < TIMEOUT {
        if let Some(message) = consumer.poll(Duration::from_millis(100)) {
            return Ok(String::from_utf8_lossy(message?.payload().unwrap_or_default()).into());
        }
    }
    Err(KafkaError::NoMessageReceived)
}

/// An offset in the topic's partition.
pub fn position(offset: Offset) -> Result<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(TOPIC, 0, offset)?;
    Ok(list)
}
