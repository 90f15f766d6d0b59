package main

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// watchISR counts the topic's replicas that it ever sees outside their ISR.
func (r *recorder) watchISR() {
	admin, removed := newKgo(r.options), map[[2]int32]bool{}
	for range time.Tick(500 * time.Millisecond) {
		request := kmsg.NewPtrMetadataRequest()
		request.Topics, request.AllowAutoTopicCreation = []kmsg.MetadataRequestTopic{{Topic: &r.topic}}, false
		response, err := request.RequestWith(context.Background(), admin)
		check("the ISRs were not read", err)
		for _, partition := range response.Topics[0].Partitions {
			for _, replica := range partition.Replicas {
				if !slices.Contains(partition.ISR, replica) {
					removed[[2]int32{partition.Partition, replica}] = true
				}
			}
		}
		r.mutex.Lock()
		r.removedReplicas = len(removed)
		r.mutex.Unlock()
	}
}
