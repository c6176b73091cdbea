import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.BinaryDecoder;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;

/** Reads one JSON line [reader, writer, whether to try records] per pair of schemas, and prints Avro's results. */
public final class AvroOracle {
    private static final int RECORDS_PER_PAIR = 8;
    /** Below this depth, collections are empty and unions are null where they can be. */
    private static final int GROWTH_DEPTH = 5;

    public static void main(String[] args) throws IOException {
        ObjectMapper mapper = new ObjectMapper();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        PrintWriter out = new PrintWriter(System.out, false, UTF_8);
        for (String line; (line = in.readLine()) != null; ) {
            JsonNode pair = mapper.readTree(line);
            Schema reader = parse(pair.get(0).textValue());
            Schema writer = parse(pair.get(1).textValue());
            ObjectNode result = mapper.createObjectNode();
            result.put("reader", reader == null ? null : reader.toString());
            result.put("writer", writer == null ? null : writer.toString());
            if (reader != null && writer != null) {
                boolean compatible = isCompatible(reader, writer);
                result.put("compatible", compatible);
                if (compatible && pair.get(2).booleanValue()) {
                    result.put("read_error", readError(reader, writer, new Random(line.hashCode())));
                }
            }
            out.println(result);
        }
        out.flush();
    }

    private static Schema parse(String text) {
        try {
            return new Schema.Parser().parse(text);
        } catch (RuntimeException invalid) {
            return null;
        }
    }

    private static boolean isCompatible(Schema reader, Schema writer) {
        try {
            return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType()
                    == SchemaCompatibility.SchemaCompatibilityType.COMPATIBLE;
        } catch (AvroRuntimeException ambiguousFieldAlias) {
            return false;
        }
    }

    /** Writes random records, and returns why the reader cannot read one of them, or null. */
    private static String readError(Schema reader, Schema writer, Random random) throws IOException {
        GenericDatumReader<Object> datumReader = new GenericDatumReader<>(writer, reader);
        for (int i = 0; i < RECORDS_PER_PAIR; i++) {
            ByteArrayOutputStream bytes = new ByteArrayOutputStream();
            new GenericDatumWriter<>(writer)
                    .write(generate(writer, random, 0), EncoderFactory.get().directBinaryEncoder(bytes, null));
            BinaryDecoder decoder = DecoderFactory.get().binaryDecoder(bytes.toByteArray(), null);
            try {
                datumReader.read(null, decoder);
            } catch (IOException | RuntimeException | StackOverflowError error) {
                return error.toString();
            }
            if (!decoder.isEnd()) {
                return "bytes remain after the record";
            }
        }
        return null;
    }

    static Object generate(Schema schema, Random random, int depth) {
        int size = depth > GROWTH_DEPTH ? 0 : random.nextInt(3);
        return switch (schema.getType()) {
            case NULL -> null;
            case BOOLEAN -> random.nextBoolean();
            case INT -> random.nextInt() >> random.nextInt(32);
            case LONG -> random.nextLong() >> random.nextInt(64);
            case FLOAT -> Float.intBitsToFloat(random.nextInt());
            case DOUBLE -> Double.longBitsToDouble(random.nextLong());
            case STRING -> "é\n".repeat(size);
            case BYTES -> ByteBuffer.wrap(bytes(size, random));
            case FIXED -> new GenericData.Fixed(schema, bytes(schema.getFixedSize(), random));
            case ENUM -> new GenericData.EnumSymbol(schema, pick(schema.getEnumSymbols(), random));
            case UNION -> depth > GROWTH_DEPTH && schema.isNullable()
                    ? null
                    : generate(pick(schema.getTypes(), random), random, depth);
            case ARRAY -> {
                List<Object> items = new ArrayList<>();
                for (int i = 0; i < size; i++) {
                    items.add(generate(schema.getElementType(), random, depth + 1));
                }
                yield items;
            }
            case MAP -> {
                Map<String, Object> entries = new LinkedHashMap<>();
                for (int i = 0; i < size; i++) {
                    entries.put("key" + i, generate(schema.getValueType(), random, depth + 1));
                }
                yield entries;
            }
            case RECORD -> {
                GenericData.Record record = new GenericData.Record(schema);
                for (Schema.Field field : schema.getFields()) {
                    record.put(field.pos(), generate(field.schema(), random, depth + 1));
                }
                yield record;
            }
        };
    }

    private static byte[] bytes(int size, Random random) {
        byte[] bytes = new byte[size];
        random.nextBytes(bytes);
        return bytes;
    }

    private static <T> T pick(List<T> items, Random random) {
        return items.get(random.nextInt(items.size()));
    }
}
