import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.processor.api.ContextualFixedKeyProcessor;
import org.apache.kafka.streams.processor.api.FixedKeyProcessorContext;
import org.apache.kafka.streams.processor.api.FixedKeyRecord;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/**
 * For each input record, updates a row and produces an output record, exactly once, like BenchmarkProcess in
 * Go. The arguments are the brokers, both topics and a directory. Exits when stdin is closed.
 */
public final class Billing {
    private static final String ACCOUNTS = "accounts";
    private static final int ROW_BYTES = 100;

    private Billing() {}

    public static void main(String[] args) throws Exception {
        var bytes = Serdes.ByteArray();
        var builder = new StreamsBuilder();
        builder.addStateStore(Stores.keyValueStoreBuilder(Stores.persistentKeyValueStore(ACCOUNTS), bytes, bytes));
        builder.stream(args[1], Consumed.with(bytes, bytes))
            .processValues(Bill::new, ACCOUNTS)
            .to(args[2], Produced.with(bytes, bytes));
        var config = new Properties();
        config.putAll(Map.of(
            "bootstrap.servers", args[0],
            "application.id", args[1],
            "processing.guarantee", "exactly_once_v2",
            "state.dir", args[3],
            "consumer.auto.offset.reset", "earliest"));
        try (var streams = new KafkaStreams(builder.build(), config)) {
            streams.start();
            System.in.readAllBytes();
        }
    }

    private static final class Bill extends ContextualFixedKeyProcessor<byte[], byte[], byte[]> {
        private KeyValueStore<byte[], byte[]> accounts;

        @Override
        public void init(FixedKeyProcessorContext<byte[], byte[]> context) {
            super.init(context);
            accounts = context.getStateStore(ACCOUNTS);
        }

        @Override
        public void process(FixedKeyRecord<byte[], byte[]> order) {
            accounts.get(order.key());
            accounts.put(order.key(), java.util.Arrays.copyOf(order.value(), ROW_BYTES));
            context().forward(order);
        }
    }
}
