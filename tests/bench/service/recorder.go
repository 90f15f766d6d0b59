package main

import (
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const dueHeader = "due"

func encodeDue(due time.Duration) []byte {
	return binary.BigEndian.AppendUint64(nil, uint64(due))
}

func decodeDue(header []byte) time.Duration {
	return time.Duration(binary.BigEndian.Uint64(header))
}

// recorder times the measured interval, and collects the latencies of the records that are due in it.
type recorder struct {
	options
	origin time.Time
	// The start of the interval, relative to origin; the largest duration during the warm-up.
	start atomic.Int64

	mutex sync.Mutex
	// The partitions that have delivered a record to the end of its path.
	reached map[int32]bool
	// Acknowledgements that arrived during the interval, whenever their records were due.
	records          int
	acks, endToEnd   []time.Duration
	stopped          bool
	drainMBPerSecond float64
	removedReplicas  int
}

type figures struct {
	Records    int     `json:"records"`
	Seconds    float64 `json:"seconds"`
	AckP99     float64 `json:"ack_p99_ms"`
	AckMax     float64 `json:"ack_max_ms"`
	ConsumeP50 float64 `json:"end_to_end_p50_ms"`
	ConsumeP99 float64 `json:"end_to_end_p99_ms"`
	// Of values, before compression. SentMB includes the warm-up.
	MBPerSecond      float64 `json:"mb_s"`
	SentMB           float64 `json:"sent_mb"`
	DrainMBPerSecond float64 `json:"drain_mb_s"`
	RemovedReplicas  int     `json:"removed_replicas"`
}

func newRecorder(o options) *recorder {
	r := &recorder{options: o, origin: time.Now(), reached: map[int32]bool{}}
	r.start.Store(math.MaxInt64)
	return r
}

func (r *recorder) now() time.Duration {
	return time.Since(r.origin)
}

func (r *recorder) isOver(at time.Duration) bool {
	return at-time.Duration(r.start.Load()) >= r.duration
}

func (r *recorder) isMeasured(at time.Duration) bool {
	return at >= time.Duration(r.start.Load()) && !r.isOver(at)
}

// paysForPolls is true from two polls before the interval until five polls after it. A consumer that has fallen further
// behind then reads the rest at no cost, so that it does not lengthen the run.
func (r *recorder) paysForPolls() bool {
	return r.now()+2*r.pollCost >= time.Duration(r.start.Load()) && !r.isOver(r.now()-5*r.pollCost)
}

// fail ends the program: figures from a run that lost records would mean nothing.
func fail(what string, err error) {
	fmt.Fprintf(os.Stderr, "service load: %s: %v\n", what, err)
	os.Exit(1)
}

func (r *recorder) acknowledged(partition int32, due time.Duration, err error) {
	if err != nil {
		fail("a record was not written", err)
	}
	now := r.now()
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if !r.consumes {
		r.reached[partition] = true
	}
	if r.isMeasured(now) {
		r.records++
	}
	if r.isMeasured(due) {
		r.acks = append(r.acks, now-due)
	}
}

func (r *recorder) consumed(partition int32, due time.Duration) {
	now := r.now()
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.isMeasured(due) {
		r.endToEnd = append(r.endToEnd, now-due)
	} else {
		r.reached[partition] = true
	}
}

// until polls a condition under the mutex, and reports whether it came true in time.
func (r *recorder) until(condition func() bool) bool {
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		r.mutex.Lock()
		isTrue := condition()
		r.mutex.Unlock()
		if isTrue {
			return true
		}
	}
	return false
}

// timeInterval starts the interval one warm-up after records have passed through every partition. The consumer starts
// at the end of each partition, so only then is it certain to see every later record.
func (r *recorder) timeInterval() {
	if !r.until(func() bool { return len(r.reached) >= r.partitions }) {
		fail("the warm-up did not reach every partition", os.ErrDeadlineExceeded)
	}
	// Published ahead, so that the producer and the recorder agree on which records count.
	start := r.now() + max(r.warmUp, 100*time.Millisecond)
	r.start.Store(int64(start))
	time.Sleep(start - r.now())
	fmt.Println("start")
	if r.backlog != "" {
		r.drainMBPerSecond = drain(r.options)
	}
	time.Sleep(start + r.duration - r.now())
	fmt.Println("stop")
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.stopped = true
}

// await waits for all the records that were due in the interval.
func (r *recorder) await(sent int) (figures, error) {
	isComplete := r.until(func() bool {
		return r.stopped && len(r.acks) >= sent && (!r.consumes || len(r.endToEnd) >= sent)
	})
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if !isComplete || r.records == 0 {
		return figures{}, fmt.Errorf("of %d records, %d were acknowledged and %d consumed; the interval had %d acks",
			sent, len(r.acks), len(r.endToEnd), r.records)
	}
	slices.Sort(r.acks)
	slices.Sort(r.endToEnd)
	return figures{
		Records:    r.records,
		Seconds:    r.duration.Seconds(),
		AckP99:     quantileMs(r.acks, 0.99),
		AckMax:     quantileMs(r.acks, 1),
		ConsumeP50: quantileMs(r.endToEnd, 0.5),
		ConsumeP99: quantileMs(r.endToEnd, 0.99),

		DrainMBPerSecond: r.drainMBPerSecond,
		RemovedReplicas:  r.removedReplicas,
	}, nil
}

func quantileMs(sorted []time.Duration, quantile float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[int(quantile*float64(len(sorted)-1))].Seconds() * 1000
}
