import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.common.TopicPartition;

/** Tracks partition ownership through rebalance callbacks, to detect two owners of a partition. */
final class Owners {
    private final Map<TopicPartition, ConsumerRebalanceListener> owners = new HashMap<>();
    private String wrong;

    /** Returns the rebalance listener for a new member. */
    ConsumerRebalanceListener listener() {
        return new ConsumerRebalanceListener() {
            @Override
            public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                synchronized (owners) {
                    for (var p : partitions) {
                        var other = owners.put(p, this);
                        if (other != null && other != this) {
                            wrong = p + " has two owners";
                        }
                    }
                }
            }

            @Override
            public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                synchronized (owners) {
                    partitions.forEach(p -> owners.remove(p, this));
                }
            }
        };
    }

    void check() {
        synchronized (owners) {
            if (wrong != null) {
                throw new AssertionError(wrong);
            }
        }
    }
}
