package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// About 16 KB after compression, which is the Java producer's default batch size.
	batchRecords = 50
	// The most that an idempotent producer may have.
	requestsInFlight = 5

	// The positions of fields in a batch's header.
	lengthAt, lengthEnd, crcAt, crcEnd, sequenceAt = 8, 12, 17, 21, 53
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// encoded sends batches that were compressed beforehand, and reads only the headers of fetched ones, so that the
// brokers limit the rate. Each call of produce sends one batch. Any error ends the program, because nothing is retried.
type encoded struct {
	*recorder
	batches  [][]byte
	producer *kmsg.InitProducerIDResponse
	// For each partition, the queue of its leader's connection.
	queues []chan int
	// The due times of the batches, by their numbers. Batch n belongs to partition n % partitions.
	due      []time.Duration
	dueMutex sync.Mutex
}

// A leader has the end offsets of the partitions that one broker leads.
type leader map[int32]int64

func newEncoded(o options, r *recorder) (client, error) {
	admin, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(o.bootstrap, ",")...), kgo.DialTLSConfig(tlsConfig(o)))
	if err != nil {
		return nil, err
	}
	defer admin.Close()
	e := &encoded{recorder: r, batches: compressBatches(), queues: make([]chan int, o.partitions)}
	var leaders map[string]leader
	if !r.until(func() bool { leaders, err = e.prepare(admin); return err == nil }) {
		return nil, err
	}
	for address, ends := range leaders {
		queue := make(chan int, 2*len(ends))
		for partition := range ends {
			e.queues[partition] = queue
		}
		go e.send(dial(o, address), queue, len(ends))
		if o.consumes {
			go e.fetch(dial(o, address), ends)
		}
	}
	return e, nil
}

func compressBatches() (batches [][]byte) {
	events := newEvents()
	compressor, err := kgo.DefaultCompressor(kgo.Lz4Compression())
	check("lz4 is not available", err)
	for first := 0; first < distinctValues; first += batchRecords {
		var plain []byte
		for n := range batchRecords {
			record := kmsg.Record{OffsetDelta: int32(n)}
			record.Key, record.Value = events.get(first + n)
			// A length of zero takes one byte.
			record.Length = int32(len(record.AppendTo(nil)) - 1)
			plain = record.AppendTo(plain)
		}
		compressed, _ := compressor.Compress(new(bytes.Buffer), plain)
		batches = append(batches, compressed)
	}
	return batches
}

// prepare gets a producer id, and returns the leaders by their addresses. It fails while the topic is being created.
func (e *encoded) prepare(admin *kgo.Client) (map[string]leader, error) {
	var err error
	if e.producer, err = kmsg.NewPtrInitProducerIDRequest().RequestWith(context.Background(), admin); err != nil {
		return nil, err
	}
	err = kerr.ErrorForCode(e.producer.ErrorCode)
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: e.topic}}
	for partition := range int32(e.partitions) {
		latest := kmsg.ListOffsetsRequestTopicPartition{Partition: partition, CurrentLeaderEpoch: -1, Timestamp: -1}
		request.Topics[0].Partitions = append(request.Topics[0].Partitions, latest)
	}
	leaders := map[string]leader{}
	for _, shard := range admin.RequestSharded(context.Background(), request) {
		if shard.Err != nil {
			return nil, shard.Err
		}
		ends := leader{}
		for _, partition := range shard.Resp.(*kmsg.ListOffsetsResponse).Topics[0].Partitions {
			err = errors.Join(err, kerr.ErrorForCode(partition.ErrorCode))
			ends[partition.Partition] = partition.Offset
		}
		leaders[fmt.Sprint(shard.Meta.Host, ":", shard.Meta.Port)] = ends
	}
	return leaders, err
}

func (e *encoded) produce(_, _ []byte, due time.Duration) {
	e.dueMutex.Lock()
	n := len(e.due)
	e.due = append(e.due, due)
	e.dueMutex.Unlock()
	e.queues[n%e.partitions] <- n
}

func (e *encoded) dueOf(n int) time.Duration {
	e.dueMutex.Lock()
	defer e.dueMutex.Unlock()
	return e.due[n]
}

