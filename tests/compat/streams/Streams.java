import java.time.Duration;
import java.util.*;
import java.util.stream.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;

/**
 * A word count and a join of clicks with users, exactly once. Each count of a word is written once, and each click
 * has one result. A read_committed consumer sees the same output whether or not the application was killed.
 */
public class Streams {
    static final int LINES = 6000, WORDS = 20, USERS = 50;
    static final String PROTOCOL = System.getProperty("group.protocol");
    static String servers, run;

    public static void main(String[] a) throws Exception {
        servers = a[1];
        run = a[2];
        switch (a[0]) {
            case "prepare" -> prepare();
            case "feed" -> feed(Integer.parseInt(a[3]));
            case "run" -> app(a[3], a[4]);
            case "check" -> { check(); System.exit(0); }
            default -> throw new IllegalArgumentException(a[0]);
        }
    }

    static String topic(String name) { return name + "-" + run; }

    static Properties with(Object... pairs) {
        Properties p = new Properties();
        p.put("bootstrap.servers", servers);
        for (int i = 0; i < pairs.length; i += 2) p.put(pairs[i], pairs[i + 1]);
        return p;
    }

    static KafkaProducer<String, String> producer() {
        return new KafkaProducer<>(with("linger.ms", 5), new StringSerializer(), new StringSerializer());
    }

    static void prepare() throws Exception {
        try (Admin admin = Admin.create(with())) {
            var topics = Stream.of("lines", "clicks", "users", "counts", "joined");
            admin.createTopics(topics.map(t -> new NewTopic(topic(t), 2, (short) -1)).toList()).all().get();
            var settings = Map.of("session.timeout.ms", "6000", "heartbeat.interval.ms", "1000", "num.standby.replicas", "1");
            var changes = settings.entrySet().stream()
                .map(e -> new AlterConfigOp(new ConfigEntry("streams." + e.getKey(), e.getValue()), AlterConfigOp.OpType.SET));
            var group = new ConfigResource(ConfigResource.Type.GROUP, "app-" + run);
            admin.incrementalAlterConfigs(Map.of(group, changes.toList())).all().get();
        }
        try (var p = producer()) {
            for (int i = 0; i < USERS; i++) p.send(new ProducerRecord<>(topic("users"), "u" + i, "name" + i));
        }
    }

    /** Writes the first, second or last third of the input, in ten seconds. */
    static void feed(int third) throws Exception {
        try (var p = producer()) {
            for (int i = (third - 1) * LINES / 3; i < third * LINES / 3; i++) {
                if (i % (LINES / 3) == LINES / 6) System.out.println("halfway");
                p.send(new ProducerRecord<>(topic("lines"), "" + i, "w" + i % WORDS + " all"));
                p.send(new ProducerRecord<>(topic("clicks"), "u" + i % USERS, "" + i));
                if (i % 20 == 0) Thread.sleep(100);
            }
        }
    }

    static void app(String state, String name) throws Exception {
        var b = new StreamsBuilder();
        b.<String, String>stream(topic("lines"))
            .flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word)
            .count()
            .toStream()
            .mapValues(String::valueOf)
            .to(topic("counts"));
        KTable<String, String> users = b.table(topic("users"));
        b.<String, String>stream(topic("clicks")).join(users, (click, user) -> click + "=" + user).to(topic("joined"));
        var settings = with(
            "group.protocol", PROTOCOL, "application.server", name + ":1",
            "application.id", "app-" + run, "processing.guarantee", "exactly_once_v2", "state.dir", state,
            "num.stream.threads", 2, "statestore.cache.max.bytes", 0, "auto.offset.reset", "earliest",
            "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class);
        if (PROTOCOL.equals("classic")) settings.put("session.timeout.ms", 6000);
        var streams = new KafkaStreams(b.build(), settings);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.setStateListener((now, before) -> System.out.println("state " + now));
        streams.start();
        // Reports where interactive queries would go.
        while (true) {
            Thread.sleep(1000);
            if (streams.state() != KafkaStreams.State.RUNNING) continue;
            var hosts = streams.metadataForAllStreamsClients();
            System.out.println("hosts " + hosts.size() + " partitions " + hosts.stream().mapToInt(h -> h.topicPartitions().size()).sum());
        }
    }

    /** Reads committed records until all are there, and a little longer: nothing may come twice. */
    static Map<String, List<String>> committed(String name, int wanted) {
        var found = new TreeMap<String, List<String>>();
        var settings = with("isolation.level", "read_committed", "group.id", "check-" + name + run, "auto.offset.reset", "earliest");
        try (var c = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            c.subscribe(List.of(topic(name)));
            int count = 0;
            long end = System.currentTimeMillis() + 120_000;
            while (System.currentTimeMillis() < end) {
                for (var r : c.poll(Duration.ofMillis(500))) {
                    found.computeIfAbsent(r.key(), k -> new ArrayList<>()).add(r.value());
                    count++;
                }
                if (count >= wanted) end = Math.min(end, System.currentTimeMillis() + 3_000);
            }
        }
        return found;
    }

    static void check() {
        var counts = committed("counts", 2 * LINES);
        var wanted = new TreeMap<String, List<String>>();
        wanted.put("all", upTo(LINES));
        for (int w = 0; w < WORDS; w++) wanted.put("w" + w, upTo(LINES / WORDS));
        verdict("exactly_once_v2 word count, killed and restarted", wanted, counts);
        var joined = new TreeMap<String, List<String>>();
        for (int i = 0; i < LINES; i++) {
            int user = i % USERS;
            joined.computeIfAbsent("u" + user, k -> new ArrayList<>()).add(i + "=name" + user);
        }
        verdict("exactly_once_v2 join, killed and restarted", joined, committed("joined", LINES));
    }

    static List<String> upTo(int last) {
        return IntStream.rangeClosed(1, last).mapToObj(String::valueOf).toList();
    }

    static void verdict(String test, Map<String, List<String>> wanted, Map<String, List<String>> found) {
        test += " (" + PROTOCOL + ")";
        String why = null;
        for (var key : wanted.keySet()) {
            var want = wanted.get(key);
            var got = found.getOrDefault(key, List.of());
            int same = 0;
            while (same < want.size() && same < got.size() && want.get(same).equals(got.get(same))) same++;
            if (same < want.size() || same < got.size()) {
                why = key + ": " + got.size() + " of " + want.size() + " records, the first " + same + " right, then "
                    + got.subList(same, Math.min(got.size(), same + 3));
                break;
            }
        }
        System.out.println(why == null ? "ok " + test : "FAIL " + test + "\t" + why);
    }
}
