// Drains a backlog with four of Kafka's share consumers, with default settings. Prints the rate and the broker's CPU
// time for each round. `cargo xtask queues bench` runs it. Arguments: BOOTSTRAP BROKER_PID RECORDS ROUNDS

import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;

public class Queues {
    static final String TOPIC = "backlog";
    static final int CONSUMERS = 4;

    public static void main(String[] args) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0]);
        var broker = ProcessHandle.of(Long.parseLong(args[1])).orElseThrow();
        int records = Integer.parseInt(args[2]), rounds = Integer.parseInt(args[3]);
        try (var admin = Admin.create(config);
             var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            admin.createTopics(List.of(new NewTopic(TOPIC, 1, (short) 1))).all().get();
            var record = new ProducerRecord<byte[], byte[]>(TOPIC, new byte[100]);
            producer.send(record).get();
            for (int i = 1; i < records; i++) producer.send(record);
            producer.flush();
            var earliest = new ConfigEntry("share.auto.offset.reset", "earliest");
            for (int round = 1; round <= rounds; round++) {
                var group = new ConfigResource(ConfigResource.Type.GROUP, "round-" + round);
                var change = new AlterConfigOp(earliest, AlterConfigOp.OpType.SET);
                admin.incrementalAlterConfigs(Map.of(group, List.of(change))).all().get();
                drain(Map.of("bootstrap.servers", args[0], "group.id", group.name()), broker, records);
            }
        }
    }

    record Sample(long records, long nanos, long cpuNanos) {
        Sample(long records, ProcessHandle broker) {
            this(records, System.nanoTime(), broker.info().totalCpuDuration().orElseThrow().toNanos());
        }
    }

    /** Measures from the moment at which every consumer has received records. */
    static void drain(Map<String, Object> config, ProcessHandle broker, int records) throws Exception {
        var received = new AtomicLong();
        AtomicReference<Sample> first = new AtomicReference<>(), last = new AtomicReference<>();
        var joined = new CyclicBarrier(CONSUMERS, () -> first.set(new Sample(received.get(), broker)));
        Callable<Void> consume = () -> {
            var bytes = new ByteArrayDeserializer();
            try (var consumer = new KafkaShareConsumer<>(config, bytes, bytes)) {
                consumer.subscribe(List.of(TOPIC));
                while (last.get() == null) {
                    int count = consumer.poll(Duration.ofMillis(100)).count();
                    long total = received.addAndGet(count);
                    if (total >= records) last.compareAndSet(null, new Sample(total, broker));
                    if (count > 0 && first.get() == null) {
                        consumer.commitSync();
                        joined.await();
                    }
                }
            }
            return null;
        };
        var threads = Executors.newFixedThreadPool(CONSUMERS);
        var results = threads.invokeAll(Collections.nCopies(CONSUMERS, consume), 2, TimeUnit.MINUTES);
        threads.shutdown();
        for (var result : results) result.get();
        Sample from = first.get(), to = last.get();
        double count = to.records - from.records;
        System.out.printf("%s: %.0f records/s, %.2f broker CPU-seconds per million records%n", config.get("group.id"),
            count * 1e9 / (to.nanos - from.nanos), (to.cpuNanos - from.cpuNanos) / count / 1e3);
    }
}
