package serve

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/replication"
)

// listenerFlags are the flags of serve that --listener can set for an additional listener.
var listenerFlags = slices.Concat([]string{"listen", "advertise", "tls-cert", "tls-key", "tls-client-ca", "insecure", "allow-dial"}, accessFlags,
	[]string{"admin-password-file", "reset-admin-password", "token-issuer", "token-audience", "token-user-claim", "no-authentication",
		"max-connections", "max-connections-per-address"})

// listenersMax bounds the listeners of a server.
const listenersMax = 32

// listener is an additional Kafka listener. Of its Config, only the settings that concern a
// listener are used.
type listener struct {
	Config
	name      string // in lower case
	tlsConfig *tls.Config
	ln        net.Listener // only of a standalone Log, after bindListeners
}

// ReadyListener describes an additional listener in ready.
type ReadyListener struct {
	Name      string `json:"name"`
	Listen    string `json:"listen"`
	Advertise string `json:"advertise,omitempty"`
}

// FlagSet returns a flag set that reads and sets the fields of c.
func (c *Config) FlagSet() *pflag.FlagSet {
	values := *c
	f := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	c.addFlags(f) // resets the fields
	settings.DecimalFlags(f)
	*c = values
	return f
}

// loadListeners sets c.extra to the additional listeners, and loads their certificates and passwords.
// A listener starts from its properties in a Kafka config file, or else from the main listener's
// settings, so that an omitted setting never weakens it. The values of --listener then apply in order.
func (c *Config) loadListeners() error {
	c.extra = nil
	for _, k := range c.kafkaListeners {
		l, err := k.resolve(c)
		if err != nil {
			return err
		}
		c.extra = append(c.extra, l)
	}
	flags := make(map[*listener]*pflag.FlagSet)
	for _, text := range c.listeners {
		key, value, ok := strings.Cut(text, "=")
		dot := strings.LastIndex(key, ".")
		if !ok || dot < 1 {
			return cli.Usagef("--listener %q must have the form name.setting=value, such as outside.listen=:9094", settings.Abridge(text, settings.NameRunesMax))
		}
		name := strings.ToLower(key[:dot])
		i := slices.IndexFunc(c.extra, func(l *listener) bool { return l.name == name })
		if i < 0 && len(c.extra)+1 >= listenersMax {
			return cli.Usagef("--listener: the limit is %d listeners", listenersMax)
		}
		if i < 0 {
			i, c.extra = len(c.extra), append(c.extra, &listener{Config: *c, name: name})
			c.extra[i].listen, c.extra[i].advertise = "", ""
		}
		l := c.extra[i]
		if flags[l] == nil {
			flags[l] = l.FlagSet()
		}
		if err := l.set(flags[l], key[dot+1:], value); err != nil {
			return cli.Usagef("--listener %s: %s", settings.Abridge(key, settings.NameRunesMax), settings.Abridge(err.Error(), settings.MessageRunesMax))
		}
	}
	c.extra = slices.DeleteFunc(c.extra, func(l *listener) bool {
		obstacle := c.obstacleTo(l)
		if obstacle == "" || flags[l] != nil {
			return false
		}
		c.notes = append(c.notes, fmt.Sprintf("listener %s is not served: %s", strings.ToUpper(l.name), obstacle))
		return true
	})
	for _, l := range c.extra {
		// The main listener's reset is meant for its own administrator and password.
		if f := flags[l]; f != nil && (f.Changed("admin") || f.Changed("admin-password-file")) && !f.Changed("reset-admin-password") {
			l.access.resetAdmin = false
		}
		// So is its --no-authentication, if the listener has authentication settings of its own.
		if f := flags[l]; l.access.isOn() && (f == nil || !f.Changed("no-authentication")) {
			l.access.off = false
		}
		if err := l.load(c.access.adminPassword); err != nil {
			return l.named(err)
		}
	}
	return nil
}

// obstacleTo says why a listener of a Kafka config file is served only if --listener names it, or
// returns "". Earlier releases ignored such listeners, so in an upgrade one must neither open a way
// around the main listener's protection nor keep the server from starting.
func (c *Config) obstacleTo(l *listener) string {
	host, _, _ := net.SplitHostPort(l.listen) // validated with the file
	widens := base.IsLoopback(c.listen) && !base.IsLoopback(l.listen)
	secured := l.tls.isSet() && l.identifiesClients()
	exposed := widens && !secured && !c.insecure
	switch {
	case exposed, c.tls.isSet() && !l.tls.isSet(), c.access.isOn() && !l.access.isOn(), c.identifiesClients() && !l.identifiesClients():
		return fmt.Sprintf("it is less protected than the main listener; to serve it, set --listener %s.insecure=true", l.name)
	case overlap(l.listen, c.listen):
		return "the main listener has its port"
	case c.cluster.nodeID != 0 && l.advertise == "" && isWildcard(host):
		return "advertised.listeners has no address for it"
	case l.access.isOn() && !c.access.isOn() && c.console.Listen != "" && c.console.PasswordFile == "":
		return "it requires authentication, and --console has none; set --console-password-file"
	}
	return ""
}

