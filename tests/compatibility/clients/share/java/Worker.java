import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

void main(String[] args) {
    Map<String, Object> config = Map.of(
            "bootstrap.servers", args[0],
            "group.id", args[1],
            "share.acknowledgement.mode", "explicit",
            "share.acquire.mode", "record_limit",
            "max.poll.records", 10);
    try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
        consumer.subscribe(List.of(args[2]));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                consumer.acknowledge(record, process(record.value()));
            }
            consumer.commitSync().forEach((partition, error) ->
                    error.ifPresent(cause -> System.err.println("not acknowledged: " + cause)));
        }
    }
}

AcknowledgeType process(String path) {
    if (path == null) {
        return AcknowledgeType.REJECT;
    }
    try {
        IO.println(path + " " + Files.size(Path.of(path)));
        return AcknowledgeType.ACCEPT;
    } catch (IOException error) {
        return AcknowledgeType.RELEASE;
    }
}
