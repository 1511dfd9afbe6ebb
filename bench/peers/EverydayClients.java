import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.atomic.LongAdder;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManagerFactory;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The everyday loads, by Java's clients. An instance is one run on one topic. everyday.py starts
 * this program with the file of the brokers' certificate, and sends one command per line:
 *
 * <pre>
 * use PORT TLS_PORT TOPIC PARTITIONS   begins a run
 * fill RECORDS                         writes the old records that the load will read
 * start LOAD                           returns when each client has completed a unit of work
 * count                                does nothing
 * stop                                 returns when all clients are closed
 * </pre>
 *
 * The reply is the number of units that the run has completed, or "failed" and its first error.
 */
public final class EverydayClients {
  private static final String HOST = "127.0.0.1";
  private static final byte[][] EVENTS = jsonEvents(1000);
  private static final byte[][] SMALL_EVENTS = jsonEvents(100);
  private static final byte[][] LARGE_VALUES = {new byte[500_000]};
  private static final Map<String, Object> DEFAULTS = Map.of();
  private static final Duration POLL = Duration.ofMillis(100);
  private static final ByteArrayDeserializer BYTES = new ByteArrayDeserializer();

  /** The body of a client's thread. It adds each completed unit of work to the counter. */
  private interface Client {
    void run(LongAdder done) throws Exception;
  }

  private enum Keys { NONE, DISTINCT }

  private final String certificateFile;
  private final int port;
  private final int tlsPort;
  private final String topic;
  private final List<TopicPartition> partitions = new ArrayList<>();

  private final List<Thread> threads = new ArrayList<>();
  private final List<LongAdder> counters = new ArrayList<>();
  private final AtomicReference<Throwable> firstError = new AtomicReference<>();
  private volatile boolean running = true;

  private int oldRecords;
  private long fillStartMs;
  private long fillEndMs;

  public static void main(String[] arguments) throws Exception {
    var input = new BufferedReader(new InputStreamReader(System.in));
    EverydayClients run = null;

    for (String line = input.readLine(); line != null; line = input.readLine()) {
      String[] words = line.split(" ");
      switch (words[0]) {
        case "use" -> run = new EverydayClients(arguments[0], words);
        case "fill" -> run.fill(Integer.parseInt(words[1]));
        case "start" -> run.start(words[1]);
        case "count" -> {}
        case "stop" -> run.stop();
        default -> throw new IllegalArgumentException("unknown command: " + line);
      }
      System.out.println(run.reply());
    }
  }

  private EverydayClients(String certificateFile, String[] useCommand) {
    this.certificateFile = certificateFile;
    port = Integer.parseInt(useCommand[1]);
    tlsPort = Integer.parseInt(useCommand[2]);
    topic = useCommand[3];

    for (int index = 0; index < Integer.parseInt(useCommand[4]); index++) {
      partitions.add(new TopicPartition(topic, index));
    }
  }

  private void fill(int records) {
    oldRecords = records;
    fillStartMs = System.currentTimeMillis();

    Callback callback = countOrFail(new LongAdder());
    try (var producer = producer(DEFAULTS)) {
      for (int sent = 0; running && sent < records; sent++) {
        producer.send(new ProducerRecord<>(topic, pick(EVENTS, sent)), callback);
      }
      fillEndMs = System.currentTimeMillis();
    }
  }

  private void start(String load) throws InterruptedException {
    spawnClients(load);

    while (running && counters.stream().anyMatch(done -> done.sum() == 0)) {
      Thread.sleep(10);
    }
  }

  private void stop() throws InterruptedException {
    running = false;
    for (Thread thread : threads) {
      thread.join();
    }
  }

  private String reply() {
    Throwable error = firstError.get();
    if (error != null) {
      return "failed " + error.toString().replace('\n', ' ');
    }
    return Long.toString(counters.stream().mapToLong(LongAdder::sum).sum());
  }

