package serve

import (
	"cmp"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/access/clientauth"
	"github.com/leatlog/leat/internal/kafka"
)

// printChecked implements serve --check: it makes the checks that are left after the files have been
// loaded, and prints the settings. It binds no address and does not open the directory, so it works
// beside a running server.
func (c *Config) printChecked(p *cli.Process, cfg leat.Config, t *tls.Config) error {
	if err := cfg.Validate(); err != nil {
		return withFlag(err)
	}
	if err := checkDirectory(c.dir); err != nil {
		return err
	}
	if cfg.Cluster == nil {
		if err := c.checkListener("--listen", t); err != nil {
			return err
		}
		for _, l := range c.extra {
			if err := l.checkListener(l.listenFlag(), l.tlsConfig); err != nil {
				return l.named(err)
			}
		}
	}
	if c.metrics != "" {
		if _, err := c.tls.resolve("--metrics", c.metrics, c.insecure); err != nil {
			return err
		}
	}
	if c.probes != "" {
		if _, err := resolveProbes(c.probes); err != nil {
			return err
		}
	}
	if c.console.Listen != "" {
		if err := c.console.checkLogin(c); err != nil {
			return err
		}
		if _, _, err := c.console.prepare("--console", &c.tls, c.insecure); err != nil {
			return err
		}
	}
	return p.Print(cli.NonNil(c.given), func(w io.Writer) {
		for _, s := range c.given {
			value := strconv.Quote(fmt.Sprint(s.Value))
			if list, ok := s.Value.([]string); ok {
				b, _ := json.Marshal(list) // strings always encode
				value = string(b)
			}
			fmt.Fprintf(w, "%s: %s\t# %s\n", s.Name, value, cli.Printable(s.Source))
		}
		if len(c.unused) > 0 {
			fmt.Fprintln(w, "# ignored: "+cli.Printable(settings.Abridge(strings.Join(c.unused, ", "), unusedRunesMax)))
		}
		fmt.Fprintln(w, "# the configuration is valid")
	})
}

// checkDirectory rejects a --dir that is a file, or is below one. Other errors may only mean that the
// server runs as another user.
func checkDirectory(dir string) error {
	if info, err := os.Stat(dir); err == nil && !info.IsDir() || errors.Is(err, syscall.ENOTDIR) {
		return cli.Usagef("--dir %s is not a directory", dir)
	}
	return nil
}

// checkAdvertised rejects a wildcard as the advertised address of a standalone Log's listener. Open does
// so for a cluster node.
func (c *Config) checkAdvertised() error {
	all := [][2]string{{"--advertise", c.advertise}}
	for _, l := range c.extra {
		all = append(all, [2]string{"--listener " + settings.Abridge(l.name, settings.NameRunesMax) + ".advertise", l.advertise})
	}
	for _, s := range all {
		if host, _, _ := net.SplitHostPort(s[1]); c.cluster.nodeID == 0 && net.ParseIP(host).IsUnspecified() {
			return cli.Hintf(cli.Usagef("%s %s must be an address that clients can reach", s[0], s[1]),
				"without it, each client is given the address that it connected to")
		}
	}
	return nil
}

// checkListener checks a Kafka listener of a standalone Log, whose address flag has set.
func (c *Config) checkListener(flag string, t *tls.Config) error {
	if _, err := c.tls.resolve(flag, c.listen, c.insecure); err != nil {
		return err
	}
	return withFlag(c.appliedOptions(t).Validate())
}

// checkAuthentication rejects a listener on a network address that has TLS alone, before the Log is opened. It leaves an
// invalid address to later checks.
func (c *Config) checkAuthentication(t *tls.Config) error {
	check := func(flag string, l *Config, t *tls.Config) error {
		if !clientauth.HasTLSAlone(l.appliedOptions(t).Security()) {
			return nil
		}
		if at, err := net.ResolveTCPAddr("tcp", l.listen); err != nil || at.IP.IsLoopback() {
			return nil
		}
		return cli.Hintf(cli.Usagef("%s %s: address is not loopback, and with TLS alone anyone who can connect has full access", flag, l.listen),
			"set --admin or --tls-client-ca, or --no-authentication to allow that")
	}
	err := check("--listen", c, t)
	for _, l := range c.extra {
		err = cmp.Or(err, check(l.listenFlag(), &l.Config, l.tlsConfig))
	}
	return err
}

// appliedOptions returns the result of c.kafkaOptions.
func (c *Config) appliedOptions(t *tls.Config) *kafka.Options {
	o := new(kafka.Options)
	for _, apply := range c.kafkaOptions(t) {
		apply(o)
	}
	return o
}

// checkDistinctAddresses rejects two settings that would listen on the same host and port.
func (c *Config) checkDistinctAddresses() error {
	raftFlag := "--raft-listen"
	if c.cluster.raftListen == "" {
		raftFlag = "--raft-advertise"
	}
	all := [][2]string{{"--listen", c.listen}, {raftFlag, cmp.Or(c.cluster.raftListen, c.cluster.raftAdvertise)},
		{"--metrics", c.metrics}, {"--probes", c.probes}, {"--console", c.console.Listen}}
	for _, l := range c.extra {
		all = append(all, [2]string{l.listenFlag(), l.listen})
	}
	for i, s := range all {
		for _, first := range all[:i] {
			if overlap(first[1], s[1]) {
				return cli.Usagef("%s and %s both listen on %s", first[0], s[0], s[1])
			}
		}
	}
	return nil
}

// overlap reports whether two addresses cannot both be bound. An invalid address is reported when it is
// resolved.
func overlap(a, b string) bool {
	split := func(addr string) (string, int) {
		host, port, _ := net.SplitHostPort(addr)
		if strings.EqualFold(host, "localhost") {
			host = "127.0.0.1"
		}
		n, _ := strconv.Atoi(port)
		return host, n
	}
	hostA, portA := split(a)
	hostB, portB := split(b)
	return portA == portB && portA != 0 && (hostA == hostB || isWildcard(hostA) || isWildcard(hostB))
}
