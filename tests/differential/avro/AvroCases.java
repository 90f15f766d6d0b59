import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.*;
import java.nio.charset.StandardCharsets;
import java.util.*;
import org.apache.avro.*;
import org.apache.avro.generic.*;
import org.apache.avro.io.*;

/** Writes pairs of similar schemas, each with Java's text, a record, and whether it can read the other. */
public class AvroCases {
    /** Each type, followed by a default. */
    static final String[] SCALARS = {
        "'null'|null", "'boolean'|true", "'int'|-0", "'long'|9007199254740993", "'float'|1e-4", "'double'|12345678.90",
        "'double'|'NaN'", "'float'|'1'", "'string'|'\\u00e9\\u001f//'", "'bytes'|'\\u00ff'", "{'type':'int'}|1",
        "{'z':1.50,'type':'string','doc':'d','a':{'y':[1E2],'x':null}}|''", "{'logicalType':'date','type':'int'}|0",
        "{'type':'bytes','logicalType':'decimal','precision':9,'scale':2}|'a'",
        "{'type':'bytes','logicalType':'decimal','precision':12,'scale':3}|'a'",
    };

    record Type(String text, String value) {}

    final long seed;
    /** Changes a few choices, so that two schemas of one seed differ a little. */
    final Random changes;

    AvroCases(long seed, Random changes) {
        this.seed = seed;
        this.changes = changes;
    }

    int choose(String path, int count) {
        return changes.nextInt(40) == 0 ? changes.nextInt(count)
            : new SplittableRandom(seed + path.hashCode()).nextInt(count);
    }

    String pick(String path, String... choices) {
        return choices[choose(path, choices.length)];
    }

    String name(String path) {
        return "'name':'" + pick(path + "n", "A", "B", "n.A", "o.p.A") + path + "'"
            + pick(path + "s", "", "", ",'namespace':'n'", ",'namespace':''", ",'namespace':null")
            + pick(path + "a", "", ",'aliases':[]", ",'aliases':['B" + path + "','n.A" + path + "','.A" + path + "']")
            + pick(path + "d", "", ",'doc':'d\\n'", ",'x':1 /* c */", ",'doc':null");
    }

    Type type(String path, boolean inUnion) {
        int kind = path.isEmpty() && choose("root", 4) > 0 ? 0 : choose(path, 14);
        switch (path.length() > 3 || inUnion && kind / 2 == 1 ? 13 : kind) {
            case 0, 1:
                var fields = new StringJoiner(",");
                for (int i = 0; i < 3; i++) {
                    if (choose(path + i + "?", 4) > 0) fields.add(field(path + i));
                }
                String keyword = pick(path + "k", "record", "record", "error");
                return new Type("{'fields':[" + fields + "]," + name(path) + ",'type':'" + keyword + "'}", "{}");
            case 2, 3:
                Type first = type(path + "u", true);
                String rest = pick(path + "r", "", ",'null'", ",'null'," + type(path + "v", true).text);
                return new Type("[" + first.text + rest + "]", first.value);
            case 4:
                Type item = type(path + "i", false);
                return new Type("{'items':" + item.text + ",'type':'array','default':[]}", "[" + item.value + "]");
            case 5:
                return new Type("{'type':'map','values':" + type(path + "i", false).text + "}", "{}");
            case 6:
                String symbols = pick(path + "y", "['X']", "['Y','X']", "['X','Z'],'default':'X'");
                return new Type("{'type':'enum','symbols':" + symbols + "," + name(path) + "}", "'Y'");
            case 7:
                return new Type("{'type':'fixed','size':" + choose(path + "z", 3) + "," + name(path) + "}", "'a'");
            case 8:
                String other = pick(path + "t", "A", "n.A", "n.A", "A0", "n.A2");
                return new Type("{'type':'array','items':'" + other + "'}", "[]");
            default:
                String[] scalar = pick(path + "p", SCALARS).split("\\|");
                return new Type(scalar[0], scalar[1]);
        }
    }

