import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * A producer and a consumer of Java's client: BOOTSTRAP TOPIC PARTITIONS EVERY_MS [KEY=VALUE...].
 * real_clients.py starts it, and describes what it reads and prints.
 */
public final class SteadyClients {
  private static final int VALUE_BYTES = 1000;
  /** Longer pauses are logged, so that they can be found in the client's own log. */
  private static final double LOGGED_MS = 60;

  /** The times between two records of each partition. */
  private static final class Pauses {
    private final String role;
    private final long[] last;
    private double longest;

    Pauses(String role, int partitions) {
      this.role = role;
      last = new long[partitions];
      Arrays.fill(last, System.nanoTime());
    }

    synchronized void note(int partition) {
      long now = System.nanoTime();
      double pause = (now - last[partition]) / 1e6;
      last[partition] = now;
      longest = Math.max(longest, pause);
      if (pause > LOGGED_MS) {
        System.err.printf("PAUSE of the %s, partition %d: %.0f ms%n", role, partition, pause);
      }
    }

    synchronized String take() {
      double open = (System.nanoTime() - Arrays.stream(last).min().orElseThrow()) / 1e6;
      String told = String.format(Locale.ROOT, "%.1f %.1f", longest, open);
      longest = 0;
      return told;
    }
  }

  private interface Work {
    void run() throws Exception;
  }

  public static void main(String[] args) throws Exception {
    String topic = args[1];
    int partitions = Integer.parseInt(args[2]);
    long everyMs = Long.parseLong(args[3]);
    Properties config = new Properties();
    config.put("bootstrap.servers", args[0]);
    // A group of its own: one of an earlier run would wait for its dead member.
    config.put("group.id", topic + "-java-" + ProcessHandle.current().pid());
    for (String setting : Arrays.copyOfRange(args, 4, args.length)) {
      String[] pair = setting.split("=", 2);
      config.put(pair[0], pair[1]);
    }
    Pauses produced = new Pauses("producer", partitions);
    Pauses consumed = new Pauses("consumer", partitions);
    start(() -> produce(config, topic, partitions, everyMs, produced));
    start(() -> consume(config, topic, partitions, consumed));
    BufferedReader questions = new BufferedReader(new InputStreamReader(System.in));
    while (questions.readLine() != null) {
      System.out.println(produced.take() + " " + consumed.take());
    }
    Runtime.getRuntime().halt(0);
  }

  private static void start(Work work) {
    new Thread(() -> {
      try {
        work.run();
      } catch (Exception error) {
        fail(error);
      }
    }).start();
  }

  private static void fail(Exception error) {
    error.printStackTrace();
    Runtime.getRuntime().halt(1);
  }

  private static void produce(Properties config, String topic, int partitions, long everyMs, Pauses pauses)
      throws InterruptedException {
    byte[] value = new byte[VALUE_BYTES];
    var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
    while (true) {
      for (int partition = 0; partition < partitions; partition++) {
        producer.send(new ProducerRecord<>(topic, partition, null, value), (written, error) -> {
          if (error != null) {
            fail(error);
          }
          pauses.note(written.partition());
        });
      }
      Thread.sleep(everyMs);
    }
  }

  private static void consume(Properties config, String topic, int partitions, Pauses pauses) {
    long[] next = new long[partitions];
    var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    consumer.subscribe(List.of(topic));
    while (true) {
      for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofSeconds(1))) {
        int partition = record.partition();
        if (next[partition] != 0 && record.offset() != next[partition]) {
          throw new IllegalStateException(
              "partition " + partition + ": offset " + record.offset() + " instead of " + next[partition]);
        }
        next[partition] = record.offset() + 1;
        pauses.note(partition);
      }
    }
  }
}
