import java.io.*;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.*;
import org.apache.kafka.common.utils.Exit;

/**
 * Runs the main methods of Kafka's tools in one JVM, which saves a JVM start for each case.
 *
 * <p>A request is a line of Base64 words: the standard input, the class and its arguments. The response is a line with
 * the exit status and the standard output in Base64.
 */
public class ToolHost {
    public static void main(String[] ignored) throws Exception {
        BufferedReader requests = new BufferedReader(new InputStreamReader(System.in));
        PrintStream responses = System.out;
        for (String line; (line = requests.readLine()) != null; ) {
            responses.println(run(Arrays.stream(line.split(" ", -1))
                .map(word -> new String(Base64.getDecoder().decode(word), StandardCharsets.UTF_8))
                .toArray(String[]::new)));
        }
    }

    static String run(String[] words) throws Exception {
        ByteArrayOutputStream output = new ByteArrayOutputStream();
        System.setIn(new ByteArrayInputStream(words[0].getBytes(StandardCharsets.UTF_8)));
        System.setOut(new PrintStream(output, true, StandardCharsets.UTF_8));
        // A tool may catch the error that stands for its exit, so only the first exit counts.
        List<String> exits = new ArrayList<>();
        java.util.function.IntConsumer exit =
            status -> exits.add(status + " " + Base64.getEncoder().encodeToString(output.toByteArray()));
        Exit.setExitProcedure((status, message) -> {
            exit.accept(status);
            throw new Error("exit");
        });
        List<Runnable> hooks = new ArrayList<>();
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        try {
            Object arguments = Arrays.copyOfRange(words, 2, words.length);
            Class.forName(words[1]).getMethod("main", String[].class).invoke(null, arguments);
            exit.accept(0);
        } catch (InvocationTargetException uncaught) {
            exit.accept(1);
        }
        hooks.forEach(Runnable::run);
        return exits.get(0);
    }
}
