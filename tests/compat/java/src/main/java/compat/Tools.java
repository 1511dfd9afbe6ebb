package compat;

import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.nio.charset.StandardCharsets;

/**
 * Runs Apache Kafka's command-line classes one after the other in one process. A line of the input
 * is a class and its arguments, separated by tabs; the answer is a line with the exit code and the
 * count of bytes of what it printed, then these bytes.
 */
public final class Tools {
  /** How a tool that ends the process ends here. */
  private static final class Ended extends Error {
    Ended(int code) {
      super("exit " + code);
    }
  }

  /** The first code counts: tools catch what ends them here, and end once more. */
  private static Integer first;

  private static void end(int code) {
    if (first == null) {
      first = code;
    }
    throw new Ended(code);
  }

  /** By reflection, because this runs with Kafka 4.1 and 4.4, and the class has moved in between. */
  private static void catchExits() throws ReflectiveOperationException {
    Class<?> exit;
    try {
      exit = Class.forName("org.apache.kafka.common.utils.internals.Exit");
    } catch (ClassNotFoundException e) {
      exit = Class.forName("org.apache.kafka.common.utils.Exit");
    }
    Class<?> procedure = Class.forName(exit.getName() + "$Procedure");
    Object ends = Proxy.newProxyInstance(exit.getClassLoader(), new Class<?>[] {procedure}, (proxy, method, given) -> {
      end((Integer) given[0]);
      return null;
    });
    exit.getMethod("setExitProcedure", procedure).invoke(null, ends);
    exit.getMethod("setHaltProcedure", procedure).invoke(null, ends);
  }

  public static void main(String[] args) throws Exception {
    catchExits();
    PrintStream out = System.out;
    BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = lines.readLine(); line != null; line = lines.readLine()) {
      String[] words = line.split("\t");
      ByteArrayOutputStream said = new ByteArrayOutputStream();
      PrintStream captured = new PrintStream(said, true, StandardCharsets.UTF_8);
      System.setOut(captured);
      System.setErr(captured);
      int code = run(words, captured);
      captured.flush();
      // A tool's threads may go on printing, so the count and the bytes must come from one reading.
      byte[] printed = said.toByteArray();
      out.println(code + " " + printed.length);
      out.writeBytes(printed);
      out.flush();
    }
  }

  private static int run(String[] words, PrintStream captured) {
    first = null;
    String[] arguments = java.util.Arrays.copyOfRange(words, 1, words.length);
    try {
      Class.forName(words[0]).getMethod("main", String[].class).invoke(null, (Object) arguments);
      return first == null ? 0 : first;
    } catch (InvocationTargetException e) {
      if (first != null) {
        return first;
      }
      e.getCause().printStackTrace(captured);
      return 1;
    } catch (ReflectiveOperationException e) {
      e.printStackTrace(captured);
      return 1;
    }
  }
}
