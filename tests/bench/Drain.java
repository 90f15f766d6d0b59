// Keeps up with a trickle at the end of a topic, and then reads the topic from its start, with a wait after each poll.
// Prints one byte when that read starts, and one for each record, until `cargo xtask versus` ends it.
// Arguments: BOOTSTRAP TOPIC POLL_COST_MS MAX_POLL_RECORDS

import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

public class Drain {
    static final int TRICKLE_RECORDS = 200;
    static final Duration POLL_TIMEOUT = Duration.ofSeconds(1);

    public static void main(String[] args) throws Exception {
        String topic = args[1];
        Map<String, Object> reads = Map.of("bootstrap.servers", args[0], "max.poll.records", args[3]);
        Map<String, Object> writes = Map.of("bootstrap.servers", args[0], "linger.ms", 0);
        var consumer = new KafkaConsumer<>(reads, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        var producer = new KafkaProducer<>(writes, new ByteArraySerializer(), new ByteArraySerializer());
        var partitions = consumer.partitionsFor(topic).stream()
            .map(p -> new TopicPartition(topic, p.partition())).toList();
        consumer.assign(partitions);
        partitions.forEach(consumer::position);
        var empty = new ProducerRecord<byte[], byte[]>(topic, new byte[0]);
        for (int i = 0; i < TRICKLE_RECORDS; i++) {
            producer.send(empty);
            while (consumer.poll(POLL_TIMEOUT).isEmpty()) {}
        }
        // This record completes the fetch that still waits at the end of the topic.
        producer.send(empty).get();
        partitions.forEach(partition -> consumer.seek(partition, 0));
        System.out.print(".");
        while (!System.out.checkError()) {
            int count = 0;
            for (var record : consumer.poll(POLL_TIMEOUT)) {
                if (record.value().length > 0) count++;
            }
            Thread.sleep(Long.parseLong(args[2]));
            System.out.print(".".repeat(count));
        }
    }
}
