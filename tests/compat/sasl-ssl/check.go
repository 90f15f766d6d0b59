// franz-go produces and consumes over SASL_SSL with each mechanism.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func roundTrip(mechanism sasl.Mechanism) error {
	authority, err := os.ReadFile(os.Getenv("CA"))
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	topic := "franz-go-" + mechanism.Name() + "-" + os.Getenv("SCRAM_USER")
	client, err := kgo.NewClient(
		kgo.SeedBrokers(os.Getenv("SASL_SSL")), kgo.DialTLSConfig(&tls.Config{RootCAs: roots}), kgo.SASL(mechanism),
		kgo.AllowAutoTopicCreation(), kgo.MetadataMinAge(100*time.Millisecond), kgo.ConsumerGroup(topic))
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("one")}).FirstErr(); err != nil {
		return err
	}
	client.AddConsumeTopics(topic)
	fetches := client.PollFetches(ctx)
	if records := fetches.Records(); len(records) != 1 || string(records[0].Value) != "one" {
		return fmt.Errorf("consumed %d records: %v", len(records), fetches.Err())
	}
	return nil
}

func main() {
	encode := func(json string) string { return base64.RawURLEncoding.EncodeToString([]byte(json)) + "." }
	now := time.Now().Unix()
	token := encode(`{"alg":"none"}`) + encode(fmt.Sprintf(`{"sub":"alice","iat":%d,"exp":%d}`, now, now+600))
	user := scram.Auth{User: os.Getenv("SCRAM_USER"), Pass: "scram-secret"}
	for _, mechanism := range []sasl.Mechanism{
		plain.Auth{User: "alice", Pass: "alice-secret"}.AsMechanism(),
		user.AsSha256Mechanism(),
		user.AsSha512Mechanism(),
		oauth.Auth{Token: token}.AsMechanism(),
	} {
		if err := roundTrip(mechanism); err != nil {
			fmt.Printf("FAIL franz-go %s\t%v\n", mechanism.Name(), err)
		} else {
			fmt.Printf("ok franz-go %s\n", mechanism.Name())
		}
	}
}
