// Seeded generators of schemas, values and configurations.

import java.math.*;
import java.util.*;
import java.util.function.Supplier;
import org.apache.kafka.connect.data.*;

@SuppressWarnings("unchecked")
class Generators extends Descriptions {
    static final long DAY = 86_400_000L;
    static final String[] NAMES = {"id", "name", "a", "b", "ts", "x.y", "größe"};
    static final String[] TEXTS = {"", "plain", "Grüße", "東京", "😀 ok", "a\"b\\c/", "l1\nl2\t\b\f\r\u001f\u007f", "12",
        "-7", "+5", "300", "70000", "9007199254740993", "1.5", " 2.5 ", "1e3", "3f", "TRUE", "true", "no", "inf",
        "a text that is longer than two blocks of 16 bytes, with a \" near its end"};

    static Random random;

    static boolean chance(int percent) { return random.nextInt(100) < percent; }
    static <T> T pick(T... choices) { return choices[random.nextInt(choices.length)]; }
    static String flag() { return pick("true", "false", "FALSE", null); }
    static String name() { return pick(NAMES); }
    static long number() { return random.nextLong() >> random.nextInt(64); }
    /** Java 17 does not always print the shortest digits of a float, so these have few. */
    static String real() { return (random.nextInt(2000) - 1000) + "e" + (random.nextInt(14) - 9); }
    /** Between 1951 and 2044, where both sides read a two-digit year alike; often near the turn of a year. */
    static long instant() {
        long newYear = Math.round((random.nextInt(92) - 18) * 365.2425) * DAY;
        return newYear + (chance(50) ? random.nextLong(-7 * DAY, 7 * DAY) : random.nextLong(365 * DAY));
    }

    static <T> List<T> some(int most, Supplier<T> item) {
        List<T> items = new ArrayList<>();
        for (int count = random.nextInt(most + 1); count > 0; count--) items.add(item.get());
        return items;
    }

    static List<String> names(int least, int most) {
        List<String> names = new ArrayList<>(List.of(NAMES));
        Collections.shuffle(names, random);
        return names.subList(0, random.nextInt(least, most + 1));
    }

    static Map<String, String> config(String... pairs) {
        Map<String, String> config = new TreeMap<>();
        for (int i = 0; i < pairs.length; i += 2) if (pairs[i + 1] != null) config.put(pairs[i], pairs[i + 1]);
        return config;
    }

    static Schema schema(int depth) {
        return finish(switch (random.nextInt(depth > 0 ? 19 : 15)) {
            case 0 -> SchemaBuilder.bool();
            case 1 -> SchemaBuilder.int8();
            case 2 -> SchemaBuilder.int16();
            case 3 -> SchemaBuilder.int32();
            case 4 -> SchemaBuilder.int64();
            case 5 -> SchemaBuilder.float32();
            case 6 -> SchemaBuilder.float64();
            case 7 -> SchemaBuilder.bytes();
            case 8 -> Decimal.builder(random.nextInt(12) - 2);
            case 9 -> org.apache.kafka.connect.data.Date.builder();
            case 10 -> Time.builder();
            case 11 -> Timestamp.builder();
            case 12, 13, 14 -> SchemaBuilder.string();
            case 15 -> SchemaBuilder.array(schema(depth - 1));
            case 16 -> SchemaBuilder.map(pick(Schema.STRING_SCHEMA, Schema.INT32_SCHEMA), schema(depth - 1));
            default -> struct(depth - 1);
        });
    }

    static SchemaBuilder struct(int depth) {
        SchemaBuilder builder = SchemaBuilder.struct();
        for (String name : names(depth > 0 ? 3 : 0, depth > 0 ? 6 : 3)) builder.field(name, schema(depth));
        return builder;
    }

    static Schema finish(SchemaBuilder builder) {
        if (chance(50)) builder.optional();
        if (builder.name() == null && chance(10)) builder.name("com.example.Thing").version(random.nextInt(5));
        if (chance(5)) builder.doc(pick(TEXTS)).parameter("z", "1").parameter("k", pick(TEXTS));
        // Kafka's SchemaBuilder rejects a default for a struct.
        if (builder.type() != Schema.Type.STRUCT && chance(30)) builder.defaultValue(present(builder));
        return builder.build();
    }

    static Object value(Schema schema) { return schema.isOptional() && chance(30) ? null : present(schema); }

    static Object present(Schema schema) {
        switch (String.valueOf(schema.name())) {
            case Decimal.LOGICAL_NAME:
                BigInteger unscaled = new BigInteger(pick(3, 8, 20, 64, 200), random);
                int scale = Integer.parseInt(schema.parameters().get("scale"));
                return new BigDecimal(chance(50) ? unscaled : unscaled.negate(), scale);
            case org.apache.kafka.connect.data.Date.LOGICAL_NAME: return new java.util.Date(random.nextLong(1,
                40_000) * DAY);
            case Time.LOGICAL_NAME: return new java.util.Date(random.nextLong(DAY));
            case Timestamp.LOGICAL_NAME: return new java.util.Date(random.nextLong(DAY, 40_000 * DAY) | 1);
        }
        switch (schema.type()) {
            case BOOLEAN: return chance(50);
            case INT8: return (byte) number();
            case INT16: return (short) number();
            case INT32: return (int) number();
            case INT64: return number();
            case FLOAT32: return Float.parseFloat(real());
            case FLOAT64: return Double.parseDouble(chance(5) ? "-2.5e300" : real());
            case STRING: return pick(TEXTS);
            case BYTES: return bytes(random.nextInt(6));
            case ARRAY: return some(3, () -> value(schema.valueSchema()));
            case MAP:
                Map<Object, Object> map = new LinkedHashMap<>();
                some(3, () -> map.put(value(schema.keySchema()), value(schema.valueSchema())));
                return map;
            default:
                Struct struct = new Struct(schema);
                for (Field field : schema.fields()) struct.put(field, value(field.schema()));
                return struct;
        }
    }

    static byte[] bytes(int length) {
        byte[] bytes = new byte[length];
        random.nextBytes(bytes);
        return bytes;
    }

    static Object schemaless(int depth) {
        return switch (random.nextInt(depth > 0 ? 9 : 6)) {
            case 0 -> null;
            case 1 -> chance(50);
            case 2 -> number();
            case 3 -> Double.parseDouble(real());
            case 4, 5 -> pick(TEXTS);
            case 6 -> some(3, () -> schemaless(depth - 1));
            default -> object(depth - 1);
        };
    }

    static Map<String, Object> object(int depth) {
        Map<String, Object> map = new LinkedHashMap<>();
        for (String name : names(0, 6)) map.put(name, schemaless(depth));
        return map;
    }

    static SchemaAndValue of(Schema schema) { return new SchemaAndValue(schema, value(schema)); }
    static SchemaAndValue any() { return chance(30) ? new SchemaAndValue(null, schemaless(2)) : of(schema(2)); }

    /** Mostly a struct or a map. */
    static SchemaAndValue fields() {
        if (chance(10)) return any();
        if (chance(35)) return new SchemaAndValue(null, object(2));
        Schema schema = finish(struct(pick(1, 2)));
        return chance(10) ? of(schema) : new SchemaAndValue(schema, present(schema));
    }
}
