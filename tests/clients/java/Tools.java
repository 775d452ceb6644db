// Runs Apache Kafka's console tools one after the other in one process, which saves a JVM start for each. One input
// line has a tool's class and arguments, and the next has its standard input, both separated by tabs. Each line of the
// tool's output is printed with the prefix `| `. Then come `exit` and the exit code.

import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.apache.kafka.common.utils.internals.Exit;
import org.slf4j.LoggerFactory;

public final class Tools {
    /** Thrown where a tool would exit the process, to return to its caller. */
    private static final class Ended extends Error {
        private static final long serialVersionUID = 1;
    }

    /** A tool's output until it exits, and its exit code. */
    private static final class Output extends ByteArrayOutputStream {
        private Integer code;

        private synchronized void end(int code) {
            if (this.code == null) {
                this.code = code;
            }
        }

        @Override
        public synchronized void write(int b) {
            if (code == null) {
                super.write(b);
            }
        }

        @Override
        public synchronized void write(byte[] bytes, int offset, int length) {
            if (code == null) {
                super.write(bytes, offset, length);
            }
        }
    }

    private static Output run(String tool, String[] arguments, InputStream input) throws Exception {
        Output output = new Output();
        List<Runnable> hooks = new ArrayList<>();
        Exit.setExitProcedure((code, message) -> {
            output.end(code);
            throw new Ended();
        });
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        System.setIn(input);
        PrintStream printed = new PrintStream(output, true, StandardCharsets.UTF_8);
        System.setOut(printed);
        System.setErr(printed);
        try {
            Class.forName(tool).getMethod("main", String[].class).invoke(null, (Object) arguments);
        } catch (InvocationTargetException thrown) {
            if (!(thrown.getCause() instanceof Ended)) {
                thrown.getCause().printStackTrace();
                output.end(1);
            }
        }
        hooks.forEach(Runnable::run);
        output.end(0);
        return output;
    }

    public static void main(String[] none) throws Exception {
        PrintStream out = System.out;
        // Binds the logger to the real standard error, before it is redirected.
        System.setProperty("org.slf4j.simpleLogger.cacheOutputStream", "true");
        LoggerFactory.getLogger(Tools.class);
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            String[] words = line.split("\t");
            String input = commands.readLine().replace('\t', '\n');
            Output output = run(words[0], Arrays.copyOfRange(words, 1, words.length),
                new ByteArrayInputStream(input.getBytes(StandardCharsets.UTF_8)));
            output.toString(StandardCharsets.UTF_8).lines().forEach(printed -> out.println("| " + printed));
            out.println("exit " + output.code);
        }
    }
}
