package compat;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * An idempotent producer: BOOTSTRAP [TRANSACTIONAL_ID]. It sends each line "TOPIC VALUE" of its input
 * at once, to partition 0, and answers the line "flush" with "flushed". At the end of the input it
 * commits. It fails if a record was not delivered.
 */
public final class SendLines {
  public static void main(String[] args) throws Exception {
    boolean isTransactional = args.length > 1;
    Properties config = Settings.of(args[0]);
    config.put("linger.ms", "0");
    config.put("key.serializer", StringSerializer.class.getName());
    config.put("value.serializer", StringSerializer.class.getName());
    if (isTransactional) {
      config.put("transactional.id", args[1]);
    }
    try (KafkaProducer<String, String> producer = new KafkaProducer<>(config)) {
      if (isTransactional) {
        producer.initTransactions();
        producer.beginTransaction();
      }
      List<Future<?>> deliveries = new ArrayList<>();
      BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
      for (String line = input.readLine(); line != null; line = input.readLine()) {
        if (line.equals("flush")) {
          producer.flush();
          System.out.println("flushed");
        } else {
          String[] words = line.split(" ");
          deliveries.add(producer.send(new ProducerRecord<>(words[0], 0, null, words[1])));
        }
      }
      for (Future<?> delivery : deliveries) {
        delivery.get();
      }
      if (isTransactional) {
        producer.commitTransaction();
      }
    }
  }
}
