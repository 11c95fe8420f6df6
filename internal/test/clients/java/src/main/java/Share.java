import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** The scenario share, as in the Go package scenario. It also renews a lock, and acknowledges implicitly. */
final class Share {
    static final int RECORDS = 40;
    private static final int START = 5;
    private static final int REJECTED = 7;
    private static final int RENEWED = 8;
    private static final Duration POLL = Duration.ofMillis(200);

    private Share() {}

    static void run(Admin admin, String topic) throws Exception {
        var partition = new TopicPartition(topic, 0);
        for (String mode : List.of("explicit", "implicit")) {
            String group = topic + "-" + mode;
            // In a cluster, a dead letter's transaction would add a marker to the topic, and so move the offsets that are checked below.
            if (admin.describeCluster().nodes().get().size() > 1) {
                var noDeadLetters = new AlterConfigOp(new ConfigEntry("errors.deadletterqueue.topic.name", ""), AlterConfigOp.OpType.SET);
                admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), List.of(noDeadLetters))).all().get();
            }
            admin.alterShareGroupOffsets(group, Map.of(partition, (long) START)).all().get();
            var config = Env.client(Map.of("group.id", group, "share.acknowledgement.mode", mode, "max.poll.records", 10));
            try (var consumer = new KafkaShareConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                consumer.subscribe(List.of(topic));
                consume(consumer, topic, mode.equals("explicit"));
            }
            var progress = admin.listShareGroupOffsets(Map.of(group, new ListShareGroupOffsetsSpec())).all().get().get(group).get(partition);
            Check.equal("start offset", progress.startOffset(), (long) RECORDS);
            Check.equal("lag", progress.lag().orElse(-1L), 0L);
            Check.equal("members", admin.describeShareGroups(List.of(group)).all().get().get(group).members().size(), 0);
        }
    }

    private static void consume(KafkaShareConsumer<byte[], byte[]> consumer, String topic, boolean explicit) {
        int[] seen = new int[RECORDS];
        long end = System.nanoTime() + Duration.ofSeconds(90).toNanos();
        for (int left = RECORDS - START; left > 0; ) {
            Check.that(System.nanoTime() < end, "records that did not arrive", left);
            for (var r : consumer.poll(POLL)) {
                int i = (int) r.offset();
                Sample.expect(r, Sample.of(topic, 0, i), i);
                // The client itself returns a renewed record again.
                int times = ++seen[i];
                Check.that(i >= START && times <= (explicit && (i % 3 == 0 || i == RENEWED) ? 2 : 1), "repeated offset", i);
                Check.equal("delivery count of " + i, (int) r.deliveryCount().orElseThrow(), i == RENEWED ? 1 : times);
                if (!explicit) {
                    left--;
                } else if (times == 1 && (i % 3 == 0 || i == RENEWED)) {
                    consumer.acknowledge(r, i == RENEWED ? AcknowledgeType.RENEW : AcknowledgeType.RELEASE);
                } else {
                    consumer.acknowledge(r, i == REJECTED ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT);
                    left--;
                }
            }
        }
        consumer.commitSync().forEach((partition, error) -> Check.that(error.isEmpty(), "commit", error));
    }
}
