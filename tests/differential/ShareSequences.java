// Sends the same random sequence of produce, fetch, acknowledge and close requests to Apache Kafka and to Odeon, and
// compares every response: the acquired offsets, their delivery counts and values, and the error codes.
//
// Usage: ShareSequences KAFKA ODEON FIRST_SEED SEEDS
//
// The sequences avoid the differences that docs/queues.md lists. They use one partition, stay below the limit
// of locks, have no transactions, do not release records in a fetch, and acknowledge only offsets that were delivered.

import java.io.*;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.*;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Utils;

public class ShareSequences {
    static final short VERSION = 2;
    static final byte ACCEPT = 1, RELEASE = 2, REJECT = 3, RENEW = 4;
    static final int MEMBERS = 3, STEPS = 80;

    record Delivery(long offset, int count, String value) {
        public String toString() {
            return offset + "x" + count + (("" + offset).equals(value) ? "" : "=" + value);
        }
    }

    interface Step<T> {
        T on(Broker broker) throws Exception;
    }

    /** One broker, with a topic and a group of the same name for each sequence. */
    static class Broker {
        final Admin admin;
        final Producer<String, String> producer;
        final Socket[] sockets = new Socket[MEMBERS];
        final int[] epochs = new int[MEMBERS];
        String name;
        Uuid topicId;

        Broker(String address) throws IOException {
            admin = Admin.create(Map.of("bootstrap.servers", address));
            Map<String, Object> config = Map.of("bootstrap.servers", address, "linger.ms", 10_000);
            producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
            for (int member = 0; member < MEMBERS; member++) {
                sockets[member] = new Socket(Utils.getHost(address), Utils.getPort(address));
                sockets[member].setSoTimeout(60_000);
            }
        }

        /** Creates the topic and the group, and accepts offset 0 to be sure that the partition is loaded. */
        short begin(String name, int deliveryLimit) throws Exception {
            this.name = name;
            var limit = new ConfigEntry("share.delivery.count.limit", "" + deliveryLimit);
            var change = List.of(new AlterConfigOp(limit, AlterConfigOp.OpType.SET));
            var group = new ConfigResource(ConfigResource.Type.GROUP, name);
            admin.incrementalAlterConfigs(Map.of(group, change)).all().get();
            topicId = admin.createTopics(List.of(new NewTopic(name, 1, (short) 1))).topicId(name).get();
            produce(0, 1);
            retry(() -> admin.alterShareGroupOffsets(name, Map.of(new TopicPartition(name, 0), 0L)).all().get());
            retry(() -> fetch(0, 1, 1, true).get(0));
            return acknowledge(0, new TreeMap<>(Map.of(0L, ACCEPT)), false);
        }

        int produce(int first, int count) {
            for (int offset = first; offset < first + count; offset++) {
                producer.send(new ProducerRecord<>(name, 0, null, "" + offset));
            }
            producer.flush();
            return count;
        }

        List<Delivery> fetch(int member, int maxRecords, int batchSize, boolean isRecordLimit) throws IOException {
            var topic = new ShareFetchRequestData.FetchTopic().setTopicId(topicId);
            topic.partitions().add(new ShareFetchRequestData.FetchPartition());
            var request = new ShareFetchRequestData().setGroupId(name).setMemberId("member-" + member)
                .setShareSessionEpoch(epochs[member]++).setMaxRecords(maxRecords).setBatchSize(batchSize)
                .setMinBytes(1).setMaxWaitMs(10).setShareAcquireMode((byte) (isRecordLimit ? 1 : 0));
            request.topics().add(topic);
            var response = ((ShareFetchResponse) call(member, new ShareFetchRequest(request, VERSION))).data();
            require(response.errorCode() == 0, response);
            var deliveries = new ArrayList<Delivery>();
            response.responses().stream().flatMap(one -> one.partitions().stream()).forEach(partition -> {
                require(partition.errorCode() == 0, response);
                var values = new HashMap<Long, String>();
                for (var record : ShareFetchResponse.recordsOrFail(partition).records()) {
                    values.put(record.offset(), Utils.utf8(record.value()));
                }
                for (var range : partition.acquiredRecords()) {
                    for (long offset = range.firstOffset(); offset <= range.lastOffset(); offset++) {
                        deliveries.add(new Delivery(offset, range.deliveryCount(), values.get(offset)));
                    }
                }
            });
            return deliveries;
        }

        short acknowledge(int member, SortedMap<Long, Byte> types, boolean closes) throws Exception {
            var partition = new ShareAcknowledgeRequestData.AcknowledgePartition();
            var batches = partition.acknowledgementBatches();
            types.forEach((offset, type) -> {
                if (!types.containsKey(offset - 1)) {
                    batches.add(new ShareAcknowledgeRequestData.AcknowledgementBatch().setFirstOffset(offset));
                }
                batches.get(batches.size() - 1).setLastOffset(offset).acknowledgeTypes().add(type);
            });
            for (var batch : batches) {
                if (Set.copyOf(batch.acknowledgeTypes()).size() == 1) {
                    batch.setAcknowledgeTypes(batch.acknowledgeTypes().subList(0, 1));
                }
            }
            var topic = new ShareAcknowledgeRequestData.AcknowledgeTopic().setTopicId(topicId);
            topic.partitions().add(partition);
            var request = new ShareAcknowledgeRequestData().setGroupId(name).setMemberId("member-" + member)
                .setShareSessionEpoch(closes ? -1 : epochs[member]).setIsRenewAck(types.containsValue(RENEW));
            request.topics().add(topic);
            var response = (ShareAcknowledgeResponse) call(member, new ShareAcknowledgeRequest(request, VERSION));
            short code = response.data().errorCode();
            epochs[member] = closes || code != 0 ? 0 : epochs[member] + 1;
            var partitions = response.data().responses().stream().flatMap(one -> one.partitions().stream());
            return partitions.map(one -> one.errorCode()).findFirst().orElse(code);
        }

