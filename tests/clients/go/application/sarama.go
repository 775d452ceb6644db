package main

import (
	"context"
	"time"

	"github.com/IBM/sarama"
)

type saramaClient struct {
	brokers  []string
	producer sarama.AsyncProducer
}

func newSarama(broker, mode string) library {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	if mode == "idempotent" {
		// sarama refuses idempotence without the other two.
		config.Producer.Idempotent = true
		config.Producer.RequiredAcks = sarama.WaitForAll
		config.Net.MaxOpenRequests = 1
	}
	brokers := []string{broker}
	producer := must(sarama.NewAsyncProducer(brokers, config))
	go func() {
		for {
			select {
			case sent := <-producer.Successes():
				reportDelivery(must(sent.Value.Encode()), nil)
			case failure := <-producer.Errors():
				reportDelivery(must(failure.Msg.Value.Encode()), failure.Err)
			}
		}
	}()
	return saramaClient{brokers, producer}
}

func (client saramaClient) send(topic string, records []record) {
	for _, it := range records {
		key, value := sarama.ByteEncoder(it.key), sarama.ByteEncoder(it.value)
		client.producer.Input() <- &sarama.ProducerMessage{Topic: topic, Key: key, Value: value}
	}
}

func (client saramaClient) consume(topic string) {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Return.Errors = true
	group := must(sarama.NewConsumerGroup(client.brokers, topic, config))
	go func() {
		for err := range group.Errors() {
			reportError(err)
		}
	}()
	// Consume returns at the end of each generation of the group.
	for {
		if err := group.Consume(context.Background(), []string{topic}, claimReader{}); err != nil {
			reportError(err)
			time.Sleep(time.Second)
		}
	}
}

type claimReader struct{}

func (claimReader) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (claimReader) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (claimReader) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for read := range claim.Messages() {
		reportRead(read.Key, read.Value)
		session.MarkMessage(read, "")
	}
	return nil
}
