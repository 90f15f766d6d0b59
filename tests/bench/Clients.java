import com.sun.management.OperatingSystemMXBean;
import java.lang.management.ManagementFactory;
import java.nio.ByteBuffer;
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.atomic.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/**
 * Runs the loads of `versus/` with Java's clients, with the same arguments and the same line of JSON as output.
 * Each load first runs for some seconds to warm up the JIT compiler.
 *
 * Arguments: produce, consume, latency or gone, then --NAME VALUE and -X SETTING=VALUE.
 */
public class Clients {
    static final long WARM_NS = 5_000_000_000L;
    static final Map<String, String> told = new HashMap<>();
    static final Properties settings = new Properties();

    public static void main(String[] a) throws Exception {
        for (int i = 1; i < a.length; i += 2) {
            if (a[i].equals("-X")) settings.put(a[i + 1].split("=")[0], a[i + 1].split("=")[1]);
            else told.put(a[i].substring(2), a[i + 1]);
        }
        settings.put("bootstrap.servers", told.get("bootstrap"));
        switch (a[0]) {
            case "produce" -> produce();
            case "consume" -> consume();
            case "latency" -> latency();
            case "gone" -> gone();
            default -> throw new IllegalArgumentException(a[0]);
        }
        // Exits without waiting for the clients' pending requests.
        Runtime.getRuntime().halt(0);
    }

    static String topic() { return told.get("topic"); }

    static int size() { return Integer.parseInt(told.getOrDefault("size-bytes", "100")); }

    static long nanos(String name) { return (long) (Double.parseDouble(told.get(name)) * 1e9); }

    static KafkaProducer<byte[], byte[]> producer() {
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    static KafkaConsumer<byte[], byte[]> consumer() {
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        var partitions = consumer.partitionsFor(topic()).stream();
        consumer.assign(partitions.map(one -> new TopicPartition(topic(), one.partition())).toList());
        return consumer;
    }

    static void produce() throws Exception {
        try (var producer = producer()) {
            flood(producer, WARM_NS);
            long began = System.nanoTime(), cpu = cpu();
            long records = flood(producer, nanos("seconds"));
            print(records, 0, records * size(), System.nanoTime() - began, cpu() - cpu, new long[0]);
        }
    }

    /** Produces at full speed, and returns the number of acknowledged records. */
    static long flood(Producer<byte[], byte[]> producer, long nanos) {
        var acknowledged = new AtomicLong();
        // Few values are alike, as with the others.
        var ring = new byte[4 << 20];
        new Random(1).nextBytes(ring);
        long end = System.nanoTime() + nanos;
        for (int at = 0; System.nanoTime() < end; at = (at + size()) % (ring.length - size())) {
            var value = Arrays.copyOfRange(ring, at, at + size());
            producer.send(new ProducerRecord<>(topic(), value), (written, error) -> {
                if (error != null) throw new IllegalStateException(error);
                acknowledged.incrementAndGet();
            });
        }
        producer.flush();
        return acknowledged.get();
    }

    static void consume() throws Exception {
        try (var consumer = consumer()) {
            long warm = System.nanoTime() + WARM_NS;
            while (System.nanoTime() < warm) read(consumer);
            long began = System.nanoTime(), cpu = cpu();
            long[] read = read(consumer);
            print(read[0], 0, read[1], System.nanoTime() - began, cpu() - cpu, new long[0]);
        }
    }

    /** From the beginning to the end; returns how many records and bytes that was. */
    static long[] read(KafkaConsumer<byte[], byte[]> consumer) {
        consumer.seekToBeginning(consumer.assignment());
        long left = consumer.endOffsets(consumer.assignment()).values().stream().mapToLong(end -> end).sum();
        long records = 0, bytes = 0;
        while (records < left) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                records++;
                bytes += record.value().length;
            }
        }
        return new long[] {records, bytes};
    }

    static void latency() throws Exception {
        settings.put("linger.ms", "0");
        try (var producer = producer(); var consumer = consumer()) {
            consumer.seekToEnd(consumer.assignment());
            consumer.assignment().forEach(consumer::position);
            long warm = nanos("warm"), end = warm + nanos("seconds"), began = System.nanoTime(), cpu = cpu();
            var sender = new Thread(() -> pace(producer, began, end));
            sender.start();
            long wanted = end / 1_000_000, count = 0;
            long[] latencies = new long[(int) ((end - warm) / 1_000_000)];
            int measured = 0;
            while (count < wanted) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    long now = System.nanoTime() - began, sent = ByteBuffer.wrap(record.value()).getLong();
                    if (sent >= warm && measured < latencies.length) latencies[measured++] = now - sent;
                    count++;
                }
            }
            sender.join();
            print(count, 0, count * size(), end, cpu() - cpu, Arrays.copyOf(latencies, measured));
        }
    }

    /** Sends a record each millisecond, which contains the time at which it was sent. */
    static void pace(Producer<byte[], byte[]> producer, long began, long end) {
        for (long due = 0; due < end; due += 1_000_000) {
            for (long left; (left = due - (System.nanoTime() - began)) > 0;) {
                java.util.concurrent.locks.LockSupport.parkNanos(left);
            }
            var value = ByteBuffer.allocate(size()).putLong(System.nanoTime() - began).array();
            producer.send(new ProducerRecord<>(topic(), value));
        }
        producer.flush();
    }

    /** Produces while the broker is down, and reports how much was queued and not acknowledged. */
    static void gone() throws Exception {
        // A send that waits for buffer memory must return, so that the loop can check the time limit.
        settings.put("max.block.ms", "1000");
        var producer = producer();
        var answered = new AtomicLong();
        long taken = 0, began = System.nanoTime(), end = began + nanos("seconds"), cpu = cpu();
        while (System.nanoTime() < end) {
            var refused = new AtomicBoolean();
            producer.send(new ProducerRecord<>(topic(), new byte[size()]), (written, error) -> {
                if (error instanceof BufferExhaustedException) refused.set(true);
                else answered.incrementAndGet();
            });
            if (!refused.get()) taken++;
        }
        long kept = taken - answered.get();
        print(kept, 0, kept * size(), System.nanoTime() - began, cpu() - cpu, new long[0]);
    }

    static long cpu() {
        return ((OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean()).getProcessCpuTime();
    }

    static void print(long records, long failed, long bytes, long nanos, long cpu, long[] latencies) throws Exception {
        var peak = Files.readAllLines(Path.of("/proc/self/status")).stream().filter(one -> one.startsWith("VmHWM:"));
        double kib = Double.parseDouble(peak.findFirst().orElse("VmHWM: 0").replaceAll("[^0-9]", ""));
        var line = String.format(Locale.ROOT, "{\"records\":%d,\"failed\":%d,\"size_bytes\":%d,\"seconds\":%f,"
            + "\"client_cpu_s\":%f,\"client_peak_mb\":%f,\"ended_unix_s\":%f", records, failed, bytes, nanos / 1e9,
            cpu / 1e9, kib * 1024 / 1e6, System.currentTimeMillis() / 1e3);
        Arrays.sort(latencies);
        for (var one : Map.of("p50_ms", 0.5, "p99_ms", 0.99, "p999_ms", 0.999).entrySet()) {
            if (latencies.length == 0) break;
            double ms = latencies[(int) (latencies.length * one.getValue())] / 1e6;
            line += String.format(Locale.ROOT, ",\"%s\":%f", one.getKey(), ms);
        }
        System.out.println(line + "}");
    }
}