        AbstractResponse call(int member, AbstractRequest request) throws IOException {
            var header = new RequestHeader(request.apiKey(), VERSION, "sequences", 0);
            ByteBuffer body = request.serializeWithHeader(header);
            var frame = ByteBuffer.allocate(4 + body.remaining()).putInt(body.remaining()).put(body);
            sockets[member].getOutputStream().write(frame.array());
            var input = new DataInputStream(sockets[member].getInputStream());
            return AbstractResponse.parseResponse(ByteBuffer.wrap(input.readNBytes(input.readInt())), header);
        }
    }

    static Broker kafka, odeon;
    static final List<String> history = new ArrayList<>();
    static final SortedMap<Integer, Integer> deliveriesByCount = new TreeMap<>();
    static int responses;

    public static void main(String[] arguments) throws Exception {
        kafka = new Broker(arguments[0]);
        odeon = new Broker(arguments[1]);
        int first = Integer.parseInt(arguments[2]), seeds = Integer.parseInt(arguments[3]);
        for (int seed = first; seed < first + seeds; seed++) {
            sequence(seed);
        }
        System.out.printf("%d sequences, %d equal responses; records by delivery count: %s%n",
            seeds, responses, deliveriesByCount);
    }

    static void sequence(int seed) throws Exception {
        var random = new SplittableRandom(seed);
        int limit = random.nextInt(2, 9), releasePercent = random.nextInt(20, 100), end = 1;
        String name = "sequence-" + seed + "-" + System.currentTimeMillis();
        var holders = new TreeMap<Long, Integer>();
        history.clear();
        both("seed " + seed + ", delivery limit " + limit, broker -> broker.begin(name, limit));
        for (int step = 0; step < STEPS; step++) {
            int member = random.nextInt(MEMBERS), choice = random.nextInt(100), from = end;
            int size = random.nextInt(1, 21), batchSize = random.nextInt(1, 21);
            boolean isRecordLimit = random.nextBoolean(), closes = choice >= 95;
            if (choice < 12 || step == 0) {
                end += both("produce", broker -> broker.produce(from, size));
            } else if (choice < 55) {
                var what = "%d fetches %d, batches of %d, exact %b".formatted(member, size, batchSize, isRecordLimit);
                for (var delivery : both(what, broker -> broker.fetch(member, size, batchSize, isRecordLimit))) {
                    holders.put(delivery.offset(), member);
                    deliveriesByCount.merge(delivery.count(), 1, Integer::sum);
                }
            } else {
                var types = choose(random, holders, member, releasePercent);
                String what = member + (closes ? " closes with " : " acknowledges ") + types;
                if (both(what, broker -> broker.acknowledge(member, types, closes)) == 0) {
                    types.forEach((offset, type) -> holders.compute(offset, (key, old) -> type == RENEW ? old : -1));
                }
                if (closes && holders.containsValue(member)) {
                    holders.replaceAll((offset, holder) -> holder == member ? -1 : holder);
                    // Kafka releases the records after it has responded, and no request shows when that is done.
                    Thread.sleep(300);
                }
            }
        }
        for (int member = 0; member < MEMBERS; member++) {
            int leaving = member;
            both(member + " closes", broker -> broker.acknowledge(leaving, new TreeMap<>(), true));
        }
    }

    /** Acknowledgements for some or all of a member's records, and sometimes for one that it does not hold. */
    static SortedMap<Long, Byte> choose(SplittableRandom random, Map<Long, Integer> holders, int member, int release) {
        var types = new TreeMap<Long, Byte>();
        boolean takesAll = random.nextBoolean(), isUniform = random.nextBoolean(), errs = random.nextInt(10) == 0;
        byte[] others = {ACCEPT, ACCEPT, REJECT, RENEW};
        holders.forEach((offset, holder) -> {
            if (holder == member ? takesAll || random.nextBoolean() : errs && random.nextInt(holders.size()) == 0) {
                byte type = random.nextInt(100) < release ? RELEASE : others[random.nextInt(others.length)];
                types.put(offset, isUniform && !types.isEmpty() ? types.firstEntry().getValue() : type);
            }
        });
        return types;
    }

    static <T> T both(String what, Step<T> step) throws Exception {
        T expected = step.on(kafka), actual = step.on(odeon);
        history.add(what + ": " + expected);
        responses++;
        if (!expected.equals(actual)) {
            System.err.println(String.join("\n", history) + "\nbut Odeon responded: " + actual);
            System.exit(1);
        }
        return expected;
    }

    static void retry(Callable<?> action) throws Exception {
        for (int attempt = 0; ; attempt++) {
            try {
                action.call();
                return;
            } catch (Exception error) {
                require(attempt < 600, error);
                Thread.sleep(50);
            }
        }
    }

    static void require(boolean condition, Object context) {
        if (!condition) {
            throw new IllegalStateException(context.toString());
        }
    }
}
