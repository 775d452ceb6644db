package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
)

// kafka-go hands transaction markers to the application, and only their size tells them from records.
const markerValueBytes = 6

type kafkaGo struct {
	broker string
	writer *kafka.Writer
}

// newKafkaGo makes the writer as kafka-go's README does. Such a writer has `acks=0`.
func newKafkaGo(broker, _ string) library {
	return kafkaGo{broker, &kafka.Writer{Addr: kafka.TCP(broker)}}
}

func (client kafkaGo) send(topic string, records []record) {
	messages := make([]kafka.Message, len(records))
	for index, it := range records {
		messages[index] = kafka.Message{Topic: topic, Key: it.key, Value: it.value}
	}
	err := client.writer.WriteMessages(context.Background(), messages...)
	byRecord, isPartial := errors.AsType[kafka.WriteErrors](err)
	for index, it := range records {
		if isPartial {
			reportDelivery(it.value, byRecord[index])
		} else {
			reportDelivery(it.value, err)
		}
	}
}

// commit uses a `kafka.Client`, which takes any idle connection of its pool for a request, and retries nothing.
func (client kafkaGo) commit(topic string, partitions, count int) {
	pooled := &kafka.Client{Addr: kafka.TCP(client.broker)}
	var committers sync.WaitGroup
	for partition := range partitions {
		committers.Go(func() {
			for offset := 1; offset <= count; offset++ {
				offsets := map[string][]kafka.OffsetCommit{topic: {{Partition: partition, Offset: int64(offset)}}}
				request := &kafka.OffsetCommitRequest{GroupID: topic, GenerationID: -1, Topics: offsets}
				response, err := pooled.OffsetCommit(context.Background(), request)
				if err == nil {
					err = response.Topics[topic][0].Error
				}
				if err != nil {
					reportError(err)
				}
			}
		})
	}
	committers.Wait()
}

func (client kafkaGo) consume(topic string) {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{client.broker}, GroupID: topic, Topic: topic})
	for {
		// ReadMessage would drop a record whose commit fails.
		read, err := reader.FetchMessage(context.Background())
		if err == nil {
			if len(read.Value) == markerValueBytes {
				reportError(errors.New("a transaction marker was read as a record"))
			} else {
				reportRead(read.Key, read.Value)
			}
			err = reader.CommitMessages(context.Background(), read)
		}
		if err != nil {
			reportError(err)
			time.Sleep(time.Second)
		}
	}
}