    String field(String path) {
        Type type = type(path, false);
        String value = choose(path + "!", 20) > 0 ? type.value : pick(path + "w", "null", "1.0", "2147483648", "'a'");
        String name = choose(path + "#", 30) > 0 ? pick(path + "f", "f", "g") : pick(path + "f", "1", "a-", "\\u00e9");
        // Java fails on a field that is its own alias, which Odeon accepts.
        String aliases = name.equals("f") ? "'h','g0'" : "'f" + path + "'";
        return "{" + pick(path + "e", "", "'default':" + value + ",")
            + pick(path + "o", "", "'order':'IGNORE','p':[],", "'doc':'',", "'aliases':[" + aliases + "],")
            + "'type':" + type.text + ",'name':'" + name + path + "'}";
    }

    static void write(Schema schema, Encoder out, Random random, int depth) throws IOException {
        switch (schema.getType()) {
            case BOOLEAN -> out.writeBoolean(random.nextBoolean());
            case INT -> out.writeInt(random.nextInt() >> random.nextInt(32));
            case LONG -> out.writeLong(random.nextLong() >> random.nextInt(64));
            case FLOAT -> out.writeFloat(random.nextFloat() / random.nextInt(1, 99_999));
            case DOUBLE -> out.writeDouble(random.nextGaussian() * random.nextInt());
            case STRING, BYTES -> out.writeString("\u00e9" + (char) random.nextInt(128));
            case FIXED -> out.writeFixed(new byte[schema.getFixedSize()]);
            case ENUM -> out.writeEnum(random.nextInt(schema.getEnumSymbols().size()));
            case UNION -> {
                int index = random.nextInt(schema.getTypes().size());
                out.writeIndex(index);
                write(schema.getTypes().get(index), out, random, depth);
            }
            case RECORD -> {
                for (var field : schema.getFields()) write(field.schema(), out, random, depth + 1);
            }
            case ARRAY, MAP -> {
                boolean isMap = schema.getType() == Schema.Type.MAP;
                int count = depth > 4 ? 0 : random.nextInt(isMap ? 2 : 3);
                out.setItemCount(count);
                for (int i = 0; i < count; i++) {
                    if (isMap) out.writeString("k");
                    write(isMap ? schema.getValueType() : schema.getElementType(), out, random, depth + 1);
                }
                out.writeArrayEnd();
            }
            default -> out.writeNull();
        }
    }

    /** Returns null for an invalid schema. */
    static Schema describe(String input, ObjectNode side, Random random) throws IOException {
        Schema schema;
        side.put("input", input);
        try {
            schema = new Schema.Parser().parse(input);
        } catch (RuntimeException invalid) {
            side.put("error", invalid.toString());
            return null;
        }
        var binary = new ByteArrayOutputStream();
        write(schema, EncoderFactory.get().directBinaryEncoder(binary, null), random, 0);
        Decoder decoder = DecoderFactory.get().binaryDecoder(binary.toByteArray(), null);
        side.put("text", schema.toString()).put("binary", binary.toByteArray());
        // Java applies aliases even when a schema reads its own records.
        if (!input.contains("g0\"]")) {
            var json = new ByteArrayOutputStream();
            Encoder encoder = EncoderFactory.get().jsonEncoder(schema, json);
            var data = new GenericData().setFastReaderEnabled(false);
            Object datum = new GenericDatumReader<>(schema, schema, data).read(null, decoder);
            new GenericDatumWriter<>(schema).write(datum, encoder);
            encoder.flush();
            if (json.size() > 0) side.put("json", json.toString(StandardCharsets.UTF_8));
        }
        return schema;
    }

    static boolean reads(Schema reader, Schema writer) {
        try {
            var result = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult();
            return result.getIncompatibilities().isEmpty();
        } catch (RuntimeException ambiguous) {
            return false;
        }
    }

    /** Takes the seed, the number of pairs and the output file. */
    public static void main(String[] arguments) throws IOException {
        var random = new Random(Long.parseLong(arguments[0]));
        var mapper = new ObjectMapper();
        try (var out = new PrintWriter(arguments[2], StandardCharsets.UTF_8)) {
            for (int left = Integer.parseInt(arguments[1]); left > 0; left--) {
                var generator = new AvroCases(random.nextLong(), random);
                var pair = mapper.createArrayNode();
                ObjectNode first = pair.addObject(), second = pair.addObject();
                Schema a = describe(generator.type("", false).text.replace('\'', '"'), first, random);
                Schema b = describe(generator.type("", false).text.replace('\'', '"'), second, random);
                if (a != null && b != null) {
                    first.put("reads", reads(a, b));
                    second.put("reads", reads(b, a));
                }
                out.println(pair);
            }
        }
    }
}
