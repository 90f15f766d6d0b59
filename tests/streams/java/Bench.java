import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import com.fasterxml.jackson.databind.ObjectWriter;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.Comparator;
import java.util.Properties;
import java.util.Set;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.*;

/** The benchmark's topologies in Kafka Streams. `src/bench/rows.rs` has the same ones. */
public final class Bench {
    static final Serde<String> TEXT = Serdes.String();
    static final Serde<Long> LONG = Serdes.Long();
    static final Duration TEN_SECONDS = Duration.ofSeconds(10), HOUR = Duration.ofHours(1);

    public static final class Person { public long id, time; public String name, email, city, state, extra; }
    public static final class Auction { public long id, reserve, seller, category, time; public String item, extra; }
    public static final class Bid { public long auction, bidder, price, time; public String extra; }
    public static final class Event { public Person person; public Auction auction; public Bid bid; }

    static <T> Serde<T> json(Class<T> type) {
        ObjectReader reader = new ObjectMapper().readerFor(type);
        ObjectWriter writer = new ObjectMapper().writerFor(type);
        return Serdes.serdeFrom((topic, value) -> {
            try {
                return value == null ? null : writer.writeValueAsBytes(value);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }, (topic, bytes) -> {
            try {
                return bytes == null ? null : reader.readValue(bytes);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        });
    }

    static <K> void writeWindows(KTable<Windowed<K>, Long> table, String out) {
        table.toStream((w, count) -> w.key() + "@" + w.window().start() + "-" + w.window().end())
            .to(out, Produced.with(TEXT, LONG));
    }

    static void define(StreamsBuilder builder, String row, String out) {
        var text = Consumed.with(TEXT, TEXT);
        switch (row) {
            case "pass-through" -> builder.stream("few-keys", Consumed.with(TEXT, Serdes.ByteArray()))
                .to(out, Produced.with(TEXT, Serdes.ByteArray()));
            case "count-10k", "count-1m" -> builder.stream(row.equals("count-1m") ? "many-keys" : "few-keys", text)
                .groupByKey().count().toStream().to(out, Produced.with(TEXT, LONG));
            case "windowed-count" -> writeWindows(builder.stream("few-keys", text)
                .groupByKey().windowedBy(TimeWindows.ofSizeWithNoGrace(TEN_SECONDS)).count(), out);
            case "stream-join" -> builder.stream("left", text)
                .join(builder.stream("right", text), (left, right) -> left.substring(0, 10) + right,
                    JoinWindows.ofTimeDifferenceAndGrace(Duration.ofSeconds(1), TEN_SECONDS),
                    StreamJoined.with(TEXT, TEXT, TEXT))
                .to(out, Produced.with(TEXT, TEXT));
            default -> nexmark(builder.stream("nexmark", Consumed.with(TEXT, json(Event.class))), row, out);
        }
    }

    static void nexmark(KStream<String, Event> events, String row, String out) {
        switch (row) {
            case "q3" -> {
                var states = Set.of("OR", "ID", "CA");
                KTable<Long, String> people = events.filter((k, e) -> e.person != null && states.contains(e.person.state))
                    .map((k, e) -> KeyValue.pair(e.person.id, e.person.name + "," + e.person.city + "," + e.person.state))
                    .toTable(Materialized.with(LONG, TEXT));
                KTable<Long, Long> sellers = events.filter((k, e) -> e.auction != null && e.auction.category == 10)
                    .map((k, e) -> KeyValue.pair(e.auction.id, e.auction.seller))
                    .toTable(Materialized.with(LONG, LONG));
                sellers.join(people, (Long seller) -> seller, (seller, person) -> person, Materialized.with(LONG, TEXT))
                    .toStream().to(out, Produced.with(LONG, TEXT));
            }
            case "q5" -> events.filter((k, e) -> e.bid != null)
                .map((k, e) -> KeyValue.pair(e.bid.auction, e.bid.price))
                .groupByKey(Grouped.with(LONG, LONG))
                .windowedBy(TimeWindows.ofSizeAndGrace(TEN_SECONDS, HOUR).advanceBy(Duration.ofSeconds(2)))
                .count().toStream()
                .map((w, count) -> KeyValue.pair(w.window().start(), count << 32 | w.key()))
                .groupByKey(Grouped.with(LONG, LONG)).reduce(Math::max)
                .toStream().to(out, Produced.with(LONG, LONG));
            case "q7" -> {
                var order = Comparator.<Bid>comparingLong(bid -> bid.price)
                    .thenComparingLong(bid -> bid.auction).thenComparingLong(bid -> bid.bidder);
                events.filter((k, e) -> e.bid != null).map((k, e) -> KeyValue.pair(0L, e.bid))
                    .groupByKey(Grouped.with(LONG, json(Bid.class)))
                    .windowedBy(TimeWindows.ofSizeAndGrace(TEN_SECONDS, HOUR))
                    .reduce((best, bid) -> order.compare(bid, best) > 0 ? bid : best).toStream()
                    .map((w, bid) -> KeyValue.pair(w.window().start(), bid.auction + "," + bid.bidder + "," + bid.price))
                    .to(out, Produced.with(LONG, TEXT));
            }
            case "q8" -> events.filter((k, e) -> e.person != null)
                .map((k, e) -> KeyValue.pair(e.person.id, e.person.name))
                .join(events.filter((k, e) -> e.auction != null).map((k, e) -> KeyValue.pair(e.auction.seller, e.auction.id)),
                    (name, auction) -> name + "," + auction,
                    JoinWindows.ofTimeDifferenceAndGrace(TEN_SECONDS, HOUR), StreamJoined.with(LONG, TEXT, LONG))
                .to(out, Produced.with(LONG, TEXT));
            case "q11" -> writeWindows(events.filter((k, e) -> e.bid != null)
                .map((k, e) -> KeyValue.pair(e.bid.bidder, e.bid.price))
                .groupByKey(Grouped.with(LONG, LONG))
                .windowedBy(SessionWindows.ofInactivityGapAndGrace(TEN_SECONDS, HOUR)).count(), out);
            default -> throw new IllegalArgumentException("there is no row " + row);
        }
    }

    /** The arguments are the row, the application id, the broker, the state directory and the cache's size. */
    public static void main(String[] arguments) {
        var builder = new StreamsBuilder();
        define(builder, arguments[0], arguments[1]);
        var config = new Properties();
        config.put("application.id", arguments[1]);
        config.put("bootstrap.servers", arguments[2]);
        config.put("state.dir", arguments[3]);
        config.put("statestore.cache.max.bytes", arguments[4]);
        config.put("processing.guarantee", "exactly_once_v2");
        config.put("commit.interval.ms", "100");
        config.put("producer.batch.size", "262144");
        // On a busy machine, a JVM that is still compiling can exceed the default of 10 s.
        config.put("producer.transaction.timeout.ms", "120000");
        var streams = new KafkaStreams(builder.build(), config);
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
    }
}
