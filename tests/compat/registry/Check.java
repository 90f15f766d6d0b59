// Confluent's Java client uses the schemas and the Avro record that check.py left.
// This copy of it parses only Avro, so the other formats go through its REST layer.
import java.nio.ByteBuffer;
import java.nio.file.*;
import java.util.List;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.*;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.*;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.*;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.*;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;

public class Check {
    static void expect(Object found, Object expected) {
        if (!found.equals(expected)) throw new AssertionError(found + " instead of " + expected);
    }

    public static void main(String[] arguments) throws Exception {
        var rest = new RestService("http://" + System.getenv("REGISTRY"));
        var client = new CachedSchemaRegistryClient(rest, 100);
        byte[] record = Files.readAllBytes(Path.of("avro.bin"));
        int id = ByteBuffer.wrap(record).getInt(1);
        var schema = (AvroSchema) client.getSchemaById(id);
        var datum = DecoderFactory.get().binaryDecoder(record, 5, record.length - 5, null);
        Object order = new GenericDatumReader<>(schema.rawSchema()).read(null, datum);
        expect(order.toString(), "{\"part\": {\"name\": \"washer\"}}");
        expect(client.register("java", schema), id);
        expect(client.getVersion("java", schema), 1);
        expect(client.testCompatibility("java", schema), true);
        try {
            expect(client.register("java", new AvroSchema("\"int\"")), "a rejection");
        } catch (RestClientException rejected) {
            expect(rejected.getStatus(), 409);
        }
        for (String topic : List.of("avro", "json", "protobuf")) {
            String subject = "java/" + topic;
            var source = rest.getLatestVersion(topic + "-value");
            var copy = rest.registerSchema(source.getSchema(), source.getSchemaType(), source.getReferences(), subject);
            expect(copy.getId(), source.getId());
            expect(rest.getId(copy.getId()).getReferences(), source.getReferences());
            client.updateCompatibility(subject, "FULL");
            expect(client.getCompatibility(subject), "FULL");
            expect(client.deleteSubject(subject), List.of(1));
            System.out.println("ok Confluent's Java client " + topic);
        }
    }
}
