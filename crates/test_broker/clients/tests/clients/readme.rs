use kafka_coordination_test_broker::{ApiKey, ErrorCode, Fault, TestBroker};
use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message, util::Timeout};

#[tokio::test]
async fn an_order_arrives_though_its_first_write_fails() {
    let broker = TestBroker::start();
    broker.create_topic("orders", 3);
    broker.inject(Fault::fail(ApiKey::Produce, ErrorCode::NotEnoughReplicas));

    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", broker.bootstrap_servers());
    let producer: FutureProducer = config.create().unwrap();
    let order = FutureRecord::to("orders").key("alice").payload("tea");
    producer.send(order, Timeout::Never).await.unwrap();
    assert_eq!(broker.request_count(ApiKey::Produce), 2);

    broker.restart();

    config.set("group.id", "billing").set("auto.offset.reset", "earliest");
    let consumer: StreamConsumer = config.create().unwrap();
    consumer.subscribe(&["orders"]).unwrap();
    assert_eq!(consumer.recv().await.unwrap().payload(), Some(&b"tea"[..]));
}
