package disque

import (
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"
)

// newDisguisedStage puts a relay before a server, which applies pairs of a pattern and its replacement in both directions.
func newDisguisedStage(t *testing.T, replacements ...string) (s *stage, address string) {
	t.Parallel()
	node := startCluster(t, 1, "", func() []string {
		return []string{"--cluster-announce-ip", "127.0.0.1", "--cluster-announce-port", freePort()}
	})[0]
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { listener.Close() })
	relay := func(from, to net.Conn) {
		defer to.Close()
		for buffer := make([]byte, 1<<16); ; {
			count, err := from.Read(buffer)
			if err != nil {
				return
			}
			data := buffer[:count]
			for at := 0; at < len(replacements); at += 2 {
				data = regexp.MustCompile(replacements[at]).ReplaceAllLiteral(data, []byte(replacements[at+1]))
			}
			to.Write(data)
		}
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			server := must(net.Dial("tcp", node.address))
			go relay(client, server)
			go relay(server, client)
		}
	}()
	return stageAt(t, node, listener.Addr().String()), listener.Addr().String()
}

func TestAnOldServerIsReportedOnce(t *testing.T) {
	for version, warnings := range map[string]int{"1.0-rc1": 1, "0.9.0": 1, "0.13.0": 1, "0.14.0": 0, "0.100.0": 0, "1.0.0": 0} {
		t.Run(version, func(t *testing.T) {
			replacement := []string{`version\r\n\$\d+\r\n[^\r]*`, fmt.Sprintf("version\r\n$%d\r\n%s", len(version), version)}
			if version == "1.0-rc1" {
				replacement = []string{`(?s)^\*\d+\r\n\$5\r\nhello.*`, "*1\r\n$4\r\nQLEN\r\n"}
			}
			s, address := newDisguisedStage(t, replacement...)
			for range 2 {
				must(s.client.dialer.dialNode(s.ctx, address)).close()
			}
			warning := "the server at " + address + " runs version " + version + ", but this package needs 0.14.0 or later; upgrade the server"
			check(t, "warnings", strings.Count(s.log.String(), warning), warnings)
		})
	}
}

func TestAStatusIsRefusedBesideRC1(t *testing.T) {
	const refusal = "A node of the cluster is too old for this option or filter"
	s, _ := newDisguisedStage(t, "GLOBAL", "GLOBAX", "wrong number of arguments for 'show' command", refusal)
	_, err := enqueue(s, NewTask[string, string]("echo"), "x").Status(s.ctx)
	checkContains(t, err, refusal)
}
