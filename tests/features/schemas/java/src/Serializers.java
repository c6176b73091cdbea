import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.ByteBuffer;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.RestService;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaReference;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.requests.RegisterSchemaRequest;
import org.json.JSONArray;
import org.json.JSONObject;

/**
 * Serializes and deserializes orders with Confluent's Java client, as Flink ships it. Confluent's serializers are not
 * published with it, so this program writes the prefix. serializers.py describes the protocol.
 */
public class Serializers {
    static JSONArray write(RestService registry, JSONObject request) throws Exception {
        String type = request.getString("type"), subject = request.getString("topic") + "-value";
        JSONObject reference = request.getJSONObject("reference");
        String name = reference.getString("name"), referenced = reference.getString("subject");
        RegisterSchemaRequest customer = new RegisterSchemaRequest();
        customer.setSchemaType(type);
        customer.setSchema(reference.getString("schema"));
        registry.registerSchema(customer, referenced, false);
        int version = registry.lookUpSubjectVersion(customer, referenced, false, false).getVersion();
        List<SchemaReference> references = List.of(new SchemaReference(name, referenced, version));
        int id = registry.registerSchema(request.getString("schema"), type, references, subject).getId();

        Codec codec = Codec.of(registry, type, id);
        JSONArray records = new JSONArray();
        for (Object order : request.getJSONArray("orders")) {
            ByteArrayOutputStream value = new ByteArrayOutputStream();
            value.write(ByteBuffer.allocate(5).put((byte) 0).putInt(id).array());
            codec.encode((JSONObject) order, value);
            String encoded = Base64.getEncoder().encodeToString(value.toByteArray());
            records.put(new JSONObject().put("value", encoded).put("header", JSONObject.NULL));
        }
        return records;
    }

    static JSONArray read(RestService registry, JSONObject request) throws Exception {
        String type = request.getString("type");
        Codec latest = Codec.of(registry, type, registry.getLatestVersion(request.getString("topic") + "-value").getId());
        Map<Integer, Codec> codecs = new HashMap<>();
        JSONArray orders = new JSONArray();
        for (Object record : request.getJSONArray("records")) {
            ByteBuffer value = ByteBuffer.wrap(Base64.getDecoder().decode(((JSONObject) record).getString("value")));
            int id = value.position(1).getInt();
            if (!codecs.containsKey(id)) {
                codecs.put(id, Codec.of(registry, type, id));
            }
            orders.put(new JSONObject(codecs.get(id).decode(value, latest)));
        }
        return orders;
    }

    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        PrintStream output = new PrintStream(System.out, true, UTF_8);
        for (String line; (line = input.readLine()) != null; ) {
            JSONObject request = new JSONObject(line), response = new JSONObject();
            try {
                RestService registry = new RestService(request.getJSONArray("urls").toList().stream().map(String::valueOf).toList());
                if (request.getString("call").equals("write")) {
                    response.put("records", write(registry, request));
                } else {
                    response.put("orders", read(registry, request));
                }
            } catch (Exception error) {
                response.put("error", error + (error.getCause() == null ? "" : ": " + error.getCause()));
            }
            output.println(response);
        }
    }
}