// encode writes batch n over the content of buffer.
func (e *encoded) encode(buffer []byte, n int) []byte {
	now := time.Now().UnixMilli()
	batch := kmsg.RecordBatch{
		Magic: 2, Attributes: int16(kgo.CodecLz4), FirstTimestamp: now, MaxTimestamp: now,
		ProducerID: e.producer.ProducerID, ProducerEpoch: e.producer.ProducerEpoch,
		FirstSequence: int32(n / e.partitions * batchRecords), LastOffsetDelta: batchRecords - 1,
		NumRecords: batchRecords, Records: e.batches[n%len(e.batches)],
	}
	buffer = batch.AppendTo(buffer[:0])
	binary.BigEndian.PutUint32(buffer[lengthAt:], uint32(len(buffer)-lengthEnd))
	binary.BigEndian.PutUint32(buffer[crcAt:], crc32.Checksum(buffer[crcEnd:], castagnoli))
	return buffer
}

// send makes requests of the queued batches, with at most one for each of the leader's partitions.
func (e *encoded) send(c *connection, queue chan int, partitions int) {
	// The receiver holds one more.
	inFlight := make(chan []int, requestsInFlight-1)
	go e.receive(c, inFlight)
	slots := make([]kmsg.ProduceRequestTopicPartition, partitions)
	for first := range queue {
		numbers := []int{first}
		for lingered := time.After(linger); len(numbers) < partitions && lingered != nil; {
			select {
			case n := <-queue:
				numbers = append(numbers, n)
			case <-lingered:
				lingered = nil
			}
		}
		inFlight <- numbers
		for i, n := range numbers {
			slots[i].Partition, slots[i].Records = int32(n%e.partitions), e.encode(slots[i].Records, n)
		}
		topics := []kmsg.ProduceRequestTopic{{Topic: e.topic, Partitions: slots[:len(numbers)]}}
		c.write(&kmsg.ProduceRequest{Version: 8, Acks: -1, TimeoutMillis: 30_000, Topics: topics})
	}
}

func (e *encoded) receive(c *connection, inFlight chan []int) {
	for numbers := range inFlight {
		response := kmsg.ProduceResponse{Version: 8}
		c.read(&response)
		for _, partition := range response.Topics[0].Partitions {
			check("a batch was not written", kerr.ErrorForCode(partition.ErrorCode))
		}
		for _, n := range numbers {
			e.acknowledged(int32(n%e.partitions), e.dueOf(n), nil)
		}
	}
}

func (e *encoded) fetch(c *connection, offsets leader) {
	for {
		request := kmsg.NewPtrFetchRequest()
		request.Version, request.MaxWaitMillis, request.MinBytes, request.MaxBytes = 11, 500, 1, 50<<20
		request.Topics = []kmsg.FetchRequestTopic{{Topic: e.topic}}
		// A map's order varies, so no partition is always last.
		for partition, offset := range offsets {
			from := kmsg.NewFetchRequestTopicPartition()
			from.Partition, from.FetchOffset, from.PartitionMaxBytes = partition, offset, 1<<20
			request.Topics[0].Partitions = append(request.Topics[0].Partitions, from)
		}
		c.write(request)
		response := kmsg.FetchResponse{Version: 11}
		c.read(&response)
		check("a fetch failed", kerr.ErrorForCode(response.ErrorCode))
		for _, partition := range response.Topics[0].Partitions {
			check("a fetch failed", kerr.ErrorForCode(partition.ErrorCode))
			for rest := partition.RecordBatches; len(rest) >= lengthEnd; {
				size := lengthEnd + int(binary.BigEndian.Uint32(rest[lengthAt:]))
				if size > len(rest) {
					break
				}
				round := int(binary.BigEndian.Uint32(rest[sequenceAt:])) / batchRecords
				e.consumed(partition.Partition, e.dueOf(round*e.partitions+int(partition.Partition)))
				offsets[partition.Partition] += batchRecords
				rest = rest[size:]
			}
		}
	}
}

func (e *encoded) close() {}
