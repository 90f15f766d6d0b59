import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/**
 * Adds partitions to the topic of a group of ten consumers (KIP-848). Measures the time until each has its new
 * assignment, and the pauses of the partitions that are not revoked. Prints a line of JSON for each round except
 * the first, which warms up the JIT compiler.
 *
 * Arguments: the broker, the number of rounds, settings of the topic as KEY=VALUE.
 */
public class Groups {
    static final int MEMBERS = 10, BEFORE = 100, AFTER = 1000;
    /** How often each of the first partitions gets a record. */
    static final int TRICKLE_MS = 50;
    /** How long records are observed before the topic grows, and again after the rebalance. */
    static final int WATCH_MS = 5000;
    /** How long an assignment may take. */
    static final int LIMIT_MS = 120_000;

    public static void main(String[] a) throws Exception {
        servers = a[0];
        var configs = new HashMap<String, String>();
        for (var pair : List.of(a).subList(2, a.length)) configs.put(pair.split("=")[0], pair.split("=")[1]);
        for (int round = 0; round <= Integer.parseInt(a[1]); round++) {
            var measured = new Groups("groups-" + round).run(configs);
            if (round > 0) System.out.println(measured);
        }
    }

    static String servers;
    final String topic;
    volatile boolean over;
    /** How many partitions each member has. */
    final int[] shares = new int[MEMBERS];
    /** For each original partition: its last record's time, its longest gap, and whether it was revoked. */
    final long[] heard = new long[BEFORE], gaps = new long[BEFORE];
    final boolean[] moved = new boolean[BEFORE];

    Groups(String topic) { this.topic = topic; }

    static Map<String, Object> with(Object... pairs) {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", servers));
        for (int i = 0; i < pairs.length; i += 2) settings.put((String) pairs[i], pairs[i + 1]);
        return settings;
    }

    String run(Map<String, String> configs) throws Exception {
        var threads = Executors.newScheduledThreadPool(MEMBERS + 1, task -> {
            var thread = new Thread(task);
            thread.setDaemon(true);
            return thread;
        });
        try (var admin = Admin.create(with());
             var producer = new KafkaProducer<>(with("acks", "1"), new ByteArraySerializer(), new ByteArraySerializer())) {
            admin.createTopics(List.of(new NewTopic(topic, BEFORE, (short) 1).configs(configs))).all().get();
            var members = new ArrayList<Future<?>>();
            for (int i = 0; i < MEMBERS; i++) {
                int member = i;
                members.add(threads.submit(() -> read(member)));
            }
            var trickle = threads.scheduleAtFixedRate(() -> {
                for (int i = 0; i < BEFORE; i++) producer.send(new ProducerRecord<>(topic, i, null, new byte[100]));
            }, 0, TRICKLE_MS, TimeUnit.MILLISECONDS);
            try {
                return grow(admin);
            } finally {
                over = true;
                trickle.cancel(false);
                for (var member : members) member.get();
                // The producer would retry for two minutes after the topic is deleted.
                producer.close(Duration.ZERO);
                admin.deleteTopics(List.of(topic)).all().get();
            }
        } finally {
            threads.shutdown();
        }
    }

    /** Adds the partitions, and returns the measurements. */
    String grow(Admin admin) throws Exception {
        await(BEFORE);
        // Skips the first records and the backlog of the last rebalance.
        Thread.sleep(WATCH_MS);
        watch();
        Thread.sleep(WATCH_MS);
        long before = longest();
        watch();
        long began = System.nanoTime();
        admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(AFTER))).all().get();
        await(AFTER);
        long assigned = System.nanoTime() - began;
        Thread.sleep(WATCH_MS);
        return String.format("{\"assigned_ms\":%d,\"gap_ms\":%d,\"gap_before_ms\":%d,\"moved\":%d}",
            assigned / 1_000_000, longest() / 1_000_000, before / 1_000_000, moved());
    }

    /** Runs one member until the round ends. */
    void read(int member) {
        // Fetches are paced, or they would use all CPUs.
        var settings = with("group.id", topic, "group.protocol", "consumer", "auto.offset.reset", "earliest",
            "fetch.min.bytes", 1 << 20, "fetch.max.wait.ms", TRICKLE_MS);
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
                public void onPartitionsAssigned(Collection<TopicPartition> partitions) { take(member, partitions); }
                public void onPartitionsRevoked(Collection<TopicPartition> partitions) { give(member, partitions); }
            });
            while (!over) hear(consumer.poll(Duration.ofMillis(100)).partitions());
        } catch (RuntimeException e) {
            // Otherwise the round would wait for this member's assignment.
            e.printStackTrace();
            System.exit(1);
        }
    }

    synchronized void take(int member, Collection<TopicPartition> partitions) {
        shares[member] += partitions.size();
        notifyAll();
    }

    synchronized void give(int member, Collection<TopicPartition> partitions) {
        shares[member] -= partitions.size();
        for (var one : partitions) if (one.partition() < BEFORE) moved[one.partition()] = true;
    }

    synchronized void hear(Set<TopicPartition> partitions) {
        long now = System.nanoTime();
        for (var one : partitions) {
            int i = one.partition();
            if (i >= BEFORE) continue;
            gaps[i] = Math.max(gaps[i], now - heard[i]);
            heard[i] = now;
        }
    }

    /** Waits until the members have equal parts of this many partitions. */
    synchronized void await(int partitions) throws InterruptedException {
        long end = System.nanoTime() + LIMIT_MS * 1_000_000L;
        while (Arrays.stream(shares).anyMatch(share -> share != partitions / MEMBERS)) {
            long left = (end - System.nanoTime()) / 1_000_000;
            if (left <= 0) throw new IllegalStateException("members still have " + Arrays.toString(shares));
            wait(left);
        }
    }

    /** Begins to look for gaps and moves. */
    synchronized void watch() {
        Arrays.fill(gaps, 0);
        Arrays.fill(moved, false);
    }

    /** The longest time without a record of a partition that stayed with its member, in ns. */
    synchronized long longest() {
        long now = System.nanoTime(), longest = 0;
        for (int i = 0; i < BEFORE; i++) {
            if (!moved[i]) longest = Math.max(longest, Math.max(gaps[i], now - heard[i]));
        }
        return longest;
    }

    synchronized int moved() {
        int count = 0;
        for (boolean one : moved) if (one) count++;
        return count;
    }
}
