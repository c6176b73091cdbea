package ottla;

import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.CreateDelegationTokenOptions;
import org.apache.kafka.clients.admin.DescribeDelegationTokenOptions;
import org.apache.kafka.clients.admin.ExpireDelegationTokenOptions;
import org.apache.kafka.clients.admin.RenewDelegationTokenOptions;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.token.delegation.DelegationToken;

/** The calls of `Pair`, of admin clients and of `Gssapi`: see `identities/testbed.py`. */
public final class Identity implements Calls {
    private final Pair pair = new Pair();
    private final Gssapi gssapi = new Gssapi();
    private final Map<Map<String, Object>, Admin> admins = new HashMap<>();

    public static void main(String[] arguments) {
        Calls.serve(new Identity());
        System.exit(0);
    }

    @Override
    public Object answer(String kind, Request request) throws Exception {
        List<String> values = request.values();
        return switch (kind) {
            case "sasl start" -> gssapi.start(request.config());
            case "sasl step" -> gssapi.step(bytes(values.get(0)));
            case "keep ticket" -> gssapi.keepTicket();
            case "topics" -> new TreeSet<>(admin(request).listTopics().names().get());
            case "create token" -> {
                var options = new CreateDelegationTokenOptions()
                        .maxLifetimeMs(Long.parseLong(values.get(0)))
                        .renewers(users(values.subList(1, values.size())));
                yield fields(admin(request).createDelegationToken(options).delegationToken().get());
            }
            case "describe tokens" -> {
                var options = new DescribeDelegationTokenOptions().owners(values.isEmpty() ? null : users(values));
                var tokens = admin(request).describeDelegationToken(options).delegationTokens().get();
                yield tokens.stream().map(Identity::fields).toList();
            }
            case "renew token" -> {
                var options = new RenewDelegationTokenOptions().renewTimePeriodMs(Long.parseLong(values.get(1)));
                yield admin(request).renewDelegationToken(bytes(values.get(0)), options).expiryTimestamp().get();
            }
            case "expire token" -> {
                var options = new ExpireDelegationTokenOptions().expiryTimePeriodMs(Long.parseLong(values.get(1)));
                yield admin(request).expireDelegationToken(bytes(values.get(0)), options).expiryTimestamp().get();
            }
            case "close admins" -> {
                admins.values().forEach(Admin::close);
                admins.clear();
                yield null;
            }
            default -> pair.answer(kind, request);
        };
    }

    private Admin admin(Request request) {
        return admins.computeIfAbsent(request.config(), Admin::create);
    }

    private static byte[] bytes(String base64) {
        return Base64.getDecoder().decode(base64);
    }

    private static List<KafkaPrincipal> users(List<String> names) {
        return names.stream().map(name -> new KafkaPrincipal(KafkaPrincipal.USER_TYPE, name)).toList();
    }

    private static Map<String, Object> fields(DelegationToken token) {
        var info = token.tokenInfo();
        return Map.of(
                "id", info.tokenId(),
                "hmac", token.hmacAsBase64String(),
                "owner", info.ownerAsString(),
                "renewers", info.renewersAsString(),
                "issued", info.issueTimestamp(),
                "expires", info.expiryTimestamp(),
                "latest", info.maxTimestamp());
    }
}
