package ottla;

import java.security.PrivilegedExceptionAction;
import java.util.Date;
import java.util.Map;
import javax.security.auth.Subject;
import javax.security.auth.kerberos.KerberosTicket;
import javax.security.auth.login.LoginContext;
import javax.security.sasl.Sasl;
import javax.security.sasl.SaslClient;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.security.JaasContext;

/** The JDK's SASL client, one message at a time, so that the caller can delay, alter or repeat its messages. */
final class Gssapi {
    private static final long HOUR_MS = 3_600_000;

    private String jaas;
    private Subject subject;
    private SaslClient client;

    /** Returns the first message of a new exchange. Tickets are reused while the JAAS configuration is the same. */
    byte[] start(Map<String, Object> config) throws Exception {
        String wanted = (String) config.get("sasl.jaas.config");
        if (!wanted.equals(jaas)) {
            var context = JaasContext.loadClientContext(Map.of("sasl.jaas.config", new Password(wanted)));
            subject = new Subject();
            new LoginContext(context.name(), subject, null, context.configuration()).login();
            jaas = wanted;
        }
        String service = (String) config.get("sasl.kerberos.service.name");
        client = as(() -> Sasl.createSaslClient(new String[] {"GSSAPI"}, null, service, "localhost", config, null));
        return step(new byte[0]);
    }

    byte[] step(byte[] challenge) throws Exception {
        byte[] response = as(() -> client.evaluateChallenge(challenge));
        return response == null ? new byte[0] : response;
    }

    /** Makes the JDK use the service ticket beyond its expiry, which is returned. The ticket's bytes stay the same. */
    long keepTicket() {
        KerberosTicket ticket = subject.getPrivateCredentials(KerberosTicket.class).stream()
                .filter(it -> !it.getServer().getName().startsWith("krbtgt/"))
                .findFirst()
                .orElseThrow();
        long expires = ticket.getEndTime().getTime();
        subject.getPrivateCredentials().remove(ticket);
        subject.getPrivateCredentials().add(new KerberosTicket(
                ticket.getEncoded(),
                ticket.getClient(),
                ticket.getServer(),
                ticket.getSessionKey().getEncoded(),
                ticket.getSessionKeyType(),
                ticket.getFlags(),
                ticket.getAuthTime(),
                ticket.getStartTime(),
                new Date(expires + HOUR_MS),
                ticket.getRenewTill(),
                ticket.getClientAddresses()));
        return expires;
    }

    private <T> T as(PrivilegedExceptionAction<T> action) throws Exception {
        return Subject.doAs(subject, action);
    }
}
