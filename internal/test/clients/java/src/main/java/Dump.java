import java.io.BufferedOutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Prints the committed records of topics as tab-separated lines, up to the current end offsets.
 *
 * <p>Arguments: BOOTSTRAP TOPIC,... [GROUP LIMIT]. With a group, it resumes at the committed
 * offsets, prints at most LIMIT records of each partition, and commits them.
 */
public final class Dump {
    private Dump() {}

    public static void main(String[] args) {
        var topics = List.of(args[1].split(","));
        boolean inGroup = args.length > 2;
        int limit = inGroup ? Integer.parseInt(args[3]) : Integer.MAX_VALUE;
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", args[0], "enable.auto.commit", false,
            "auto.offset.reset", "earliest", "allow.auto.create.topics", false, "fetch.max.wait.ms", 50));
        var ends = highWatermarks(config, topics);
        config.put("isolation.level", "read_committed");
        if (inGroup) {
            config.put("group.id", args[2]);
        }
        try (var consumer = consumer(config); var out = new PrintStream(new BufferedOutputStream(System.out))) {
            if (inGroup) {
                consumer.subscribe(topics);
            } else {
                consumer.assign(ends.keySet());
            }
            var counts = new HashMap<TopicPartition, Integer>();
            var printed = new HashMap<TopicPartition, OffsetAndMetadata>();
            while (!ends.isEmpty()) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    var partition = new TopicPartition(record.topic(), record.partition());
                    if (counts.merge(partition, 1, Integer::sum) <= limit) {
                        out.println(line(record));
                        printed.put(partition, new OffsetAndMetadata(record.offset() + 1, record.leaderEpoch(), ""));
                    }
                }
                ends.keySet().removeIf(p -> consumer.assignment().contains(p)
                    && (counts.getOrDefault(p, 0) >= limit || consumer.position(p) >= ends.get(p)));
            }
            if (inGroup) {
                consumer.commitSync(printed);
            }
        }
    }

    /** Unlike the last stable offsets, these make the caller wait for open transactions. */
    private static Map<TopicPartition, Long> highWatermarks(Map<String, Object> config, List<String> topics) {
        try (var consumer = consumer(config)) {
            var partitions = new ArrayList<TopicPartition>();
            for (String topic : topics) {
                consumer.partitionsFor(topic).forEach(p -> partitions.add(new TopicPartition(topic, p.partition())));
            }
            return new HashMap<>(consumer.endOffsets(partitions));
        }
    }

    private static KafkaConsumer<String, String> consumer(Map<String, Object> config) {
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    private static String line(ConsumerRecord<String, String> r) {
        var headers = new ArrayList<String>();
        r.headers().forEach(h -> headers.add(h.key() + "=" + new String(h.value(), StandardCharsets.UTF_8)));
        return String.join("\t", r.topic(), r.partition() + "@" + r.offset(), Long.toString(r.timestamp()), r.key(), r.value(), String.join(",", headers));
    }
}
