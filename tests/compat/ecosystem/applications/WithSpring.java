import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.config.TopicBuilder;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaAdmin;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.ConcurrentMessageListenerContainer;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.MessageListener;

/** The steps of client_libraries.py with Spring for Apache Kafka. */
public class WithSpring {
    private static final Map<String, Object> settings = new HashMap<>();
    private static String name;

    /** Spring aborts a transaction whose callback throws. */
    private static class Abort extends RuntimeException {}

    public static void main(String[] arguments) throws Exception {
        name = arguments[1];
        var login = new Properties();
        try (var reader = Files.newBufferedReader(Path.of("client.properties"))) {
            login.load(reader);
        }
        login.forEach((key, value) -> settings.put((String) key, value));

        switch (arguments[0]) {
            case "create" -> new KafkaAdmin(settings).createOrModifyTopics(TopicBuilder.name(name).partitions(3).replicas(3).build());
            case "produce" -> produce();
            case "consume" -> consume();
            case "transact" -> transact();
            default -> throw new IllegalArgumentException(arguments[0]);
        }
    }

    private static DefaultKafkaProducerFactory<String, String> producers() {
        settings.put("compression.type", "lz4");
        return new DefaultKafkaProducerFactory<>(settings, new StringSerializer(), new StringSerializer());
    }

    private static void sendTen(KafkaTemplate<String, String> template, String prefix, int first) {
        var futures = new ArrayList<CompletableFuture<?>>();
        for (int number = first; number < first + 10; number++) {
            var value = prefix + number;
            var record = new ProducerRecord<>(name, value.substring(value.length() - 1), value);
            record.headers().add("echo", value.repeat(20).getBytes());
            futures.add(template.send(record));
        }
        futures.forEach(CompletableFuture::join);
    }

    private static void produce() throws InterruptedException {
        var factory = producers();
        var template = new KafkaTemplate<>(factory);

        for (int count = 0; !Files.exists(Path.of("produce.stop")); count += 10) {
            sendTen(template, "", count);
            System.out.println("acknowledged " + (count + 10));
            Thread.sleep(20);
        }
        factory.destroy();
    }

    private static void consume() throws InterruptedException {
        settings.putAll(Map.of("group.id", name, "auto.offset.reset", "earliest", "isolation.level", "read_committed"));
        var factory = new DefaultKafkaConsumerFactory<>(settings, new StringDeserializer(), new StringDeserializer());
        var properties = new ContainerProperties(name);
        properties.setMessageListener((MessageListener<String, String>) record -> {
            var header = new String(record.headers().lastHeader("echo").value());
            System.out.println(String.join(" ", "record", record.key(), header, record.value()));
        });

        var container = new ConcurrentMessageListenerContainer<>(factory, properties);
        container.start();
        while (!Files.exists(Path.of("consume.stop"))) {
            Thread.sleep(100);
        }
        container.stop();
    }

    private static void transact() {
        var factory = producers();
        factory.setTransactionIdPrefix(name);
        var template = new KafkaTemplate<>(factory);

        for (var label : List.of("first", "aborted", "last")) {
            try {
                template.executeInTransaction(operations -> {
                    sendTen(template, label + "-", 0);
                    if (label.equals("aborted")) {
                        throw new Abort();
                    }
                    return label;
                });
            } catch (Abort expected) {
                System.out.println("aborted");
            }
        }
        factory.destroy();
    }
}
