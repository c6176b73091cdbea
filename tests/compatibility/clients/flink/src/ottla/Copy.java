package ottla;

import java.util.Map;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * A job in a mini cluster that copies the topic `in` into `out`. Its arguments are the brokers, the directory for
 * checkpoints, and perhaps a checkpoint to go on from.
 */
public final class Copy {
    private Copy() {}

    public static void main(String[] arguments) throws Exception {
        Configuration config = Configuration.fromMap(Map.of(
                "execution.checkpointing.interval", "500 ms",
                "execution.checkpointing.dir", arguments[1],
                "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION",
                // An error that reaches the job fails the test.
                "restart-strategy.type", "none",
                "rest.bind-address", "127.0.0.1",
                "jobmanager.bind-host", "127.0.0.1"));
        if (arguments.length > 2) {
            config.setString("execution.state-recovery.path", arguments[2]);
        }
        KafkaSource<String> source = KafkaSource.<String>builder()
                .setBootstrapServers(arguments[0])
                .setGroupId("copy")
                .setTopics("in")
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
        KafkaRecordSerializationSchema<String> records = KafkaRecordSerializationSchema.builder()
                .setTopic("out")
                .setKeySerializationSchema(new SimpleStringSchema())
                .setValueSerializationSchema(new SimpleStringSchema())
                .build();
        KafkaSink<String> sink = KafkaSink.<String>builder()
                .setBootstrapServers(arguments[0])
                .setRecordSerializer(records)
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("copy")
                // Flink's default of an hour is more than brokers allow by default.
                .setProperty("transaction.timeout.ms", "900000")
                .build();
        var job = StreamExecutionEnvironment.createLocalEnvironment(2, config);
        job.fromSource(source, WatermarkStrategy.noWatermarks(), "in").uid("in").sinkTo(sink).uid("out");
        job.execute();
    }
}
