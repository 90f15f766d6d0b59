// Generates records and configurations from a seed, runs Kafka Connect's converters, transforms and predicates on
// them, and writes each input with Kafka's result as a line of JSON. The test `kafka` of odeon-connect-data compares.
//
// Arguments: SEED ROUNDS FILE. `cargo xtask connect-data` compiles and runs it.
//
// The generators stay clear of the deliberate differences that docs/connect/data.md lists; unit tests cover those.

import com.fasterxml.jackson.databind.*;
import com.fasterxml.jackson.databind.node.*;
import java.io.PrintWriter;
import java.nio.charset.StandardCharsets;
import java.text.SimpleDateFormat;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.function.Supplier;
import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.data.*;
import org.apache.kafka.connect.header.ConnectHeaders;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.storage.HeaderConverter;
import org.apache.kafka.connect.transforms.Transformation;
import org.apache.kafka.connect.transforms.predicates.Predicate;

@SuppressWarnings({"unchecked", "rawtypes"})
public class ConnectCases extends Generators {
    static final String CONNECT = "org.apache.kafka.connect.";
    static final String REPLACE = "replace.null.with.default";
    static final String[] TOPICS = {"orders", "db.public.users", "a-b_c", "ab", "Logs-2024", "x", "aaa.bbb"};
    static final String[] PARSED_PATTERNS = {"yyyy-MM-dd", "yyyyMMdd", "yyyyMMddHHmmssSSS", "dd.MM.yyyy HH:mm",
        "yyyy-MM-dd'T'HH:mm:ss.SSS'Z'", "yyyy-MM-dd'T'HH:mm:ssXXX", "yyyy-MM-dd HH:mm:ss.SSSSSS", "HH:mm:ss",
        "EEE, d MMM yyyy HH:mm:ss Z", "EEE MMM dd HH:mm:ss zzz yyyy", "MMMM d, y h:mm a", "M/d/yy K:m:s a", "yyyy-DDD",
        "yyyy-MM-dd kk 'o''clock' X", "G yyyy LLL dd XX", "dd/MMM/yyyy:HH:mm:ss Z", "EEEE u yyyy-MM-dd"};
    static final String[] OTHER_PATTERNS = {"YYYY-MM-dd", "YYYYww", "YY-w-W-F", "zzzz", "MMMMM''yyy", "yyyy-qq",
        "'open"};
    static final String[] REGEXES = {".*", "(.*)", "(.*?)", "a|ab", "([^.]+)\\.([^.]+)\\.([^.]+)", "(?<all>.+)",
        "(?i)logs-(\\d+)", "\\Qdb.public.\\E(.*)", "(\\p{Lower}+)[\\p{Punct}](\\P{Digit}+)", "^(a+)\\.(b{2,3})$",
        "(o)?(\\w+)", "[]a-z]+", "(a)[\\-\\_](.*)", "(x", "[z-a]", "*x", "(\\w)(\\w)?.*\\Z"};
    static final String[] REPLACEMENTS = {"$0", "new", "$1", "p_$1_s", "$2.$1", "$11", "\\$1\\\\", "${all}", "$3x",
        "$"};

    static PrintWriter out;

    public static void main(String[] arguments) throws Exception {
        random = new Random(Long.parseLong(arguments[0]));
        out = new PrintWriter(arguments[2], StandardCharsets.UTF_8);
        for (int round = Integer.parseInt(arguments[1]); round > 0; round--) {
            converters(round);
            transforms();
        }
        out.close();
    }

    // Converters.

    static void converters(int round) throws Exception {
        for (int i = 0; i < 3; i++) json();
        var encoding = config("converter.encoding", pick(null, "utf8", "UTF-16", "UTF-16LE", "UTF-16BE", "ISO-8859-1"));
        SchemaAndValue text = encoding.isEmpty() ? any() : new SchemaAndValue(null, pick("", "plain", "Grüße"));
        if (!describe(text).toString().contains("\"bytes\"")) {
            decode("storage.StringConverter", encoding, encode("storage.StringConverter", encoding, text));
        }

        int type = round % 7;
        String binary = "converters."
            + List.of("ByteArray", "Boolean", "Short", "Integer", "Long", "Float", "Double").get(type) + "Converter";
        Schema schema = finish(List.of(SchemaBuilder.bytes(), SchemaBuilder.bool(), SchemaBuilder.int16(),
            SchemaBuilder.int32(), SchemaBuilder.int64(), SchemaBuilder.float32(), SchemaBuilder.float64()).get(type));
        decode(binary, config(), encode(binary, config(), of(schema)));
        encode(binary, config(), of(schema(0)));
        decode(binary, config(), bytes(pick(1, 2, 4, 8)));

        String simple = "storage.SimpleHeaderConverter";
        byte[] header = encode(simple, config(), chance(50) ? any() : of(schema(0)));
        SchemaAndValue read = converter(simple, config()).toConnectHeader("t", "h", header);
        if (keepsText(read, header)) decode(simple, config(), header);
    }

