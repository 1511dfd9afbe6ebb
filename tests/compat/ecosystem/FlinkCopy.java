import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Properties;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.util.Collector;

/**
 * A Flink job that copies `clicks` exactly once, to one topic per way of naming transactions.
 * Arguments: a file of client settings, and Flink's REST port.
 */
public class FlinkCopy {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.load(Files.newBufferedReader(Path.of(arguments[0])));
        var flink = StreamExecutionEnvironment.createLocalEnvironment(2, Configuration.fromMap(Map.of(
                "rest.bind-address", "127.0.0.1",
                "rest.bind-port", arguments[1],
                "jobmanager.bind-host", "127.0.0.1",
                "taskmanager.bind-host", "127.0.0.1",
                "io.tmp.dirs", Path.of("").toAbsolutePath().toString(),
                "execution.checkpointing.interval", "2s",
                "execution.checkpointing.min-pause", "2s")));
        var source = KafkaSource.<String>builder()
                .setProperties(settings)
                .setProperty("isolation.level", "read_committed")
                .setTopics("clicks")
                .setGroupId("flink")
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
        var clicks = flink.fromSource(source, WatermarkStrategy.noWatermarks(), "clicks")
                .flatMap(FlinkCopy::forward, Types.STRING);
        for (var naming : TransactionNamingStrategy.values()) {
            clicks.sinkTo(KafkaSink.<String>builder()
                    .setKafkaProducerConfig(settings)
                    .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                    .setTransactionalIdPrefix("flink-" + naming)
                    .setTransactionNamingStrategy(naming)
                    .setRecordSerializer(KafkaRecordSerializationSchema.builder()
                            .setTopic("results-" + naming)
                            .setValueSerializationSchema(new SimpleStringSchema())
                            .build())
                    .build());
        }
        flink.execute();
    }

    /** Forwards a record. After the first `poison`, waits for the file `fail`, and fails the task. */
    private static void forward(String value, Collector<String> sinks) throws InterruptedException {
        boolean mustFail = value.equals("poison") && !Files.exists(Path.of("fail"));
        sinks.collect(value);
        if (mustFail) {
            while (!Files.exists(Path.of("fail"))) {
                Thread.sleep(100);
            }
            throw new IllegalStateException("a planned failure in an open transaction");
        }
    }
}
