// franz-go produces and consumes over SASL_SSL with each mechanism, and with a client certificate.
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

// roundTrip logs in with the mechanism or, if that is nil, with the certificate.
func roundTrip(login string, mechanism sasl.Mechanism) error {
	authority, err := os.ReadFile(os.Getenv("CA"))
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	topic, config := login+"-franz-go-"+os.Getenv("SCRAM_USER"), &tls.Config{RootCAs: roots}
	options := []kgo.Opt{
		kgo.DialTLSConfig(config), kgo.AllowAutoTopicCreation(), kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.ConsumerGroup(topic),
	}
	if mechanism != nil {
		options = append(options, kgo.SeedBrokers(os.Getenv("SASL_SSL")), kgo.SASL(mechanism))
	} else {
		own, err := tls.LoadX509KeyPair(os.Getenv("CLIENT")+".pem", os.Getenv("CLIENT")+".key")
		if err != nil {
			return err
		}
		config.Certificates = []tls.Certificate{own}
		options = append(options, kgo.SeedBrokers(os.Getenv("MTLS")))
	}
	client, err := kgo.NewClient(options...)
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
		nil,
	} {
		login := "certificate"
		if mechanism != nil {
			login = mechanism.Name()
		}
		if err := roundTrip(login, mechanism); err != nil {
			fmt.Printf("FAIL franz-go %s\t%v\n", login, err)
		} else {
			fmt.Printf("ok franz-go %s\n", login)
		}
	}
}
