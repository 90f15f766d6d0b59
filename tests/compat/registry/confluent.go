// confluent-kafka-go's serializers read the records that check.py left, and write them again.
package main

import (
	"bytes"
	"fmt"
	"os"

	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type Part struct {
	Name string `avro:"name" json:"name"`
}

type Order struct {
	Part Part `avro:"part" json:"part"`
}

// registry returns a client with an empty cache.
func registry() schemaregistry.Client {
	return must(schemaregistry.NewClient(schemaregistry.NewConfig("http://" + os.Getenv("REGISTRY"))))
}

func roundTrip(topic string, reader serde.Deserializer, writer serde.Serializer, config *serde.SerializerConfig, empty func() any) {
	read := func(topic string, record []byte) any {
		value := empty()
		return must(value, reader.DeserializeInto(topic, record, value))
	}
	record := must(os.ReadFile(topic + ".bin"))
	value := read(topic, record)
	// The client registers a schema of its own first, and then writes with Python's.
	value = read("go-"+topic, must(writer.Serialize("go-"+topic, value)))
	config.AutoRegisterSchemas, config.UseLatestVersion = false, true
	written := must(writer.Serialize(topic, value))
	expect(bytes.Equal(written, bytes.ReplaceAll(record, []byte(": "), []byte(":"))), fmt.Sprintf("%q", written))
	fmt.Println("ok confluent-kafka-go", topic)
}

func checkConfluent() {
	const value = serde.ValueSerde
	order := func() any { return &Order{} }
	avro := must(avrov2.NewSerializer(registry(), value, avrov2.NewSerializerConfig()))
	roundTrip("avro", must(avrov2.NewDeserializer(registry(), value, avrov2.NewDeserializerConfig())), avro, avro.Conf, order)

	validating := jsonschema.NewDeserializerConfig()
	validating.EnableValidation = true
	json := must(jsonschema.NewSerializer(registry(), value, jsonschema.NewSerializerConfig()))
	roundTrip("json", must(jsonschema.NewDeserializer(registry(), value, validating)), json, json.Conf, order)

	files := &descriptorpb.FileDescriptorSet{}
	must(files, proto.Unmarshal(must(os.ReadFile("shop.pb")), files))
	message := must(dynamicpb.NewTypes(must(protodesc.NewFiles(files))).FindMessageByName("shop.Order"))
	reader := must(protobuf.NewDeserializer(registry(), value, protobuf.NewDeserializerConfig()))
	writer := must(protobuf.NewSerializer(registry(), value, protobuf.NewSerializerConfig()))
	roundTrip("protobuf", reader, writer, writer.BaseSerializer.Conf, func() any { return message.New().Interface() })
}
