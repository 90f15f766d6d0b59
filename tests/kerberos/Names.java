import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.apache.kafka.common.security.kerberos.KerberosName;
import org.apache.kafka.common.security.kerberos.KerberosShortNamer;

/** Reads lines of rules and a principal, and writes each again with the user name that Kafka maps it to. */
public class Names {
    public static void main(String[] arguments) throws Exception {
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            String[] columns = line.split("\t");
            System.out.println(columns[0] + "\t" + columns[1] + "\t" + user(columns[0], columns[1]));
        }
    }

    static String user(String rules, String principal) {
        KerberosShortNamer namer;
        try {
            namer = KerberosShortNamer.fromUnparsedRules("R", List.of(rules.split("\\s*,\\s*")));
        } catch (IllegalArgumentException error) {
            return "(invalid)";
        }
        try {
            return namer.shortName(KerberosName.parse(principal));
        } catch (java.io.IOException | IllegalArgumentException error) {
            return "(none)";
        }
    }
}
