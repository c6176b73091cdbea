import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.ByteString;
import com.google.protobuf.DescriptorProtos.FileDescriptorProto;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.Timestamp;
import com.google.protobuf.util.JsonFormat;
import java.io.ByteArrayInputStream;
import java.io.OutputStream;
import java.net.URLEncoder;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchemaUtils;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.RestService;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.Schema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaReference;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaString;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.core.type.TypeReference;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumWriter;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;
import org.apache.flink.avro.shaded.org.apache.avro.io.EncoderFactory;
import org.everit.json.schema.loader.SchemaLoader;
import org.json.JSONObject;

/** Converts between JSON and the payloads of one schema, using only what the registry returns. */
interface Codec {
    void encode(JSONObject order, OutputStream payload) throws Exception;

    String decode(ByteBuffer payload, Codec reader) throws Exception;

    static Codec of(RestService registry, String type, int id) throws Exception {
        return switch (type) {
            case "AVRO" -> new Avro((AvroSchema) new CachedSchemaRegistryClient(registry, 10).getSchemaById(id));
            case "PROTOBUF" -> Protobuf.of(registry, id);
            default -> Json.of(registry, id);
        };
    }

    record Avro(AvroSchema schema) implements Codec {
        public void encode(JSONObject order, OutputStream payload) throws Exception {
            Object value = AvroSchemaUtils.toObject(order.toString(), schema);
            new GenericDatumWriter<>(schema.rawSchema()).write(value, EncoderFactory.get().directBinaryEncoder(payload, null));
        }

        public String decode(ByteBuffer payload, Codec reader) throws Exception {
            var decoder = DecoderFactory.get().binaryDecoder(payload.array(), payload.position(), payload.remaining(), null);
            var records = new GenericDatumReader<>(schema.rawSchema(), ((Avro) reader).schema.rawSchema());
            return records.read(null, decoder).toString();
        }
    }

    record Protobuf(FileDescriptor file) implements Codec {
        static Protobuf of(RestService registry, int id) throws Exception {
            SchemaString order = get(registry, "/schemas/ids/" + id, new TypeReference<SchemaString>() {});
            List<FileDescriptor> imports = new ArrayList<>();
            for (SchemaReference it : order.getReferences()) {
                String path = "/subjects/" + URLEncoder.encode(it.getSubject(), UTF_8) + "/versions/" + it.getVersion();
                String imported = get(registry, path, new TypeReference<Schema>() {}).getSchema();
                imports.add(build(it.getName(), imported, List.of(Timestamp.getDescriptor().getFile())));
            }
            return new Protobuf(build("order.proto", order.getSchemaString(), imports));
        }

        static <T> T get(RestService registry, String path, TypeReference<T> type) throws Exception {
            return registry.httpRequest(path + "?format=serialized", "GET", null, RestService.DEFAULT_REQUEST_PROPERTIES, type);
        }

        static FileDescriptor build(String name, String serialized, List<FileDescriptor> imports) throws Exception {
            var file = FileDescriptorProto.parseFrom(Base64.getDecoder().decode(serialized)).toBuilder().setName(name);
            return FileDescriptor.buildFrom(file.build(), imports.toArray(FileDescriptor[]::new));
        }

        public void encode(JSONObject order, OutputStream payload) throws Exception {
            Descriptor type = file.findMessageTypeByName("Order");
            DynamicMessage.Builder message = DynamicMessage.newBuilder(type);
            JsonFormat.parser().merge(order.toString(), message);
            // The count and the index of a top-level message, as zigzag varints.
            payload.write(type.getIndex() == 0 ? new byte[] {0} : new byte[] {2, (byte) (type.getIndex() * 2)});
            message.build().writeTo(payload);
        }

        public String decode(ByteBuffer payload, Codec reader) throws Exception {
            String name = file.getMessageTypes().get(payload.get() == 0 ? 0 : payload.get() / 2).getName();
            Descriptor type = ((Protobuf) reader).file.findMessageTypeByName(name);
            return JsonFormat.printer().print(DynamicMessage.parseFrom(type, ByteString.copyFrom(payload)));
        }
    }

    record Json(org.everit.json.schema.Schema schema) implements Codec {
        static Json of(RestService registry, int id) throws Exception {
            SchemaString order = registry.getId(id);
            SchemaReference reference = order.getReferences().get(0);
            byte[] customer = registry.getVersion(reference.getSubject(), reference.getVersion()).getSchema().getBytes(UTF_8);
            var loader = SchemaLoader.builder().draftV7Support().schemaClient(name -> new ByteArrayInputStream(customer));
            return new Json(loader.schemaJson(new JSONObject(order.getSchemaString())).build().load().build());
        }

        public void encode(JSONObject order, OutputStream payload) throws Exception {
            schema.validate(order);
            payload.write(order.toString().getBytes(UTF_8));
        }

        public String decode(ByteBuffer payload, Codec reader) {
            String order = UTF_8.decode(payload).toString();
            ((Json) reader).schema.validate(new JSONObject(order));
            return order;
        }
    }
}
