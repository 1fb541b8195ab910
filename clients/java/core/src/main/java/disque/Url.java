package disque;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLDecoder;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The nodes and the login that a URL names. No message repeats the URL, because it may have a password. */
record Url(List<Address> nodes, boolean usesTls, String user, String password) {
    private static final int DEFAULT_PORT = 7711;
    private static final Pattern NEXT_URL = Pattern.compile("[,;]\\s*(?=[A-Za-z][\\w+.-]*://)");
    private static final Pattern SCHEME = Pattern.compile("(?i)(?:disque|redis)(s?)://");
    private static final Pattern NODE = Pattern.compile("(?:([\\w.-]+)|\\[([\\w:.%]+)])(?::(\\d{1,5}))?(?:/0?)?");
    private static final Pattern QUERY = Pattern.compile("\\?\\w+=");

    record Address(String host, int port) {
        @Override
        public String toString() {
            return host + ":" + port;
        }
    }

    static Url parse(String text) {
        var nodes = new ArrayList<Address>();
        boolean usesTls = false;
        String[] login = null;
        for (String url : NEXT_URL.split(text.strip(), -1)) {
            Matcher scheme = SCHEME.matcher(url);
            boolean hasScheme = scheme.lookingAt();
            usesTls |= hasScheme && !scheme.group(1).isEmpty();
            String rest = hasScheme ? url.substring(scheme.end()) : url;
            int at = rest.lastIndexOf('@');
            String credentials = rest.substring(0, Math.max(at, 0));
            if (rest.contains("://") || !hasScheme && credentials.contains("/")) {
                throw invalid("its scheme is not disque:// or disques://");
            }
            if (QUERY.matcher(rest).find()) {
                throw invalid("it takes no options after a question mark");
            }
            if (login == null && !credentials.isEmpty()) {
                login = (credentials.contains(":") ? credentials : ":" + credentials).split(":", 2);
            }
            for (String node : rest.substring(at + 1).split(",\\s*", -1)) {
                nodes.add(address(node));
            }
        }
        return login == null
                ? new Url(nodes, usesTls, null, null)
                : new Url(nodes, usesTls, login[0].isEmpty() ? "default" : decode(login[0]), decode(login[1]));
    }

    private static Address address(String text) {
        Matcher node = NODE.matcher(text);
        if (!node.matches()) {
            throw invalid("a node is not HOST:PORT");
        }
        int port = node.group(3) == null ? DEFAULT_PORT : Integer.parseInt(node.group(3));
        if (port < 1 || port > 65_535) {
            throw invalid("a port is not from 1 to 65535");
        }
        return new Address(node.group(1) == null ? node.group(2) : node.group(1), port);
    }

    static String decode(String text) {
        return URLDecoder.decode(text.replace("+", "%2B").replaceAll("%(?!\\p{XDigit}{2})", "%25"), UTF_8);
    }

    private static IllegalArgumentException invalid(String why) {
        return new IllegalArgumentException(
                "the URL of disque is invalid: " + why + ". Write it as disque://USER:PASSWORD@HOST:7711,HOST:7711");
    }

    @Override
    public String toString() {
        return nodes.toString();
    }
}
