import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

/** The transactional scenarios. */
final class Transactions {
    private Transactions() {}

    /**
     * Copies a topic, with at most a hundred records and their offsets per transaction. The driver kills the
     * program during a transaction, restarts it, and verifies the copy.
     */
    static void copy(String from, String to) throws IOException {
        var group = new HashMap<>(Member.config("classic", from));
        group.putAll(Map.of("isolation.level", "read_committed", "max.poll.records", 100, "session.timeout.ms", 6000));
        try (var producer = Scenarios.producer(Map.of("transactional.id", from)); var consumer = Scenarios.consumer(group)) {
            producer.initTransactions();
            consumer.subscribe(List.of(from));
            for (int ended = 0; ; ) {
                var records = consumer.poll(Duration.ofMillis(100));
                for (boolean committed = records.isEmpty(); !committed; ) { // retry aborted transactions
                    producer.beginTransaction();
                    var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
                    for (var r : records) {
                        producer.send(new ProducerRecord<>(to, r.partition(), r.key(), r.value()));
                        offsets.put(new TopicPartition(from, r.partition()), new OffsetAndMetadata(r.offset() + 1));
                    }
                    producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                    producer.flush();
                    if (++ended == 5) {
                        signalOpenTransaction(ended);
                    }
                    committed = ended % 3 != 0;
                    if (committed) {
                        producer.commitTransaction();
                    } else {
                        producer.abortTransaction();
                    }
                }
            }
        }
    }

    /** Notifies the driver that a transaction is open. The first run blocks here until it is killed. */
    static void signalOpenTransaction(int progress) throws IOException {
        System.out.println("@ progress " + progress);
        System.in.readAllBytes();
    }
}
