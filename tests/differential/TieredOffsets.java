// Compares ListOffsets, DeleteRecords and the first fetched record of a tiered topic on Kafka and on Odeon.
// Arguments: Kafka's address, then Odeon's.

import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.*;

public class TieredOffsets {
    static final TopicPartition PARTITION = new TopicPartition("tiered", 0);
    static final long BASE = System.currentTimeMillis() - 60_000;

    final Map<String, Object> client;
    final Admin admin;
    final Map<String, String> results = new LinkedHashMap<>();

    TieredOffsets(String address) {
        client = Map.of("bootstrap.servers", address, "auto.offset.reset", "none");
        admin = Admin.create(client);
    }

    public static void main(String[] addresses) throws Exception {
        var kafka = new TieredOffsets(addresses[0]).run();
        var odeon = new TieredOffsets(addresses[1]).run();
        var different = kafka.keySet().stream().filter(key -> !kafka.get(key).equals(odeon.get(key))).toList();
        different.forEach(key -> System.out.printf("%s: Kafka %s, Odeon %s%n", key, kafka.get(key), odeon.get(key)));
        System.out.printf("%d of %d results agree%n", kafka.size() - different.size(), kafka.size());
        System.exit(different.isEmpty() ? 0 : 1);
    }

    Map<String, String> run() throws Exception {
        var settings = Map.of(
            "remote.storage.enable", "true", "segment.bytes", "1048576", "local.retention.bytes", "1000000");
        admin.createTopics(List.of(new NewTopic(PARTITION.topic(), 1, (short) 1).configs(settings))).all().get();
        until(OffsetSpec.latest(), 0);
        observe("empty");
        produce(0, 2);
        observe("local");
        produce(2, 20);
        until(OffsetSpec.latestTiered(), 17);
        until(OffsetSpec.earliestLocal(), 15);
        observe("tiered");
        // Within a remote segment, backwards, at a boundary, beyond the end, in both tiers, and only in the local one.
        for (long offset : new long[] {4, 2, 9, 21, 16, 19}) {
            var deletion = admin.deleteRecords(Map.of(PARTITION, RecordsToDelete.beforeOffset(offset)));
            note("delete " + offset, () -> deletion.lowWatermarks().get(PARTITION).get().lowWatermark());
            // Kafka finds nothing by time until it has removed the local segments below the log start.
            until(OffsetSpec.forTimestamp(0), list(OffsetSpec.earliest()).offset());
            observe("after deleting " + offset);
        }
        produce(20, 32);
        until(OffsetSpec.latestTiered(), 29);
        until(OffsetSpec.earliestLocal(), 27);
        observe("continued");
        admin.deleteRecords(Map.of(PARTITION, RecordsToDelete.beforeOffset(-1))).all().get();
        observe("emptied");
        // A deliberate difference: Kafka returns the offset of a deleted record, and Odeon returns none.
        results.remove("emptied, MaxTimestampSpec");
        return results;
    }

    // A segment holds three records. The last record has the largest timestamp, because Kafka seeks that only locally.
    void produce(int from, int to) throws Exception {
        try (var producer = new KafkaProducer<>(client, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int offset = from; offset < to; offset++) {
                long time = BASE + offset * 10 - (offset % 4 == 2 ? 35 : 0);
                producer.send(new ProducerRecord<>(PARTITION.topic(), 0, time, null, new byte[300_000])).get();
            }
        }
    }

    void observe(String stage) throws Exception {
        var specs = new LinkedHashMap<String, OffsetSpec>();
        for (var spec : List.of(OffsetSpec.latest(), OffsetSpec.earliest(), OffsetSpec.maxTimestamp(),
                OffsetSpec.earliestLocal(), OffsetSpec.latestTiered(), OffsetSpec.earliestPendingUpload())) {
            specs.put(spec.getClass().getSimpleName(), spec);
        }
        for (int time = -20; time < 340; time += 15) {
            specs.put("time " + time, OffsetSpec.forTimestamp(BASE + time));
        }
        for (var spec : specs.entrySet()) {
            note(stage + ", " + spec.getKey(), () -> list(spec.getValue()));
        }
        long start = list(OffsetSpec.earliest()).offset(), end = list(OffsetSpec.latest()).offset();
        for (long offset = Math.max(start - 1, 0); offset <= start && offset < end; offset++) {
            try (var consumer = new KafkaConsumer<>(client, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                consumer.assign(List.of(PARTITION));
                consumer.seek(PARTITION, offset);
                note(stage + ", fetch " + offset,
                    () -> consumer.poll(Duration.ofSeconds(30)).iterator().next().offset());
            }
        }
    }

    ListOffsetsResult.ListOffsetsResultInfo list(OffsetSpec spec) throws Exception {
        return admin.listOffsets(Map.of(PARTITION, spec)).partitionResult(PARTITION).get();
    }

    void note(String name, Callable<Object> call) throws Exception {
        try {
            results.put(name, call.call().toString());
        } catch (ExecutionException | OffsetOutOfRangeException error) {
            results.put(name, Objects.requireNonNullElse(error.getCause(), error).getClass().getSimpleName());
        }
    }

    void until(OffsetSpec spec, long offset) throws Exception {
        for (int attempt = 0; list(spec).offset() != offset; attempt++) {
            if (attempt == 600) {
                throw new TimeoutException(client + " has " + list(spec) + " instead of offset " + offset);
            }
            Thread.sleep(200);
        }
    }
}
