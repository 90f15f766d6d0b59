package main

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// fill writes at least o.fillMB of values to the topic.
func fill(o options) error {
	settings := []kgo.Opt{kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MaxBufferedRecords(maxBufferedRecords)}
	if o.fillBytes > 0 {
		// A batch near a partition's fetch limit would leave up to half of that limit unused.
		settings = append(settings, kgo.ProducerBatchMaxBytes(64<<10))
	}
	producer, fixed := newKgo(o, settings...), make([]byte, o.fillBytes)
	defer producer.Close()
	stalled := time.AfterFunc(timeout, func() { fail("the topic was not filled", context.DeadlineExceeded) })
	events := newEvents()
	acknowledged := func(_ *kgo.Record, err error) { check("a record was not written", err) }
	for n, left := 0, o.fillMB*1e6; left > 0; n++ {
		key, value := events.get(n)
		if o.fillBytes > 0 {
			value = fixed
		}
		producer.Produce(context.Background(), &kgo.Record{Key: key, Value: value}, acknowledged)
		left -= len(value)
		if n%maxBufferedRecords == 0 {
			stalled.Reset(timeout)
		}
	}
	return producer.Flush(context.Background())
}

// drain reads the backlog to its end, or for the measured time, and returns the rate in MB/s.
func drain(o options) float64 {
	began, bytes := time.Now(), 0
	interval, cancel := context.WithTimeout(context.Background(), o.duration)
	defer cancel()
	for bytes = readBacklog(interval, o); o.rereads && interval.Err() == nil; {
		bytes += readBacklog(interval, o)
	}
	return float64(bytes) / 1e6 / time.Since(began).Seconds()
}

func readBacklog(interval context.Context, o options) (bytes int) {
	consumer := newKgo(o, kgo.ConsumeTopics(o.backlog))
	defer consumer.Close()
	for bytes < o.backlogMB*1e6 && interval.Err() == nil {
		fetches := consumer.PollFetches(interval)
		if interval.Err() == nil {
			check("the backlog was not read", fetches.Err())
		}
		fetches.EachRecord(func(record *kgo.Record) { bytes += len(record.Value) })
	}
	return bytes
}