  private void spawnClients(String load) throws InterruptedException {
    switch (load) {
      case "produce" -> spawn(1, done -> produce(EVENTS, DEFAULTS, done));
      case "produce-small" -> spawn(1, done -> produce(SMALL_EVENTS, DEFAULTS, done));
      case "produce-lz4", "produce-zstd", "produce-snappy", "produce-gzip" -> {
        String codec = load.substring("produce-".length());
        Map<String, Object> settings = Map.of("compression.type", codec, "batch.size", 128 << 10);
        spawn(1, done -> produce(EVENTS, settings, done));
      }
      case "produce-tls" -> spawn(1, done -> produce(EVENTS, tlsSettings(), done));
      case "produce-wide" -> spawn(1, done -> produceAtRate(20_000, Keys.DISTINCT, done));
      case "produce-large" -> spawn(1, done -> produce(LARGE_VALUES, DEFAULTS, done));
      case "produce-sync" -> spawn(1, this::produceOneByOne);
      case "replay", "replay-wide" -> spawn(1, done -> replay(DEFAULTS, done));
      case "replay-tls" -> spawn(1, done -> replay(tlsSettings(), done));
      case "replay-four" -> {
        spawn(1, done -> replay(DEFAULTS, done));
        for (int reader = 1; reader < 4; reader++) {
          // Readers that start together would share each read from the disk.
          Thread.sleep(700);
          spawn(1, done -> replay(DEFAULTS, done));
        }
      }
      case "follow-ten" -> {
        startThread(done -> produceAtRate(10_000, Keys.DISTINCT, done));
        spawn(10, this::follow);
      }
      case "follow-wide" -> {
        startThread(done -> produceAtRate(1000, Keys.DISTINCT, done));
        spawn(2, this::follow);
      }
      case "transact-one" -> spawn(1, this::transact);
      case "transact-many" -> spawn(16, this::transact);
      case "commit-one" -> spawn(1, this::commitOffsets);
      case "commit-many" -> spawn(16, this::commitOffsets);
      case "share" -> {
        startThread(done -> produceAtRate(20_000, Keys.NONE, done));
        spawn(4, this::consumeShared);
      }
      case "by-time" -> spawn(1, this::findOffsetsByTime);
      case "metadata" -> spawn(1, this::listTopics);
      case "connect-tls" -> spawn(1, this::connectWithTls);
      default -> throw new IllegalArgumentException("unknown load: " + load);
    }
  }

  /** Starts clients whose units make up the load's rate. */
  private void spawn(int count, Client client) {
    for (int index = 0; index < count; index++) {
      counters.add(startThread(client));
    }
  }

  /** Starts a client, and returns its counter. The thread's name is its index in this run. */
  private LongAdder startThread(Client client) {
    var done = new LongAdder();
    Runnable body = () -> {
      try {
        client.run(done);
      } catch (Throwable error) {
        fail(error);
      }
    };

    var thread = new Thread(body, Integer.toString(threads.size()));
    thread.setDaemon(true);
    threads.add(thread);
    thread.start();
    return done;
  }

  private static int clientIndex() {
    return Integer.parseInt(Thread.currentThread().getName());
  }

  private void fail(Throwable error) {
    if (firstError.compareAndSet(null, error)) {
      error.printStackTrace();
    }
    running = false;
  }

  private Callback countOrFail(LongAdder done) {
    return (metadata, error) -> {
      if (error == null) {
        done.increment();
      } else {
        fail(error);
      }
    };
  }

  private void produce(byte[][] values, Map<String, Object> settings, LongAdder done) {
    Callback callback = countOrFail(done);
    try (var producer = producer(settings)) {
      for (long sent = 0; running; sent++) {
        producer.send(new ProducerRecord<>(topic, pick(values, sent)), callback);
      }
    }
  }

  private void produceAtRate(int perSecond, Keys keys, LongAdder done) throws Exception {
    Callback callback = countOrFail(done);
    try (var producer = producer(DEFAULTS)) {
      long startNs = System.nanoTime();
      for (long sent = 0; running; sent++) {
        while (sent > (System.nanoTime() - startNs) / 1e9 * perSecond) {
          Thread.sleep(1);
        }

        byte[] key = null;
        if (keys == Keys.DISTINCT) {
          key = Long.toString(sent).getBytes(StandardCharsets.UTF_8);
        }
        producer.send(new ProducerRecord<>(topic, key, pick(EVENTS, sent)), callback);
      }
    }
  }

  private void produceOneByOne(LongAdder done) throws Exception {
    try (var producer = producer(Map.of("linger.ms", 0))) {
      while (running) {
        producer.send(new ProducerRecord<>(topic, EVENTS[0])).get();
        done.increment();
      }
    }
  }

  /** Reads all old records again and again. */
  private void replay(Map<String, Object> settings, LongAdder done) {
    try (var consumer = consumer(settings)) {
      consumer.assign(partitions);
      while (running) {
        consumer.seekToBeginning(partitions);

        long endOfPass = done.sum() + oldRecords;
        while (running && done.sum() < endOfPass) {
          done.add(consumer.poll(POLL).count());
        }
      }
    }
  }

  /** Reads at the end of all partitions. */
  private void follow(LongAdder done) {
    try (var consumer = consumer(DEFAULTS)) {
      consumer.assign(partitions);
      while (running) {
        done.add(consumer.poll(POLL).count());
      }
    }
  }

