package compat;

import org.apache.kafka.common.protocol.Errors;

/** Tells the checks of an error that an application gets, as python/errors.py says. */
final class Report {
  private Report() {}

  static void error(Throwable error) {
    // The client wraps what a broker has said.
    Throwable cause = error;
    while (cause.getCause() != null) {
      cause = cause.getCause();
    }
    System.err.println("error " + name(cause) + " " + error.toString().replace('\n', ' '));
  }

  private static String name(Throwable error) {
    for (Errors code : Errors.values()) {
      if (code.exception() != null && code.exception().getClass() == error.getClass()) {
        return code.name();
      }
    }
    return error.getClass().getSimpleName();
  }
}
