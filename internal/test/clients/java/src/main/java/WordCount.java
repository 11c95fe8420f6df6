import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.processor.api.ContextualFixedKeyProcessor;
import org.apache.kafka.streams.processor.api.FixedKeyRecord;

/** An exactly-once word count with Kafka Streams. */
final class WordCount {
    private static final int KILL_AFTER = 1500; // of 4,000 words
    private static final int COMMIT = 500;

    private WordCount() {}

    /**
     * Emits every updated count of each word. The driver kills the program during a transaction, restarts it,
     * and verifies the counts.
     */
    static void run(String from, String to) throws Exception {
        var builder = new StreamsBuilder();
        var counted = new AtomicInteger();
        builder.<String, String>stream(from)
            .flatMapValues(text -> List.of(text.split(" ")))
            .groupBy((key, word) -> word)
            .count()
            .toStream()
            .mapValues(n -> n.toString())
            .processValues(() -> new ContextualFixedKeyProcessor<String, String, String>() {
                @Override
                public void process(FixedKeyRecord<String, String> count) {
                    int n = counted.incrementAndGet();
                    if (n % COMMIT == 0) {
                        context().commit(); // commit by count, not time, so that some commits precede the kill
                    }
                    if (n == KILL_AFTER) {
                        signalOpenTransaction();
                    }
                    context().forward(count);
                }
            })
            .to(to);
        var config = Env.client(Map.ofEntries(
            Map.entry("application.id", from),
            Map.entry("processing.guarantee", "exactly_once_v2"),
            Map.entry("default.key.serde", Serdes.StringSerde.class),
            Map.entry("default.value.serde", Serdes.StringSerde.class),
            Map.entry("statestore.cache.max.bytes", 0), // caching would skip intermediate counts
            Map.entry("commit.interval.ms", 100),
            Map.entry("consumer.max.poll.records", 100),
            Map.entry("state.dir", System.getenv("STATE_DIR")),
            Map.entry("consumer.auto.offset.reset", "earliest"),
            Map.entry("consumer.session.timeout.ms", 6000),
            Map.entry("consumer.heartbeat.interval.ms", 300)));
        var failed = new CompletableFuture<Void>();
        try (var streams = new KafkaStreams(builder.build(), config)) {
            streams.setUncaughtExceptionHandler(e -> {
                failed.completeExceptionally(e);
                return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
            });
            streams.start();
            failed.get();
        }
    }

    private static void signalOpenTransaction() {
        try {
            Transactions.signalOpenTransaction(KILL_AFTER);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
