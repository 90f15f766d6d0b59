// Describes records as JSON without Kafka's JsonConverter, keeping the exact type of every value.

import com.fasterxml.jackson.databind.*;
import com.fasterxml.jackson.databind.node.*;
import java.math.*;
import java.nio.charset.StandardCharsets;
import java.util.*;
import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.data.*;
import org.apache.kafka.connect.sink.SinkRecord;

@SuppressWarnings("rawtypes")
class Descriptions {
    static final ObjectMapper JSON = new ObjectMapper().setNodeFactory(new JsonNodeFactory(true))
        .enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);

    /** Bytes as a string with one character for each, which keeps JSON readable. */
    static JsonNode text(byte[] bytes) {
        return bytes == null ? NullNode.instance : new TextNode(new String(bytes, StandardCharsets.ISO_8859_1));
    }

    static JsonNode describe(ConnectRecord record) {
        if (record == null) return NullNode.instance;
        ObjectNode node = JSON.createObjectNode().put("topic", record.topic()).put("partition",
            record.kafkaPartition());
        node.put("timestamp", record.timestamp());
        if (record instanceof SinkRecord sink) node.put("offset", sink.kafkaOffset());
        node.set("key", describe(new SchemaAndValue(record.keySchema(), record.key())));
        node.set("value", describe(new SchemaAndValue(record.valueSchema(), record.value())));
        ArrayNode headers = node.putArray("headers");
        for (var header : record.headers()) {
            headers.addArray().add(header.key()).add(describe(new SchemaAndValue(header.schema(), header.value())));
        }
        return node;
    }

    static JsonNode describe(SchemaAndValue data) {
        return JSON.createArrayNode().add(describe(data.schema())).add(tagged(data.value()));
    }

    static JsonNode describe(Schema schema) {
        if (schema == null) return NullNode.instance;
        ObjectNode node = JSON.createObjectNode().put("type", schema.type().getName());
        if (schema.isOptional()) node.put("optional", true);
        if (schema.name() != null) node.put("name", schema.name());
        if (schema.version() != null) node.put("version", schema.version());
        if (schema.doc() != null) node.put("doc", schema.doc());
        if (schema.defaultValue() != null) node.set("default", tagged(schema.defaultValue()));
        if (schema.parameters() != null) {
            schema.parameters().forEach((name, value) -> node.withArray("parameters").addArray().add(name).add(value));
        }
        if (schema.type() == Schema.Type.MAP) node.set("keys", describe(schema.keySchema()));
        if (schema.type() == Schema.Type.MAP || schema.type() == Schema.Type.ARRAY) {
            node.set("values", describe(schema.valueSchema()));
        }
        if (schema.type() == Schema.Type.STRUCT) {
            for (Field field : schema.fields()) {
                node.withArray("fields").addArray().add(field.name()).add(describe(field.schema()));
            }
        }
        return node;
    }

    /** Null, a boolean or a string as it is; any other value as its type and contents. Floats are their bits. */
    static JsonNode tagged(Object value) {
        if (value == null) return NullNode.instance;
        if (value instanceof String text) return new TextNode(text);
        if (value instanceof Boolean flag) return BooleanNode.valueOf(flag);
        ArrayNode node = JSON.createArrayNode();
        if (value instanceof Float number) return node.add("float").add(Float.floatToRawIntBits(number));
        if (value instanceof Double number) return node.add("double").add(Double.doubleToRawLongBits(number));
        if (value instanceof BigDecimal number) {
            return node.add("decimal").add(text(number.unscaledValue().toByteArray())).add(number.scale());
        }
        if (value instanceof Number number) {
            return node.add(value.getClass().getSimpleName().toLowerCase()).add(number.longValue());
        }
        if (value instanceof java.util.Date date) return node.add("date").add(date.getTime());
        if (value instanceof byte[] bytes) return node.add("bytes").add(text(bytes));
        ArrayNode parts = node.add(value instanceof List ? "array" : value instanceof Map ? "map" : "struct")
            .addArray();
        if (value instanceof List<?> list) list.forEach(item -> parts.add(tagged(item)));
        if (value instanceof Map<?, ?> map) map.forEach((key, item) -> parts.addArray().add(tagged(key))
            .add(tagged(item)));
        if (value instanceof Struct struct) {
            struct.schema().fields().forEach(field -> parts.add(tagged(struct.getWithoutDefault(field.name()))));
        }
        return node;
    }
}
