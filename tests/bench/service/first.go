package main

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// first writes one record to each partition of a single broker, which may still be starting. It prints the time of the
// last acknowledgement in Unix seconds.
func first(o options) error {
	const backoff, limit = 5 * time.Millisecond, 10 * time.Minute
	time.AfterFunc(limit, func() { fail("not every partition was written", context.DeadlineExceeded) })
	// The client's own retries of a connection would be too slow to time a start.
	for ; ; time.Sleep(time.Millisecond) {
		if socket, err := net.Dial("tcp", o.bootstrap); err == nil {
			socket.Close()
			break
		}
	}
	producer, err := kgo.NewClient(kgo.SeedBrokers(o.bootstrap), kgo.AllowAutoTopicCreation(), kgo.ProducerLinger(0),
		kgo.DisableIdempotentWrite(), kgo.UnknownTopicRetries(-1), kgo.MaxBufferedRecords(o.partitions),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RetryBackoffFn(func(int) time.Duration { return backoff }),
		// Large metadata responses are not to slow the broker down.
		kgo.MetadataMinAge(backoff*time.Duration(2+o.partitions/250)))
	if err != nil {
		return err
	}
	var records []*kgo.Record
	for partition := range int32(o.partitions) {
		records = append(records, &kgo.Record{Topic: o.topic, Partition: partition, Value: []byte("first")})
	}
	if err := producer.ProduceSync(context.Background(), records...).FirstErr(); err != nil {
		return err
	}
	_, err = fmt.Println(float64(time.Now().UnixMicro()) / 1e6)
	return err
}
