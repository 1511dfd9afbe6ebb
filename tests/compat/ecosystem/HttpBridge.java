import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import org.apache.camel.builder.RouteBuilder;
import org.apache.camel.component.kafka.KafkaComponent;
import org.apache.camel.main.Main;

/**
 * An HTTP bridge in Apache Camel. It produces each request's body to `events`, and posts each
 * record of `events` to a webhook. Arguments: a file of client settings, its own URL, and the
 * webhook's.
 */
public class HttpBridge {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.load(Files.newBufferedReader(Path.of(arguments[0])));
        var kafka = new KafkaComponent();
        kafka.getConfiguration().setBrokers(settings.getProperty("bootstrap.servers"));
        settings.forEach((key, value) -> kafka.getConfiguration().getAdditionalProperties().put((String) key, value));
        var camel = new Main();
        camel.bind("kafka", kafka);
        camel.configure().addRoutesBuilder(new RouteBuilder() {
            @Override
            public void configure() {
                from("netty-http:" + arguments[1]).convertBodyTo(String.class).removeHeaders("*").to("kafka:events");
                from("kafka:events?groupId=bridge&autoOffsetReset=earliest").removeHeaders("*")
                        .to("netty-http:" + arguments[2] + "?keepAlive=false&disconnect=true");
            }
        });
        camel.run();
    }
}