  /** Commits transactions of eight records in four partitions. */
  private void transact(LongAdder done) {
    int client = clientIndex();
    try (var producer = producer(Map.of("transactional.id", topic + "-" + client))) {
      producer.initTransactions();

      while (running) {
        producer.beginTransaction();
        for (int index = 0; index < 8; index++) {
          int partition = (client + index % 4) % partitions.size();
          producer.send(new ProducerRecord<>(topic, partition, null, EVENTS[index]));
        }
        producer.commitTransaction();
        done.increment();
      }
    }
  }

  private void commitOffsets(LongAdder done) {
    String group = topic + "-" + clientIndex();
    try (var consumer = consumer(Map.of("group.id", group, "enable.auto.commit", false))) {
      for (long offset = 0; running; offset++) {
        consumer.commitSync(Map.of(partitions.get(0), new OffsetAndMetadata(offset)));
        done.increment();
      }
    }
  }

  private void consumeShared(LongAdder done) {
    var settings = withBootstrap(Map.of("group.id", topic));
    try (var consumer = new KafkaShareConsumer<>(settings, BYTES, BYTES)) {
      consumer.subscribe(List.of(topic));
      while (running) {
        done.add(consumer.poll(POLL).count());
      }
    }
  }

  /** Each request has a random time for each partition, within the times of the old records. */
  private void findOffsetsByTime(LongAdder done) {
    var random = new Random(1);
    try (var consumer = consumer(DEFAULTS)) {
      while (running) {
        var times = new HashMap<TopicPartition, Long>();
        for (TopicPartition partition : partitions) {
          times.put(partition, random.nextLong(fillStartMs, fillEndMs + 1));
        }

        consumer.offsetsForTimes(times);
        done.increment();
      }
    }
  }

  private void listTopics(LongAdder done) {
    try (var consumer = consumer(DEFAULTS)) {
      while (running) {
        consumer.listTopics();
        done.increment();
      }
    }
  }

  private void connectWithTls(LongAdder done) throws Exception {
    var trusted = KeyStore.getInstance("PKCS12");
    trusted.load(null);
    try (var file = Files.newInputStream(Path.of(certificateFile))) {
      var certificate = CertificateFactory.getInstance("X.509").generateCertificate(file);
      trusted.setCertificateEntry("broker", certificate);
    }
    var trust = TrustManagerFactory.getInstance("PKIX");
    trust.init(trusted);

    while (running) {
      // A new context has nothing to resume, so each handshake is a full one.
      var context = SSLContext.getInstance("TLS");
      context.init(null, trust.getTrustManagers(), null);

      try (var socket = (SSLSocket) context.getSocketFactory().createSocket(HOST, tlsPort)) {
        socket.setTcpNoDelay(true);
        socket.startHandshake();
      }
      done.increment();
    }
  }

  private KafkaProducer<byte[], byte[]> producer(Map<String, Object> settings) {
    var bytes = new ByteArraySerializer();
    return new KafkaProducer<>(withBootstrap(settings), bytes, bytes);
  }

  private KafkaConsumer<byte[], byte[]> consumer(Map<String, Object> settings) {
    return new KafkaConsumer<>(withBootstrap(settings), BYTES, BYTES);
  }

  private Map<String, Object> withBootstrap(Map<String, Object> settings) {
    var all = new HashMap<>(settings);
    all.putIfAbsent("bootstrap.servers", HOST + ":" + port);
    return all;
  }

  private Map<String, Object> tlsSettings() {
    return Map.of(
        "bootstrap.servers", HOST + ":" + tlsPort,
        "security.protocol", "SSL",
        "ssl.truststore.type", "PEM",
        "ssl.truststore.location", certificateFile);
  }

  private static byte[] pick(byte[][] values, long index) {
    return values[(int) (index % values.length)];
  }

  /** Returns values of JSON text that compresses to about a third. */
  private static byte[][] jsonEvents(int valueBytes) {
    var random = new Random(valueBytes);
    var kinds = List.of("view", "click", "order");
    var values = new byte[4096][];

    for (int index = 0; index < values.length; index++) {
      var text = new StringBuilder();
      while (text.length() < valueBytes) {
        text.append("{\"user\":").append(random.nextInt(1_000_000));
        text.append(",\"kind\":\"").append(kinds.get(random.nextInt(kinds.size())));
        text.append("\",\"visitor\":\"").append(Long.toHexString(random.nextLong()));
        text.append("\",\"price\":").append(random.nextInt(9999)).append("}");
      }
      values[index] = text.substring(0, valueBytes).getBytes(StandardCharsets.UTF_8);
    }
    return values;
  }
}
