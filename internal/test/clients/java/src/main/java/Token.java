import java.util.List;
import java.util.Map;
import java.util.Set;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.auth.SaslExtensionsCallback;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerTokenCallback;

/** Supplies the token from the environment, as an application with an external token source would. */
public final class Token implements AuthenticateCallbackHandler, OAuthBearerToken {
    @Override
    public void configure(Map<String, ?> configs, String mechanism, List<AppConfigurationEntry> entries) {}

    @Override
    public void handle(Callback[] callbacks) throws UnsupportedCallbackException {
        for (Callback c : callbacks) {
            if (c instanceof OAuthBearerTokenCallback wanted) {
                wanted.token(this);
            } else if (!(c instanceof SaslExtensionsCallback)) {
                throw new UnsupportedCallbackException(c);
            }
        }
    }

    @Override
    public String value() {
        return System.getenv("LOGIN_TOKEN");
    }

    @Override
    public Set<String> scope() {
        return Set.of();
    }

    @Override
    public long lifetimeMs() {
        return System.currentTimeMillis() + 600_000;
    }

    @Override
    public String principalName() {
        return System.getenv("LOGIN_USER");
    }

    @Override
    public Long startTimeMs() {
        return null;
    }

    @Override
    public void close() {}
}
