import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;

/** Configuration from environment variables, as described by the Go package scenario. */
final class Env {
    static final String BOOTSTRAP = System.getenv("BOOTSTRAP");
    static final String PREFIX = System.getenv("PREFIX");
    static final List<String> SCENARIOS = List.of(System.getenv("SCENARIOS").split(","));
    static final long START_MS = Long.parseLong(System.getenv("START_MS"));
    static final short REPLICATION = Short.parseShort(System.getenv("REPLICATION"));
    static final int FAILOVER_RECORDS = Integer.parseInt(System.getenv("FAILOVER_RECORDS"));
    static final long FAILOVER_MS = Long.parseLong(System.getenv("FAILOVER_MS"));
    static final String FAILOVER_GROUP = System.getenv("FAILOVER_GROUP");
    static final String PASSWORD = System.getenv("LOGIN_PASSWORD");

    /** Authentication properties for new clients; empty without authentication. */
    private static Map<String, String> login = Map.of();

    static {
        if (System.getenv("LOGIN_CA") != null) {
            authenticate("SCRAM-SHA-512", PASSWORD);
        }
    }

    private Env() {}

    /** Makes new clients authenticate with the given SASL mechanism. */
    static void authenticate(String mechanism, String password) {
        login = new HashMap<>(Map.of("security.protocol", "SASL_SSL", "sasl.mechanism", mechanism,
            "ssl.truststore.type", "PEM", "ssl.truststore.location", System.getenv("LOGIN_CA")));
        if (mechanism.equals("OAUTHBEARER")) {
            login.put("sasl.jaas.config", "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;");
            login.put("sasl.login.callback.handler.class", Token.class.getName());
            return;
        }
        String module = mechanism.equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule";
        login.put("sasl.jaas.config", "org.apache.kafka.common.security." + module
            + " required username=\"" + System.getenv("LOGIN_USER") + "\" password=\"" + password + "\";");
    }

    /** Returns client properties: the connection settings plus the given entries. */
    static Properties client(Map<String, ?> more) {
        Properties p = new Properties();
        p.put("bootstrap.servers", BOOTSTRAP);
        p.putAll(login);
        p.putAll(more);
        return p;
    }
}
