import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.HexFormat;
import org.apache.kafka.common.security.ssl.SslPrincipalMapper;

/**
 * Prints the principal name that Kafka gives a certificate.
 *
 * <p>Each input line has mapping rules and a DER certificate. Each output line has the name, or "-" if no rule matches.
 * All values are hexadecimal, so that no charset or line break gets in the way.
 */
public class PrincipalOracle {
    public static void main(String[] args) throws Exception {
        HexFormat hex = HexFormat.of();
        CertificateFactory factory = CertificateFactory.getInstance("X.509");
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.US_ASCII));
        for (String line; (line = input.readLine()) != null; ) {
            String[] fields = line.split(" ");
            String rules = new String(hex.parseHex(fields[0]), StandardCharsets.UTF_8);
            var certificate = (X509Certificate) factory.generateCertificate(
                new ByteArrayInputStream(hex.parseHex(fields[1])));
            SslPrincipalMapper mapper = SslPrincipalMapper.fromRules(rules);
            try {
                String name = mapper.getName(certificate.getSubjectX500Principal().getName());
                System.out.println(hex.formatHex(name.getBytes(StandardCharsets.UTF_8)));
            } catch (IOException noMatchingRule) {
                System.out.println("-");
            }
        }
    }
}
