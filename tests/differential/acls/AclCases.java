import java.io.PrintWriter;
import java.net.InetAddress;
import java.nio.charset.StandardCharsets;
import java.util.*;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.utils.SecurityUtils;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.server.authorizer.*;

/**
 * Writes random sets of ACLs and requests, with the results of Kafka's StandardAuthorizer. Usage: SEED SETS FILE.
 *
 * <p>A set starts with the line "set" and the value of allow.everyone.if.no.acl.found, and ends with an empty line.
 * Its other lines have these columns, separated by tabs: the kind (acl, request, any or filter); the codes of resource
 * type, pattern type, operation and permission; name, principal and host ("-" for null); and Kafka's result.
 */
public class AclCases {
    static final String[] NAMES = {"*", "a", "A", "aa", "ab", "ab*", "aba", "abb", "b", "ba", "h", "!", "\u00e9", "\u00e8a"};
    static final String[] PRINCIPALS = {"User:alice", "User:alice", "User:Alice", "User:*", "Group:alice", "User:root"};
    static final String[] ADDRESSES = {"10.0.0.1", "0:0:0:0:0:0:0:1"};
    static final String[] HOSTS = {"*", "*", "*", ADDRESSES[0], ADDRESSES[1]};
    static Random random;
    static PrintWriter out;

    record Client(KafkaPrincipal principal, InetAddress clientAddress) implements AuthorizableRequestContext {
        public String listenerName() { return "L"; }
        public SecurityProtocol securityProtocol() { return SecurityProtocol.PLAINTEXT; }
        public int requestType() { return 0; }
        public int requestVersion() { return 0; }
        public String clientId() { return ""; }
        public int correlationId() { return 0; }
    }

    public static void main(String[] arguments) throws Exception {
        random = new Random(Long.parseLong(arguments[0]));
        out = new PrintWriter(arguments[2], StandardCharsets.UTF_8);
        for (int set = Integer.parseInt(arguments[1]); set > 0; set--) {
            try (Metrics metrics = new Metrics(); StandardAuthorizer authorizer = new StandardAuthorizer()) {
                String open = String.valueOf(random.nextInt(3) == 0);
                authorizer.configure(Map.of("super.users", "User:root", "allow.everyone.if.no.acl.found", open));
                authorizer.withPluginMetrics(new PluginMetricsImpl(metrics, Map.of()));
                line("set", open);
                writeSet(authorizer);
                out.print("\n");
            }
        }
        out.close();
    }

    static void writeSet(StandardAuthorizer authorizer) throws Exception {
        // Few types and operations in each set, so that its ACLs and requests often meet.
        ResourceType[] types = {type(), type()};
        AclOperation[] operations = {operation(), operation(), AclOperation.DESCRIBE, AclOperation.DESCRIBE_CONFIGS};
        Set<StandardAcl> distinct = new LinkedHashSet<>();
        for (int count = random.nextInt(30); count > 0; count--) {
            distinct.add(new StandardAcl(pick(types), pick(NAMES),
                random.nextBoolean() ? PatternType.LITERAL : PatternType.PREFIXED, pick(PRINCIPALS), pick(HOSTS),
                random.nextInt(5) == 0 ? AclOperation.ALL : pick(operations),
                random.nextInt(4) == 0 ? AclPermissionType.DENY : AclPermissionType.ALLOW));
        }
        List<AclBinding> bindings = new ArrayList<>();
        for (StandardAcl acl : distinct) {
            authorizer.addAcl(Uuid.randomUuid(), acl);
            bindings.add(acl.toBinding());
            line("acl", acl.resourceType().code(), acl.patternType().code(), acl.operation().code(),
                acl.permissionType().code(), acl.resourceName(), acl.principal(), acl.host());
        }
        authorizer.completeInitialLoad();
        for (int count = 0; count < 20; count++) {
            // Kafka throws an exception for a client that is named "*".
            String principal = pick(PRINCIPALS).replace("*", "bob"), address = pick(ADDRESSES);
            // Kafka does not apply wildcard ACLs to longer names that start with "*". Odeon does.
            String name = pick(NAMES);
            name += random.nextInt(4) == 0 && !name.equals("*") ? "b" : "";
            Client client = new Client(SecurityUtils.parseKafkaPrincipal(principal), InetAddress.getByName(address));
            ResourceType type = pick(types);
            AclOperation operation = pick(operations);
            Action action = new Action(operation, new ResourcePattern(type, name, PatternType.LITERAL), 1, false, false);
            boolean any = count % 4 == 0;
            AuthorizationResult result = any
                ? authorizer.authorizeByResourceType(client, operation, type)
                : authorizer.authorize(client, List.of(action)).get(0);
            line(any ? "any" : "request", type.code(), 0, operation.code(), 0, name, principal, address,
                result == AuthorizationResult.ALLOWED);
        }
        for (int count = 0; count < 4; count++) {
            ResourcePatternFilter pattern = new ResourcePatternFilter(sometimes(pick(types), ResourceType.ANY),
                random.nextInt(5) == 0 ? null : pick(NAMES), PatternType.fromCode((byte) (1 + random.nextInt(4))));
            AccessControlEntryFilter entry = new AccessControlEntryFilter(sometimes(pick(PRINCIPALS), null),
                sometimes(pick(HOSTS), null), sometimes(pick(operations), AclOperation.ANY),
                sometimes(AclPermissionType.ALLOW, AclPermissionType.ANY));
            Set<Integer> selected = new TreeSet<>();
            authorizer.acls(new AclBindingFilter(pattern, entry)).forEach(acl -> selected.add(bindings.indexOf(acl)));
            line("filter", pattern.resourceType().code(), pattern.patternType().code(), entry.operation().code(),
                entry.permissionType().code(), pattern.name(), entry.principal(), entry.host(), selected);
        }
    }

    static ResourceType type() { return ResourceType.fromCode((byte) (2 + random.nextInt(6))); }

    static AclOperation operation() { return AclOperation.fromCode((byte) (3 + random.nextInt(13))); }

    static <T> T pick(T[] values) { return values[random.nextInt(values.length)]; }

    static <T> T sometimes(T rare, T usual) { return random.nextInt(4) == 0 ? rare : usual; }

    static void line(Object... columns) {
        out.print(String.join("\t", Arrays.stream(columns).map(one -> Objects.toString(one, "-")).toList()) + "\n");
    }
}
