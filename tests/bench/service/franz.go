package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// franz uses franz-go, which is idempotent with acks=all by default, and whose consumer has fetch sessions.
type franz struct {
	producer, consumer *kgo.Client
	acknowledged       func(*kgo.Record, error)
}

func newGroupID(o options) string {
	return fmt.Sprint(o.topic, "-", time.Now().UnixNano())
}

func newFranz(o options, r *recorder) (client, error) {
	brokers := kgo.SeedBrokers(strings.Split(o.bootstrap, ",")...)
	producer, err := kgo.NewClient(brokers, kgo.DefaultProduceTopic(o.topic), kgo.ProducerLinger(linger),
		kgo.ProducerBatchCompression(kgo.Lz4Compression()), kgo.MaxBufferedRecords(maxBufferedRecords),
		// With the default of 5 s, a run would wait that long for a topic that was just created.
		kgo.MetadataMinAge(250*time.Millisecond))
	if err != nil {
		return nil, err
	}
	f := &franz{producer: producer, acknowledged: func(record *kgo.Record, err error) {
		r.acknowledged(record.Partition, decodeDue(record.Headers[0].Value), err)
	}}
	if !o.consumes {
		return f, nil
	}
	f.consumer, err = kgo.NewClient(brokers, kgo.ConsumerGroup(newGroupID(o)), kgo.ConsumeTopics(o.topic),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.MetadataMinAge(250*time.Millisecond))
	if err != nil {
		return nil, err
	}
	go func() {
		for {
			fetches := f.consumer.PollFetches(context.Background())
			if fetches.IsClientClosed() {
				return
			}
			fetches.EachRecord(func(record *kgo.Record) {
				r.consumed(record.Partition, decodeDue(record.Headers[0].Value))
			})
		}
	}()
	return f, nil
}

func (f *franz) produce(key, value []byte, due time.Duration) {
	headers := []kgo.RecordHeader{{Key: dueHeader, Value: encodeDue(due)}}
	f.producer.Produce(context.Background(), &kgo.Record{Key: key, Value: value, Headers: headers}, f.acknowledged)
}

func (f *franz) close() {
	if f.consumer != nil {
		f.consumer.Close()
	}
}
