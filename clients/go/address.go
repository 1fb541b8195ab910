package disque

import (
	"cmp"
	"errors"
	"net"
	"net/url"
	"regexp"
	"strconv"
	"strings"
)

const defaultPort = "7711"

// An address is the parsed argument of Open.
type address struct {
	// seeds are the nodes to try first, each as host:port.
	seeds          []string
	user, password string
	usesTLS        bool
}

// urlStart matches the scheme of the first URL, and the separator and scheme of each further one. In either case, a
// group captures the s that asks for TLS.
var urlStart = regexp.MustCompile(`^(?i:disque|redis)([sS]?)://|[,;]\s*(?:disque|redis)(s?)://`)

// notCredentials matches text before an @ that only looks like a login. Taking it for one would send it to the server, and
// ignore its request for TLS.
var notCredentials = regexp.MustCompile(`(?i)` +
	`[?&](?:ssl|tls|password)\w*=` + // an option, as in host?tls_ca=/openssl@3
	`|(?:disques|rediss)[\w+]*:?/` + // a scheme for TLS, even with a typo
	`|[,;\s][\w+]+://`) // a further URL of any scheme

// parseAddress reads one URL or several, such as disque://user:password@a:7711,b:7711. The scheme is optional. If any URL
// asks for TLS, all nodes use it, and the last login counts for all of them.
//
// net/url cannot do this, because a URL may name several hosts and have an unescaped password. Errors quote nothing,
// because any part of a malformed address may be a password.
func parseAddress(text string) (parsed address, err error) {
	text = strings.TrimSpace(text)
	for _, scheme := range urlStart.FindAllStringSubmatch(text, -1) {
		if scheme[1] != "" || scheme[2] != "" {
			parsed.usesTLS = true
		}
	}
	for index, hosts := range urlStart.Split(text, -1) {
		lacksScheme := index == 0
		if lacksScheme && hosts == "" && text != "" {
			continue // The text begins with a scheme, so nothing precedes it.
		}
		// A password may contain an @, but a host may not.
		if at := strings.LastIndex(hosts, "@"); at >= 0 {
			if parsed.user, parsed.password, err = parseLogin(hosts[:at], lacksScheme); err != nil {
				return parsed, err
			}
			hosts = hosts[at+1:]
		}
		seeds, err := parseHosts(hosts)
		if err != nil {
			return parsed, err
		}
		parsed.seeds = append(parsed.seeds, seeds...)
	}
	return parsed, nil
}

// parseLogin reads user:password, or a password alone. lacksScheme says that no known scheme has preceded the text.
func parseLogin(text string, lacksScheme bool) (user, password string, err error) {
	if notCredentials.MatchString(text) {
		return "", "", errors.New("disque: an option or another URL stands before an @ in the address; " +
			"for TLS, begin with disques://, put commas between URLs, and percent-encode passwords")
	}
	user, password, hasUser := strings.Cut(text, ":")
	if !hasUser {
		user, password = "", text
	}
	// In amqp://secret@host, an unknown scheme looks like the name of a user.
	if lacksScheme && user != "" && strings.HasPrefix(password, "//") {
		return "", "", errors.New("disque: an address must begin with disque://, disques:// or a host")
	}
	return unescape(user), unescape(password), nil
}

// parseHosts reads nodes that are separated by commas. Each may end in /0, as Redis URLs often do.
func parseHosts(text string) (seeds []string, err error) {
	if strings.ContainsAny(text, "?=") {
		return nil, errors.New("disque: an address takes no options such as ?ssl=true; for TLS, begin with disques://")
	}
	for node := range strings.SplitSeq(text, ",") {
		host, path, _ := strings.Cut(strings.TrimSpace(node), "/")
		seed, ok := withPort(host)
		if !ok {
			return nil, errors.New("disque: an address must have the form disque://USER:PASSWORD@HOST:PORT,HOST:PORT")
		}
		if path = strings.Trim(path, "/"); path != "" && path != "0" {
			return nil, errors.New("disque: an address takes no path or database number but /0; " +
				"to keep applications apart, use QueuePrefix")
		}
		seeds = append(seeds, seed)
	}
	return seeds, nil
}

// withPort returns host:port, with the default port if the text has none, and whether the text is valid.
func withPort(text string) (string, bool) {
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		host, port, err = net.SplitHostPort(text + ":" + defaultPort)
	}
	number, _ := strconv.ParseUint(port, 10, 32)
	isValid := err == nil && host != "" && !strings.ContainsAny(host, "# ") && number > 0 && number < 1<<16
	return net.JoinHostPort(host, port), isValid
}

// unescape decodes percent signs, unless they are not valid escapes.
func unescape(text string) string {
	decoded, _ := url.PathUnescape(text)
	return cmp.Or(decoded, text)
}
