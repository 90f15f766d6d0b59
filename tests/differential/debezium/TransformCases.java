// Writes what Debezium's own transforms make of a few events, for the unit tests of odeon-connect-cdc:
//
//   mvn -q -f tests/differential/debezium dependency:copy-dependencies -DoutputDirectory=$PWD/target/debezium
//   java -cp 'target/debezium/*' tests/differential/debezium/TransformCases.java \
//     > actors/connectors/cdc/fixtures/transforms.jsonl
//
// A line has either the `inputs` of the lines after it, or a `class`, its `config` and its `outputs`.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaBuilder;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.transforms.Transformation;

public class TransformCases {
    static final String TOPIC = "shop.s1.orders";
    static final ObjectMapper MAPPER = new ObjectMapper();
    static final JsonConverter JSON = new JsonConverter();
    static final Schema KEY = SchemaBuilder.struct().name(TOPIC + ".Key").field("id", Schema.INT32_SCHEMA).build();
    static final Schema SOURCE = SchemaBuilder.struct().field("connector", Schema.STRING_SCHEMA)
        .field("table", SchemaBuilder.string().defaultValue("x")).field("ts_ms", Schema.INT64_SCHEMA).build();
    static final Schema TRANSACTION = SchemaBuilder.struct().optional().field("id", Schema.STRING_SCHEMA).build();
    static List<SourceRecord> inputs;

    public static void main(String[] arguments) throws Exception {
        JSON.configure(Map.of("replace.null.with.default", "false"), false);
        Schema row = SchemaBuilder.struct().name(TOPIC + ".Value").optional().field("id", Schema.INT32_SCHEMA)
            .field("note", SchemaBuilder.string().optional().defaultValue("unset")).build();
        Struct one = new Struct(row).put("id", 1), two = new Struct(row).put("id", 1).put("note", "eu");
        SourceRecord tombstone = record(null, null), heartbeat = record(SOURCE, source());
        inputs(event(row, "c", null, one), event(row, "u", one, two), event(row, "d", two, null), tombstone,
            event(row, "t", null, null), heartbeat);
        String unwrap = "ExtractNewRecordState", mode = "delete.tombstone.handling.mode=";
        run(unwrap);
        run(unwrap, mode + "drop", "route.by.field=note");
        run(unwrap, mode + "delete-to-tombstone", "route.by.field=note", "add.headers=op,table:t");
        run(unwrap, mode + "rewrite", "add.fields=op,table,source.ts_ms,ts_ms:at,id,absent");
        run(unwrap, mode + "rewrite-with-tombstone", "replace.null.with.default=false", "add.fields=op",
            "add.fields.prefix=_", "add.headers=op,transaction.id", "add.headers.prefix=");

        inputs(event(row, "u", one, two), tombstone, heartbeat);
        String regex = "topic.regex=(.*)\\.s\\d\\.(.*)", replacement = "topic.replacement=$1.all_$2";
        run("ByLogicalTableRouter", regex, replacement);
        run("ByLogicalTableRouter", regex, replacement, "key.enforce.uniqueness=false");
        run("ByLogicalTableRouter", "topic.regex=other", "topic.replacement=x");
        run("ToLogicalTopicRouter", regex, replacement, "key.field.regex=.*\\.s(\\d).*", "key.field.replacement=$1");

        Schema outbox = SchemaBuilder.struct().name(TOPIC + ".Value").optional().field("id", Schema.INT32_SCHEMA)
            .field("aggregatetype", Schema.STRING_SCHEMA).field("aggregateid", Schema.STRING_SCHEMA)
            .field("payload", Schema.OPTIONAL_STRING_SCHEMA).field("part", Schema.INT32_SCHEMA)
            .field("at", SchemaBuilder.int64().name("io.debezium.time.MicroTimestamp")).build();
        List<SourceRecord> events = new ArrayList<>(List.of(tombstone, heartbeat));
        Struct last = null;
        for (String payload : new String[] {
            "{\"b\":1,\"a\":{\"big\":5000000000,\"f\":1.5,\"none\":null},\"e\":[],\"l\":[{\"x\":true},{\"x\":false}]}",
            "{\"mixed\":[1,\"a\"]}", "not JSON", " ", null}) {
            last = new Struct(outbox).put("id", 7).put("aggregatetype", "Order").put("aggregateid", "o-1")
                .put("payload", payload).put("part", 2).put("at", 5_000_999L);
            events.add(event(outbox, "c", null, last));
        }
        events.addAll(List.of(event(outbox, "u", last, last), event(outbox, "d", last, null)));
        inputs(events.toArray(SourceRecord[]::new));
        String router = "outbox.EventRouter", expand = "table.expand.json.payload=true";
        run(router);
        run(router, expand, "route.tombstone.on.empty.payload=true", "table.op.invalid.behavior=fatal");
        run(router, expand, "table.json.payload.null.behavior=optional_bytes",
            "table.json.payload.empty.array.behavior=optional_string", "table.field.event.timestamp=at");
        run(router, "table.fields.additional.placement=id:envelope:n,at:header:t,part:partition,absent:header",
            "table.field.additional.missing=ignore", "table.field.event.schema.version=part",
            "route.topic.regex=O(.*)", "route.topic.replacement=o$1.events", "table.field.event.key=id");
        run(router, "table.fields.additional.placement=absent:header");

        SchemaBuilder builder = SchemaBuilder.struct().optional()
            .field("k", org.apache.kafka.connect.data.Timestamp.builder().optional().build());
        for (String name : List.of("Timestamp", "MicroTimestamp", "NanoTimestamp", "ZonedTimestamp", "ZonedTime")) {
            SchemaBuilder type = name.startsWith("Zoned") ? SchemaBuilder.string() : SchemaBuilder.int64();
            builder.field(name, type.optional().name("io.debezium.time." + name).build());
        }
        Schema times = builder.build();
        // In Berlin, the first time is skipped and the second is repeated.
        Struct old = new Struct(times).put("Timestamp", 1711852200000L).put("MicroTimestamp", 1729996200000001L)
            .put("NanoTimestamp", -1L).put("k", new java.util.Date(5)).put("ZonedTimestamp", "1800-01-01T00:00:00Z");
        Struct now = new Struct(times).put("Timestamp", 253402300799999L)
            .put("ZonedTimestamp", "2024-06-01T23:00:00.120000Z");
        String zones = "TimezoneConverter", berlin = "converted.timezone=Europe/Berlin";
        inputs(event(times, "u", old, now), tombstone);
        run(zones, berlin);
        run(zones, berlin, "include.list=source:orders:after.Timestamp,orders:k,orders:source.ts_ms");
        run(zones, berlin, "include.list=topic:other,orders");
        run(zones, berlin, "exclude.list=orders:Timestamp");
        run(zones, berlin, "exclude.list=source:orders:k,topic:" + TOPIC);
        inputs(event(times, "c", null, now.put("ZonedTime", "01:00:00.5Z")), heartbeat);
        run(zones, "converted.timezone=-03:30");
        run(zones, "converted.timezone=UTC");
    }

