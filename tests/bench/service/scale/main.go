// Command scale runs one step of `cargo xtask versus scale`, and prints "done". It retries until its caller ends it.
package main

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	replicas           = 3
	partitionsPerTopic = 100
	// Kafka limits the metadata records that one request may cause.
	topicsPerRequest = 10
	backoff          = 100 * time.Millisecond
)

type bench struct {
	client     *kgo.Client
	partitions int
	// The number of partitions of each topic.
	topics map[string]int32
}

func main() {
	bootstrap := flag.String("bootstrap", "", "the brokers' addresses, separated by commas")
	partitions := flag.Int("partitions", 3_000, "the number of partitions of all topics together")
	records := flag.Int("records", 1, "how many records to read from each partition")
	flag.Parse()
	b := bench{partitions: *partitions, topics: map[string]int32{}}
	for first := 0; first < b.partitions; first += partitionsPerTopic {
		b.topics[fmt.Sprint("scale-", first)] = int32(min(partitionsPerTopic, b.partitions-first))
	}
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(*bootstrap, ",")...),
		kgo.RetryBackoffFn(func(int) time.Duration { return backoff }),
		kgo.MetadataMinAge(5 * backoff),
		kgo.UnknownTopicRetries(-1),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MaxBufferedRecords(b.partitions),
	}
	step := flag.Arg(0)
	if step == "read" {
		options = append(options, kgo.ConsumerGroup("scale"), kgo.ConsumeTopics(b.names()...))
	}
	var err error
	b.client, err = kgo.NewClient(options...)
	check(err)
	switch step {
	case "create":
		b.create()
		b.write()
	case "write":
		b.write()
	case "in-sync":
		b.awaitInSync()
	case "read":
		b.read(*records)
	default:
		check(fmt.Errorf("unknown step %q; expected create, write, in-sync or read", step))
	}
	fmt.Println("done")
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "scale:", err)
		os.Exit(1)
	}
}

func (b bench) names() []string {
	return slices.Sorted(maps.Keys(b.topics))
}

func (b bench) create() {
	for names := range slices.Chunk(b.names(), topicsPerRequest) {
		request := kmsg.NewPtrCreateTopicsRequest()
		request.TimeoutMillis = int32(time.Hour.Milliseconds())
		for _, name := range names {
			topic := kmsg.NewCreateTopicsRequestTopic()
			topic.Topic, topic.NumPartitions, topic.ReplicationFactor = name, b.topics[name], replicas
			request.Topics = append(request.Topics, topic)
		}
		response, err := request.RequestWith(context.Background(), b.client)
		check(err)
		for _, topic := range response.Topics {
			// The cluster is new, so only a retry of this request finds the topic.
			if topic.ErrorCode != kerr.TopicAlreadyExists.Code {
				check(kerr.ErrorForCode(topic.ErrorCode))
			}
		}
	}
}

// write sends one record to every partition, with acks=all.
func (b bench) write() {
	var records []*kgo.Record
	for name, partitions := range b.topics {
		for partition := range partitions {
			records = append(records, &kgo.Record{Topic: name, Partition: partition, Value: []byte(name)})
		}
	}
	for _, record := range records {
		b.client.Produce(context.Background(), record, func(_ *kgo.Record, err error) { check(err) })
	}
	check(b.client.Flush(context.Background()))
}

// awaitInSync queries only the first broker, because one that has just restarted may have stale metadata.
func (b bench) awaitInSync() {
	for {
		began, inSync := time.Now(), 0
		if response, err := kmsg.NewPtrMetadataRequest().RequestWith(context.Background(), b.client.SeedBrokers()[0]); err == nil {
			for _, topic := range response.Topics {
				for _, partition := range topic.Partitions {
					if b.topics[*topic.Topic] > 0 && len(partition.ISR) == replicas {
						inSync++
					}
				}
			}
		}
		if inSync == b.partitions {
			return
		}
		// Large responses are not to slow the brokers down.
		time.Sleep(backoff + 4*time.Since(began))
	}
}

// read consumes that many records from every partition, and commits the offsets.
func (b bench) read(records int) {
	type partition struct {
		topic string
		index int32
	}
	counts := map[partition]int{}
	for complete := 0; complete < b.partitions; {
		b.client.PollFetches(context.Background()).EachRecord(func(record *kgo.Record) {
			key := partition{record.Topic, record.Partition}
			if counts[key]++; counts[key] == records {
				complete++
			}
		})
	}
	check(b.client.CommitUncommittedOffsets(context.Background()))
}
