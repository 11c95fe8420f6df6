import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.time.Instant;
import java.time.ZoneOffset;
import java.time.temporal.ChronoUnit;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.processor.api.Processor;
import org.apache.kafka.streams.processor.api.ProcessorContext;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/**
 * Adds each event to three rows, exactly once, like BenchmarkAggregate in Go. The arguments are the brokers, the topic, a
 * directory, and the numbers of records that warm up the JVM and that are timed. Prints the nanoseconds of the latter.
 */
public final class Metering {
    private static final String TOTALS = "totals";
    private static final ObjectReader EVENTS = new ObjectMapper().readerFor(Event.class);
    private static final AtomicLong SEEN = new AtomicLong();
    private static final CountDownLatch DONE = new CountDownLatch(1);
    private static long warmUp, timed;
    private static volatile long began;

    private Metering() {}

    public static final class Event {
        public String ID, Customer, Country, Meter, At;
        public long Units;
    }

    public static void main(String[] args) throws Exception {
        warmUp = Long.parseLong(args[3]);
        timed = Long.parseLong(args[4]);
        var bytes = Serdes.ByteArray();
        var builder = new StreamsBuilder();
        builder.addStateStore(Stores.keyValueStoreBuilder(Stores.persistentKeyValueStore(TOTALS), Serdes.String(), bytes).withCachingEnabled());
        builder.stream(args[1], Consumed.with(bytes, bytes)).process(Add::new, TOTALS);
        var config = new Properties();
        config.putAll(Map.of(
            "bootstrap.servers", args[0],
            "application.id", args[1],
            "processing.guarantee", "exactly_once_v2",
            "state.dir", args[2],
            "num.stream.threads", "2",
            "commit.interval.ms", "1000",
            "statestore.cache.max.bytes", "67108864",
            "consumer.auto.offset.reset", "earliest"));
        try (var streams = new KafkaStreams(builder.build(), config)) {
            streams.start();
            DONE.await();
            System.out.println(System.nanoTime() - began);
        }
    }

    private static final class Add implements Processor<byte[], byte[], Void, Void> {
        private KeyValueStore<String, byte[]> totals;

        @Override
        public void init(ProcessorContext<Void, Void> context) {
            totals = context.getStateStore(TOTALS);
        }

        @Override
        public void process(Record<byte[], byte[]> record) {
            Event e;
            try {
                e = EVENTS.readValue(record.value());
            } catch (IOException failure) {
                throw new UncheckedIOException(failure);
            }
            var at = Instant.parse(e.At);
            add(e, "minute", at.truncatedTo(ChronoUnit.MINUTES));
            add(e, "hour", at.truncatedTo(ChronoUnit.HOURS));
            add(e, "month", at.atOffset(ZoneOffset.UTC).truncatedTo(ChronoUnit.DAYS).withDayOfMonth(1).toInstant());
            long seen = SEEN.incrementAndGet();
            if (seen == warmUp) {
                began = System.nanoTime();
            } else if (seen == warmUp + timed) {
                DONE.countDown();
            }
        }

        private void add(Event e, String grain, Instant start) {
            var key = e.Customer + "/" + grain + "/" + start.getEpochSecond();
            var stored = totals.get(key);
            var old = ByteBuffer.wrap(stored == null ? new byte[16] : stored);
            totals.put(key, ByteBuffer.allocate(16).putLong(old.getLong() + 1).putLong(old.getLong() + e.Units).array());
        }
    }
}