    /** Whether Kafka infers a value without parts from a header, and writes it with the same bytes. */
    static boolean keepsText(SchemaAndValue read, byte[] header) throws Exception {
        if (read == null || read.value() instanceof List || read.value() instanceof Map) return false;
        var converter = converter("storage.SimpleHeaderConverter", config());
        return Arrays.equals(header, converter.fromConnectHeader("t", "h", read.schema(), read.value()));
    }

    static void json() throws Exception {
        String json = "json.JsonConverter";
        var config = config("schemas.enable", pick(null, "true", "false"), REPLACE, flag(),
            "decimal.format", pick(null, "numeric", "BASE64", chance(5) ? "hex" : "NUMERIC"));
        SchemaAndValue data = chance(50) ? fields() : any();
        if (chance(5)) data = new SchemaAndValue(schema(0), chance(50) ? null : (Object) pick(TEXTS));
        byte[] bytes = encode(json, config, data);
        boolean envelope = !"false".equals(config.get("schemas.enable"));
        // Without a schema, a long decimal is an integer beyond 64 bits, which Kafka truncates.
        if (!envelope && describe(data).toString().contains("\"decimal\"")) return;
        decode(json, config, bytes);
        if (bytes == null) return;

        // The same schema again, with another value, and as other programs would write it.
        config.put(REPLACE, pick("true", "false"));
        JsonNode tree = JSON.readTree(bytes);
        decode(json, config, bytes);
        if (envelope) {
            ObjectNode object = (ObjectNode) tree;
            if (data.schema() != null && object.get("payload") instanceof ObjectNode payload &&
                data.value() instanceof Struct) {
                JsonNode moved = payload.remove(name());
                if (moved == null && chance(50)) payload.putArray("unknown").add(1).addObject();
                String last = name();
                if (payload.has(last)) payload.set(last, payload.remove(last));
            }
            if (chance(20)) object.set("schema", object.remove("schema"));
            if (chance(5)) object.put("extra", 1);
            if (chance(15) && data.schema() != null) {
                config.put("schema.content", object.get("schema").toString());
                tree = object.get("payload");
            }
        }
        byte[] changed = (chance(50) ? tree.toString() : tree.toPrettyString()).getBytes(StandardCharsets.UTF_8);
        decode(json, config, tree.isContainerNode() && chance(5) ? Arrays.copyOf(changed,
            changed.length - 1) : changed);
    }

    static HeaderConverter converter(String name, Map<String, String> config) throws Exception {
        HeaderConverter converter = (HeaderConverter) create(name);
        Map<String, String> all = new HashMap<>(config);
        all.put("converter.type", "value");
        converter.configure(all);
        return converter;
    }

    static byte[] encode(String name, Map<String, String> config, SchemaAndValue data) {
        byte[][] result = {null};
        write("encode", name, config, describe(data), () -> {
            HeaderConverter converter = converter(name, config);
            return () -> text(result[0] = converter.fromConnectHeader("t", "h", data.schema(), data.value()));
        });
        return result[0];
    }

    static void decode(String name, Map<String, String> config, byte[] bytes) {
        write("decode", name, config, text(bytes), () -> {
            HeaderConverter converter = converter(name, config);
            return () -> describe(converter.toConnectHeader("t", "h", bytes));
        });
    }

    // Transforms and predicates.

