package main

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

type franzGo struct {
	broker   string
	producer *kgo.Client
}

func newFranzGo(broker, mode string) library {
	modes := map[string][]kgo.Opt{
		"hasty":  {kgo.RecordDeliveryTimeout(3 * time.Second)},
		"plain":  {kgo.DisableIdempotentWrite()},
		"gzip":   {kgo.ProducerBatchCompression(kgo.GzipCompression())},
		"snappy": {kgo.ProducerBatchCompression(kgo.SnappyCompression())},
		"lz4":    {kgo.ProducerBatchCompression(kgo.Lz4Compression())},
		"zstd":   {kgo.ProducerBatchCompression(kgo.ZstdCompression())},
	}
	return franzGo{broker, must(kgo.NewClient(append(modes[mode], kgo.SeedBrokers(broker))...))}
}

func (client franzGo) send(topic string, records []record) {
	report := func(sent *kgo.Record, err error) { reportDelivery(sent.Value, err) }
	for _, it := range records {
		client.producer.Produce(context.Background(), &kgo.Record{Topic: topic, Key: it.key, Value: it.value}, report)
	}
}

func (client franzGo) consume(topic string) {
	consumer := must(kgo.NewClient(kgo.SeedBrokers(client.broker), kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic)))
	for {
		fetches := consumer.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { reportError(err) })
		fetches.EachRecord(func(read *kgo.Record) { reportRead(read.Key, read.Value) })
		if fetches.Err() != nil {
			time.Sleep(time.Second)
		}
	}
}