// anyListener reports whether the access settings of any listener, including the main one, match.
func (c *Config) anyListener(match func(*accessConfig) bool) bool {
	return match(&c.access) || slices.ContainsFunc(c.extra, func(l *listener) bool { return match(&l.access) })
}

// identifiesClients reports whether the listener rejects anonymous clients.
func (c *Config) identifiesClients() bool {
	return c.access.isOn() && !c.access.anonymous || c.tls.clientCA != "" && !c.tls.optionalClientCert
}

func isWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// named adds the listener's name to an error, which may be nil.
func (l *listener) named(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("listener %q: %w", settings.Abridge(l.name, settings.NameRunesMax), err)
}

// set applies one value of --listener. flags is the result of l.flags.
func (l *listener) set(flags *pflag.FlagSet, key, value string) error {
	switch key {
	case "tls":
		on, err := strconv.ParseBool(settings.BoolWord(value))
		if err != nil || on {
			return errors.New("can only be false; tls-cert and tls-key enable TLS")
		}
		l.tls = TLS{certs: l.tls.certs}
		return nil
	// A file replaces the inline PEM text of a property.
	case "tls-cert":
		l.tls.certText = ""
	case "tls-key":
		l.tls.keyText = ""
	case "tls-client-ca":
		l.tls.clientCAText, l.tls.optionalClientCert = "", false
	}
	if !slices.Contains(listenerFlags, key) {
		return fmt.Errorf("unknown setting; a listener has tls, %s", strings.Join(listenerFlags, ", "))
	}
	s := settings.Setting{Form: settings.Scalar, Values: []string{value}}
	return s.Set(flags, flags.Lookup(key))
}

func (l *listener) load(adminPassword string) (err error) {
	if l.listen == "" {
		return cli.Usagef("no address: set --listener %s.listen=host:port", settings.Abridge(l.name, settings.NameRunesMax))
	}
	l.tlsConfig, err = l.tls.Load()
	if err != nil {
		return err
	}
	l.access.adminPassword, l.access.option, l.access.listenerOption = adminPassword, nil, nil
	return l.access.load()
}

// listenFlag names the listener's address in errors.
func (l *listener) listenFlag() string { return "--listener " + l.name + ".listen" }

// clusterListeners returns the additional listeners of a cluster node.
func (c *Config) clusterListeners() (all []replication.KafkaListener) {
	for _, l := range c.extra {
		all = append(all, replication.KafkaListener{
			Name:   l.name,
			Addr:   cmp.Or(l.advertise, l.listen),
			Listen: l.listen,
			Kafka:  l.kafkaOptions(l.tlsConfig),
		})
	}
	return all
}

// bindListeners binds the additional listeners of a standalone Log. The caller must call
// closeListeners, also after an error.
func (c *Config) bindListeners() (err error) {
	for _, l := range c.extra {
		l.ln, err = l.tls.Listen(l.listenFlag(), l.listen, l.insecure)
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *Config) closeListeners() (err error) {
	for _, l := range c.extra {
		if l.ln == nil {
			continue
		}
		if cerr := l.ln.Close(); !errors.Is(cerr, net.ErrClosed) { // ServeKafka has closed it
			err = errors.Join(err, cerr)
		}
	}
	return err
}

// readyListeners describes the additional listeners.
func (c *Config) readyListeners() (all []ReadyListener) {
	for _, l := range c.extra {
		r := ReadyListener{Name: l.name, Listen: l.listen, Advertise: l.advertise}
		if l.ln != nil {
			r.Listen = l.ln.Addr().String()
		}
		all = append(all, r)
	}
	return all
}

// serveStandalone serves ln and the additional listeners until ctx is done or one of them fails. It
// calls ready when all of them accept connections.
func (c *Config) serveStandalone(ctx context.Context, log *leat.Log, ln net.Listener, t *tls.Config, ready func()) error {
	var accepting atomic.Int32
	accepts := func() {
		if int(accepting.Add(1)) > len(c.extra) {
			ready()
		}
	}
	all, ctx := errgroup.WithContext(ctx)
	all.Go(func() error { return log.ServeKafka(ctx, &announced{ln, accepts}, c.kafkaOptions(t)...) })
	for _, l := range c.extra {
		all.Go(func() error {
			return l.named(log.ServeKafka(ctx, &announced{l.ln, accepts}, l.kafkaOptions(l.tlsConfig)...))
		})
	}
	return withFlag(all.Wait())
}