    static Object copy(Object value) {
        if (!(value instanceof Struct old)) return value;
        Struct copy = new Struct(old.schema());
        for (var field : old.schema().fields()) copy.put(field, copy(old.getWithoutDefault(field.name())));
        return copy;
    }

    static Struct source() {
        return new Struct(SOURCE).put("connector", "postgresql").put("table", "orders").put("ts_ms", 10L);
    }

    static SourceRecord record(Schema schema, Object value) {
        return new SourceRecord(null, null, TOPIC, null, KEY, new Struct(KEY).put("id", 1), schema, value);
    }

    static SourceRecord event(Schema row, String op, Struct before, Struct after) {
        Schema schema = SchemaBuilder.struct().name(TOPIC + ".Envelope").version(2).field("before", row)
            .field("after", row).field("source", SOURCE).field("transaction", TRANSACTION)
            .field("op", Schema.STRING_SCHEMA).field("ts_ms", Schema.OPTIONAL_INT64_SCHEMA).build();
        return record(schema, new Struct(schema).put("before", before).put("after", after).put("source", source())
            .put("op", op).put("ts_ms", 20L));
    }

    static JsonNode data(Schema schema, Object value) throws Exception {
        byte[] bytes = JSON.fromConnectData(TOPIC, schema, value);
        return bytes == null ? null : MAPPER.readTree(bytes);
    }

    static JsonNode describe(SourceRecord record) throws Exception {
        if (record == null) return null;
        ObjectNode node = MAPPER.createObjectNode().put("topic", record.topic())
            .put("partition", record.kafkaPartition()).put("timestamp", record.timestamp());
        node.set("key", data(record.keySchema(), record.key()));
        node.set("value", data(record.valueSchema(), record.value()));
        var headers = node.putArray("headers");
        for (var header : record.headers()) {
            headers.addArray().add(header.key()).add(data(header.schema(), header.value()));
        }
        return node;
    }

    static void inputs(SourceRecord... records) throws Exception {
        inputs = List.of(records);
        ObjectNode line = MAPPER.createObjectNode();
        var all = line.putArray("inputs");
        for (SourceRecord record : records) all.add(describe(record));
        System.out.println(line);
    }

    @SuppressWarnings("unchecked")
    static void run(String name, String... settings) throws Exception {
        Map<String, String> config = new TreeMap<>();
        for (String setting : settings) config.put(setting.split("=", 2)[0], setting.split("=", 2)[1]);
        Class<?> type = Class.forName("io.debezium.transforms." + name);
        var transform = (Transformation<SourceRecord>) type.getConstructor().newInstance();
        transform.configure(config);
        ObjectNode line = MAPPER.createObjectNode().put("class", type.getName()).putPOJO("config", config);
        var outputs = line.putArray("outputs");
        for (SourceRecord input : inputs) {
            try {
                // A transform may change its input.
                outputs.add(describe(transform.apply(record(input.valueSchema(), copy(input.value())))));
            } catch (RuntimeException error) {
                outputs.add("error");
            }
        }
        System.out.println(MAPPER.writeValueAsString(line));
    }
}