    static void transforms() throws Exception {
        Supplier<String> type = () -> pick("int8", "int16", "int32", "INT64", "float32", "float64", "boolean",
            "string");
        part("Cast", config("spec", String.join(", ", names(1, 2).stream().map(name ->
            name + ":" + type.get()).toList()),
            REPLACE, flag()), fields());
        SchemaAndValue whole = chance(30) ? new SchemaAndValue(null, schemaless(1)) : of(schema(0));
        if (whole.schema() == null || !String.valueOf(whole.schema().name()).startsWith(CONNECT)) {
            part("Cast", config("spec", chance(5) ? pick("bytes", "int8,a:int8", "a:b:c", "") : type.get()), whole);
        }
        part("ExtractField", config("field", name(), REPLACE, flag()), fields());
        part("ExtractField", config("field.syntax.version", "v2", REPLACE, flag(),
            "field", pick(name() + "." + name(), "`x.y`", "`x.y`." + name(), name() + ".`x.y`", "`a", "`a\\`.b`")),
                fields());
        part("Flatten", config("delimiter", pick(null, "_", "")), fields());
        part("HoistField", config("field", name()), any());
        part("InsertField", config("topic.field", pick(null, "topic", "topic!", name()), "partition.field", pick(null,
            "p?"),
            "offset.field", pick(null, null, "o!"), "timestamp.field", pick(null, "at", "at!"),
            "static.field", pick(null, "s"), "static.value", chance(90) ? "v" : null, REPLACE, flag()), fields());
        part("MaskField", config("fields", String.join(",", names(1, 2)), REPLACE, flag(),
            "replacement", pick(null, null, null, "***", "300", "-1.75", "1e3")), fields());
        part("ReplaceField", config("exclude", String.join(",", names(0, 2)), REPLACE, flag(),
            "include", chance(30) ? String.join(",", names(1, 5)) : null,
            "renames", pick(null, name() + ":new", "a:first, b:second", chance(20) ? "a" : "id:ID")), fields());
        // Kafka fails on a schema that is not a struct.
        part("SetSchemaMetadata", config("schema.name", pick(null, "a.B", "c"), "schema.version", pick(null, "7", "8"),
            REPLACE, flag()), chance(10) ? new SchemaAndValue(null, schemaless(0)) : of(finish(struct(1))));
        part("HeaderFrom", config("fields", String.join(",", names(2, 2)), "headers", chance(95) ? "h1,h2" : "h1",
            "operation", pick("move", "copy"), REPLACE, flag()), fields());
        for (int i = 0; i < 3; i++) timestampConverter();

        transform("ValueToKey", config("fields", String.join(",", names(1, 2)), REPLACE, flag()), record(small(),
            fields()));
        transform("DropHeaders", config("headers", String.join(",", names(1, 3))), record(small(), small()));
        transform("Filter", config(), record(small(), small()));
        String literal = pick(pick(TEXTS).trim(), "2024-02-29", "13:14:15.016Z", "2024-02-29T13:14:15.016Z",
            "" + number());
        if (keepsText(Values.parseString(literal), literal.getBytes(StandardCharsets.UTF_8))) {
            transform("InsertHeader", config("header", name(), "value.literal", literal), record(small(), small()));
        }
        transform("TimestampRouter", config("topic.format", pick(null, "${timestamp}",
            "${topic}.${topic}_${timestamp}$1"),
            "timestamp.format", pick(null, pick(PARSED_PATTERNS), pick(Arrays.copyOf(OTHER_PATTERNS, 5)))),
                record(small(), small()));
        for (int i = 0; i < 3; i++) regexRouter();
        predicate("TopicNameMatches", config("pattern", pick(REGEXES)));
        predicate("HasHeaderKey", config("name", chance(95) ? name() : ""));
        predicate("RecordIsTombstone", config());
    }

    static void regexRouter() {
        String regex = pick(REGEXES), replacement = pick(REPLACEMENTS);
        var config = config("regex", regex, "replacement", replacement);
        ConnectRecord record = record(SchemaAndValue.NULL, SchemaAndValue.NULL);
        try {
            java.util.regex.Pattern.compile(regex + "|").matcher("").replaceFirst(replacement);
        } catch (java.util.regex.PatternSyntaxException invalid) {
            // Kafka rejects the configuration, as the case will show.
        } catch (RuntimeException invalid) {
            // Kafka fails only on the first record that matches; Odeon rejects the configuration.
            write("transform", "transforms.RegexRouter", config, describe(record), () -> { throw invalid; });
            return;
        }
        transform("RegexRouter", config, record);
    }

