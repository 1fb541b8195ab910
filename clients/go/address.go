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

// An address is what the argument of Open says.
type address struct {
	seeds          []string
	user, password string
	usesTLS        bool
}

var urlStart = regexp.MustCompile(`^(?i:disque|redis)([sS]?)://|[,;]\s*(?:disque|redis)(s?)://`)

// notCredentials finds what must not be sent as a login: an option, as in host?tls_ca=/openssl@3, a scheme for TLS even
// with a typo, or a further URL of any scheme.
var notCredentials = regexp.MustCompile(`(?i)[?&](?:ssl|tls|password)\w*=|(?:disques|rediss)[\w+]*:?/|[,;\s][\w+]+://`)

// parseAddress reads one URL or several. net/url cannot, because a URL may name several hosts and have an unescaped
// password. Errors quote nothing, because any part of a malformed address may be a password.
func parseAddress(text string) (parsed address, err error) {
	text = strings.TrimSpace(text)
	for _, scheme := range urlStart.FindAllStringSubmatch(text, -1) {
		parsed.usesTLS = parsed.usesTLS || scheme[1]+scheme[2] != ""
	}
	for index, hosts := range urlStart.Split(text, -1) {
		if index == 0 && hosts == "" && text != "" {
			continue
		}
		if at := strings.LastIndex(hosts, "@"); at >= 0 {
			if notCredentials.MatchString(hosts[:at]) {
				return parsed, errors.New("disque: an option or another URL stands before an @ in the address; " +
					"for TLS, begin with disques://, put commas between URLs, and percent-encode passwords")
			}
			user, password, hasUser := strings.Cut(hosts[:at], ":")
			if !hasUser {
				user, password = "", user
			}
			if strings.HasPrefix(password, "//") && user != "" && index == 0 {
				return parsed, errors.New("disque: an address must begin with disque://, disques:// or a host")
			}
			parsed.user, parsed.password, hosts = unescape(user), unescape(password), hosts[at+1:]
		}
		if strings.ContainsAny(hosts, "?=") {
			return parsed, errors.New("disque: an address takes no options such as ?ssl=true; for TLS, begin with disques://")
		}
		for node := range strings.SplitSeq(hosts, ",") {
			host, path, _ := strings.Cut(strings.TrimSpace(node), "/")
			seed, ok := withPort(host)
			if !ok {
				return parsed, errors.New("disque: an address must have the form disque://USER:PASSWORD@HOST:PORT,HOST:PORT")
			}
			if path = strings.Trim(path, "/"); path != "" && path != "0" {
				return parsed, errors.New("disque: an address takes no path or database number but /0; " +
					"to keep applications apart, use QueuePrefix")
			}
			parsed.seeds = append(parsed.seeds, seed)
		}
	}
	return parsed, nil
}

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
