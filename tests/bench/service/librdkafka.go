package main

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// librdkafka uses the C library that confluent-kafka-go bundles. Its consumer has no fetch sessions, and names all its
// partitions in every request.
type librdkafka struct {
	topic    string
	producer *kafka.Producer
	closing  atomic.Bool
	// Closed when the consumer has left its group.
	closed chan struct{}
}

// withSecurity adds the settings for TLS, if the options ask for it.
func withSecurity(o options, settings kafka.ConfigMap) *kafka.ConfigMap {
	if o.authority != "" {
		settings["security.protocol"], settings["ssl.ca.location"] = "SSL", o.authority
	}
	return &settings
}

func newLibrdkafka(o options, r *recorder) (client, error) {
	producer, err := kafka.NewProducer(withSecurity(o, kafka.ConfigMap{
		"bootstrap.servers":            o.bootstrap,
		"enable.idempotence":           true,
		"enable.sparse.connections":    o.sparse,
		"compression.type":             map[bool]string{true: "lz4", false: "none"}[o.compresses],
		"linger.ms":                    int(linger.Milliseconds()),
		"queue.buffering.max.messages": maxBufferedRecords,
		"go.delivery.report.fields":    "none",
		"log_level":                    2,
	}))
	if err != nil {
		return nil, err
	}
	go func() {
		for event := range producer.Events() {
			if m, isReport := event.(*kafka.Message); isReport {
				r.acknowledged(m.TopicPartition.Partition, m.Opaque.(time.Duration), m.TopicPartition.Error)
			}
		}
	}()
	l := &librdkafka{topic: o.topic, producer: producer, closed: make(chan struct{})}
	if !o.consumes {
		close(l.closed)
		return l, nil
	}
	consumer, err := kafka.NewConsumer(withSecurity(o, kafka.ConfigMap{
		"bootstrap.servers": o.bootstrap,
		"group.id":          newGroupID(o),
		"auto.offset.reset": "latest",
		"log_level":         2,
	}))
	if err != nil {
		return nil, err
	}
	if err := consumer.Subscribe(o.topic, nil); err != nil {
		return nil, err
	}
	go func() {
		defer close(l.closed)
		defer consumer.Close()
		for !l.closing.Load() {
			if m, isRecord := consumer.Poll(100).(*kafka.Message); isRecord && m.TopicPartition.Error == nil {
				r.consumed(m.TopicPartition.Partition, decodeDue(m.Headers[0].Value))
			}
		}
	}()
	return l, nil
}

func (l *librdkafka) produce(key, value []byte, due time.Duration) {
	message := &kafka.Message{
		TopicPartition: kafka.TopicPartition{Topic: &l.topic, Partition: kafka.PartitionAny},
		Key:            key,
		Value:          value,
		Headers:        []kafka.Header{{Key: dueHeader, Value: encodeDue(due)}},
		Opaque:         due,
	}
	for {
		err := l.producer.Produce(message, nil)
		if err == nil {
			return
		}
		if rejection := (kafka.Error{}); !errors.As(err, &rejection) || rejection.Code() != kafka.ErrQueueFull {
			fail("a record was not queued", err)
		}
		time.Sleep(time.Millisecond)
	}
}

func (l *librdkafka) close() {
	l.closing.Store(true)
	<-l.closed
}