    static void timestampConverter() {
        String target = pick("string", "string", "unix", "Date", "Time", "Timestamp"), pattern = pick(PARSED_PATTERNS);
        String precision = pick(null, "seconds", "milliseconds", "microseconds", "nanoseconds");
        long instant = instant();
        SchemaBuilder builder;
        Object value;
        if (chance(50)) {
            var format = new SimpleDateFormat(pattern);
            format.setTimeZone(TimeZone.getTimeZone(pick("UTC", "GMT+02:00", "GMT-09:30")));
            String text = format.format(new java.util.Date(instant));
            builder = SchemaBuilder.string();
            value = chance(70) ? text : pick(text + " and more", text.toLowerCase(), text.replace(":", ": "), "soon",
                "2023-14-35", "7:8:9");
        } else {
            if (target.equals("string") && chance(40)) pattern = pick(OTHER_PATTERNS);
            builder = pick(SchemaBuilder.int64(), SchemaBuilder.int64(), Timestamp.builder(), Time.builder(),
                org.apache.kafka.connect.data.Date.builder(), SchemaBuilder.int32());
            value = builder.name() != null || builder.type() != Schema.Type.INT64 ? present(builder)
                : "seconds".equals(precision) ? instant / 1000 : "microseconds".equals(precision) ? instant * 1000 + 999
                : "nanoseconds".equals(precision) ? instant * 1_000_000 + 1 : (Object) instant;
        }
        if (chance(20)) builder.defaultValue(value);
        if (chance(40)) builder.optional();
        if (builder.isOptional() && chance(40)) value = null;
        Schema schema = chance(30) ? null : builder.build();
        String field = pick(null, "ts", "ts", chance(20) ? "absent" : "ts");
        if (field != null && schema == null) {
            value = new HashMap<>(Collections.singletonMap("ts", value));
        } else if (field != null) {
            Schema other = schema(0);
            schema = finish(SchemaBuilder.struct().field("a", other).field("ts", schema));
            value = schema.isOptional() && chance(10) ? null : new Struct(schema).put("a", value(other)).put("ts",
                value);
        }
        part("TimestampConverter", config("field", field, "target.type", target, "format", chance(95) ? pattern : null,
            "unix.precision", precision, REPLACE, flag()), new SchemaAndValue(schema, value));
    }

    static SchemaAndValue small() { return new SchemaAndValue(pick(null, Schema.OPTIONAL_INT32_SCHEMA), pick(null,
        1)); }

    static ConnectRecord record(SchemaAndValue key, SchemaAndValue value) {
        ConnectHeaders headers = new ConnectHeaders();
        some(2, () -> headers.add(name(), new SchemaAndValue(null, "h")));
        Long timestamp = chance(90) ? (Long) Math.abs(instant()) : null;
        if (chance(30)) {
            return new SourceRecord(null, null, pick(TOPICS), pick(null, 3), key.schema(), key.value(),
                value.schema(), value.value(), timestamp, headers);
        }
        return new SinkRecord(pick(TOPICS), random.nextInt(9), key.schema(), key.value(), value.schema(), value.value(),
            random.nextInt(1000), timestamp, org.apache.kafka.common.record.TimestampType.CREATE_TIME, headers);
    }

    static void part(String name, Map<String, String> config, SchemaAndValue data) {
        if (chance(30)) transform(name + "$Key", config, record(data, small()));
        else transform(name + "$Value", config, record(small(), data));
    }

    static void transform(String name, Map<String, String> config, ConnectRecord record) {
        write("transform", "transforms." + name, config, describe(record), () -> {
            Transformation transform = (Transformation) create("transforms." + name);
            transform.configure(config);
            return () -> describe(transform.apply(record));
        });
    }

    static void predicate(String name, Map<String, String> config) {
        ConnectRecord record = record(small(), small());
        write("predicate", "transforms.predicates." + name, config, describe(record), () -> {
            Predicate predicate = (Predicate) create("transforms.predicates." + name);
            predicate.configure(config);
            return () -> BooleanNode.valueOf(predicate.test(record));
        });
    }

    // The output.

    static Object create(String name) throws Exception {
        return Class.forName(CONNECT + name).getConstructor().newInstance();
    }

    /** `configure` creates the plugin and returns the call to make. */
    static void write(String operation, String name, Map<String, String> config, JsonNode input,
            Callable<Callable<JsonNode>> configure) {
        ObjectNode line = JSON.createObjectNode().put("operation", operation).put("class", CONNECT + name);
        line.putPOJO("config", config).set("input", input);
        String failure = "config";
        try {
            Callable<JsonNode> call = configure.call();
            failure = "record";
            line.set("output", call.call());
        } catch (RuntimeException exception) {
            line.put("rejected", failure);
        } catch (Exception exception) {
            throw new IllegalStateException(exception);
        }
        out.println(line);
    }
}
