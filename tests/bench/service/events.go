package main

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
)

const (
	// Sizes are log-normal: half of the events are below the median, and one in a hundred is above 2.5 KB.
	medianBytes = 500
	sigma       = 0.7
	// Both are prime, so keys and values combine differently each time around.
	distinctValues = 20_021
	distinctKeys   = 99_991
)

var categories = []string{
	"books", "garden", "toys", "audio", "shoes", "kitchen", "tools", "sports",
	"office", "beauty", "games", "pets", "outdoor", "grocery", "baby",
}

// events holds the keys and values, which are generated beforehand from a fixed seed.
type events struct {
	keys, values [][]byte
	// The mean size of a value.
	meanBytes float64
}

type line struct {
	Item     string  `json:"item"`
	Category string  `json:"cat"`
	Amount   float64 `json:"amount"`
}

type order struct {
	Order    string `json:"order"`
	Customer int    `json:"customer"`
	Lines    []line `json:"lines"`
}

func newEvents() events {
	const envelopeBytes, lineBytes = 56, 51
	random := rand.New(rand.NewPCG(1, 2))
	var e events
	for n := range distinctKeys {
		e.keys = append(e.keys, fmt.Append(nil, n))
	}
	for range distinctValues {
		size := medianBytes * math.Exp(sigma*random.NormFloat64())
		event := order{Order: fmt.Sprintf("%016x", random.Uint64()), Customer: random.IntN(1_000_000)}
		for range max(1, int(math.Ceil((size-envelopeBytes)/lineBytes))) {
			event.Lines = append(event.Lines, line{
				Item:     fmt.Sprintf("%08x", random.Uint32()),
				Category: categories[random.IntN(len(categories))],
				Amount:   float64(random.IntN(50_000)) / 100,
			})
		}
		value, err := json.Marshal(event)
		if err != nil {
			panic(err)
		}
		e.values = append(e.values, value)
		e.meanBytes += float64(len(value)) / distinctValues
	}
	return e
}

func (e events) get(n int) (key, value []byte) {
	return e.keys[n%distinctKeys], e.values[n%distinctValues]
}
