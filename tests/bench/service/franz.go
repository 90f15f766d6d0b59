package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// franz uses franz-go, which is idempotent with acks=all by default, and whose consumer has fetch sessions.
type franz struct {
	producers    []*kgo.Client
	sent         int
	consumer     *kgo.Client
	acknowledged func(*kgo.Record, error)
}

func newGroupID(o options) string {
	return fmt.Sprint(o.topic, "-", time.Now().UnixNano())
}

// tlsConfig returns nil for plaintext.
func tlsConfig(o options) *tls.Config {
	if o.authority == "" {
		return nil
	}
	pem, err := os.ReadFile(o.authority)
	authorities := x509.NewCertPool()
	if !authorities.AppendCertsFromPEM(pem) {
		fail("no certificate was read from "+o.authority, err)
	}
	return &tls.Config{RootCAs: authorities}
}

func newKgo(o options, more ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(more, kgo.SeedBrokers(strings.Split(o.bootstrap, ",")...),
		kgo.DialTLSConfig(tlsConfig(o)), kgo.DefaultProduceTopic(o.topic), kgo.ProducerLinger(linger),
		// With the default of 5 s, a run would wait that long for a topic that was just created.
		kgo.MetadataMinAge(250*time.Millisecond))...)
	check("the client's options are invalid", err)
	return c
}

func newFranz(o options, r *recorder) (client, error) {
	f := &franz{acknowledged: func(record *kgo.Record, err error) {
		r.acknowledged(record.Partition, decodeDue(record.Headers[0].Value), err)
	}}
	codec := kgo.NoCompression()
	if o.compresses {
		codec = kgo.Lz4Compression()
	}
	for range o.producers {
		buffer := kgo.MaxBufferedRecords(maxBufferedRecords / o.producers)
		f.producers = append(f.producers, newKgo(o, kgo.ProducerBatchCompression(codec), buffer))
	}
	if !o.consumes {
		return f, nil
	}
	f.consumer = newKgo(o, kgo.ConsumerGroup(newGroupID(o)), kgo.ConsumeTopics(o.topic),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), kgo.FetchMaxWait(500*time.Millisecond))
	go func() {
		for {
			fetches := f.consumer.PollFetches(context.Background())
			if fetches.IsClientClosed() {
				return
			}
			fetches.EachRecord(func(record *kgo.Record) {
				r.consumed(record.Partition, decodeDue(record.Headers[0].Value))
			})
			if r.paysForPolls() {
				time.Sleep(o.pollCost)
			}
		}
	}()
	return f, nil
}

func (f *franz) produce(key, value []byte, due time.Duration) {
	headers := []kgo.RecordHeader{{Key: dueHeader, Value: encodeDue(due)}}
	producer := f.producers[f.sent%len(f.producers)]
	f.sent++
	producer.Produce(context.Background(), &kgo.Record{Key: key, Value: value, Headers: headers}, f.acknowledged)
}

func (f *franz) close() {
	if f.consumer != nil {
		f.consumer.Close()
	}
}
