package compat;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;

/** What every client starts from: the brokers, and the file that COMPAT_JAVA_CONFIG names, if it is set. */
final class Settings {
  static Properties of(String bootstrap) {
    Properties config = new Properties();
    String path = System.getenv("COMPAT_JAVA_CONFIG");
    if (path != null) {
      try (InputStream file = Files.newInputStream(Path.of(path))) {
        config.load(file);
      } catch (IOException error) {
        throw new UncheckedIOException(error);
      }
    }
    config.put("bootstrap.servers", bootstrap);
    return config;
  }
}
