package kafka

import (
	"context"
	"crypto/tls"
	"net"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

// detached is a listener of ServeKafka on a simulated network.
type detached struct {
	t     *testing.T
	dial  kgo.Opt
	ended chan error
}

// serveDetached returns once the listener is serving or has failed. It needs a synctest bubble.
func serveDetached(t *testing.T, log *leat.Log, host string, opts ...leat.KafkaOption) *detached {
	node := faultnet.New(1).Node(host)
	ln, err := node.Listen(host + ":9092")
	require.NoError(t, err)
	d := &detached{t: t, ended: make(chan error, 1),
		dial: kgo.Dialer(func(ctx context.Context, _, _ string) (net.Conn, error) { return node.Dial(ctx, host+":9092") })}
	go func() { d.ended <- log.ServeKafka(t.Context(), ln, opts...) }()
	time.Sleep(time.Second)
	return d
}

func (d *detached) client(opts ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers("127.0.0.1:9092"), d.dial)...)
	require.NoError(d.t, err)
	d.t.Cleanup(c.Close)
	return c
}

func (d *detached) serves(opts ...kgo.Opt) bool {
	_, err := d.client(opts...).SeedBrokers()[0].Request(d.t.Context(), kmsg.NewPtrMetadataRequest())
	return err == nil
}

// err returns the error of a listener that has stopped, or else nil.
func (d *detached) err() error {
	select {
	case err := <-d.ended:
		return err
	default:
		return nil
	}
}

func (d *detached) requireSecured() {
	d.t.Helper()
	require.False(d.t, d.serves())
	require.True(d.t, d.serves(kgo.SASL(scramOf("root", "r00t"))))
}

const loopback = "127.0.0.1"

// onDisk calls fn with the Log in a directory of disk.
func onDisk(t *testing.T, disk *faultdisk.Disk, cfg leat.Config, fn func(log *leat.Log)) {
	seam.Of(&cfg).FS = disk.FS()
	log, err := leat.Open(t.Context(), cfg)
	require.NoError(t, err)
	defer func() { require.NoError(t, log.Close()) }()
	fn(log)
}

func TestStandaloneRemembersAuthentication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, remote, data := faultdisk.New(1), &leat.RemoteConfig{Bucket: leattest.NewBucket()}, leat.Config{Dir: "data"}
		secured := func(log *leat.Log) { serveDetached(t, log, loopback).requireSecured() }
		onDisk(t, disk, leat.Config{Dir: "data", Remote: remote}, func(log *leat.Log) {
			running := serveDetached(t, log, loopback)
			require.NoError(t, accessadmin.SetPassword(t.Context(), running.client(), "shop", "sh0p"))
			require.True(t, running.serves(), "a stored user is no requirement")
			serveDetached(t, log, loopback, leat.WithKafkaAccess(rootAccess))
			running.requireSecured()
			require.NoError(t, log.Checkpoint(t.Context(), "checkpoint"))
		})
		for _, cfg := range []leat.Config{data, {Dir: "data", ReadOnly: true}, {Dir: "checkpoint"}, {Dir: "restored", Remote: remote}} {
			onDisk(t, disk, cfg, secured)
		}

		// One open listener does not withdraw the requirement from the others, although it starts first.
		onDisk(t, disk, data, func(log *leat.Log) {
			open := serveDetached(t, log, loopback, leat.WithKafkaNoAuthentication())
			secured(log)
			require.True(t, open.serves())
		})
		onDisk(t, disk, data, secured)
		onDisk(t, disk, data, func(log *leat.Log) { serveDetached(t, log, loopback, leat.WithKafkaNoAuthentication()) })
		onDisk(t, disk, data, func(log *leat.Log) { require.True(t, serveDetached(t, log, loopback).serves()) })
	})
}

func TestStandaloneAuthenticationNotInheritable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mutual, lax := certtest.New(t).Config(t), rootAccess
		mutual.ClientAuth, lax.Anonymous = tls.RequireAndVerifyClientCert, true
		for name, listeners := range map[string][]leat.KafkaOption{
			"certificates": {leat.WithKafkaTLS(mutual)},
			"static users": {leat.WithKafkaAccess(leat.KafkaAccess{Users: []leat.KafkaUser{rootAccess.Admin}, Rules: []leat.KafkaRule{}})},
			"two policies": {leat.WithKafkaAccess(rootAccess), leat.WithKafkaAccess(lax)},
		} {
			onDisk(t, faultdisk.New(1), leat.Config{Dir: "data"}, func(log *leat.Log) {
				running := serveDetached(t, log, loopback)
				for _, option := range listeners {
					require.NoError(t, serveDetached(t, log, loopback, option).err(), name)
				}
				require.ErrorIs(t, running.err(), leat.ErrAuthenticationRequired, name)
				require.ErrorIs(t, serveDetached(t, log, loopback).err(), leat.ErrAuthenticationRequired, name)
			})
		}
	})
}

// A directory of an earlier release has users, but no stored requirement.
func TestStoredUsersImplyAuthentication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, data := faultdisk.New(1), leat.Config{Dir: "data"}
		var s *store.Store
		seam.Of(&data).StoreOpened = func(opened *store.Store) { s = opened }
		onDisk(t, disk, data, func(log *leat.Log) {
			serveDetached(t, log, loopback, leat.WithKafkaAccess(rootAccess))
			require.NoError(t, s.Update(func(tx *store.Tx) error { return tx.Delete("config/131/authentication/0") }))
		})
		onDisk(t, disk, data, func(log *leat.Log) {
			require.ErrorIs(t, serveDetached(t, log, loopback).err(), leat.ErrAuthenticationRequired)
			require.True(t, serveDetached(t, log, loopback, leat.WithKafkaNoAuthentication()).serves())
		})
	})
}

func TestServeKafkaInheritsFromCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newAccessCluster(t, leat.WithKafkaAccess(rootAccess))
		require.True(t, serveDetached(t, c.Node(1), loopback, leat.WithKafkaNoAuthentication()).serves())
		serveDetached(t, c.Node(1), loopback).requireSecured()
	})
}

// The requirement passes from a cluster to its backup, and on to the cluster that is restored from it.
func TestClusterBackupKeepsAuthentication(t *testing.T) {
	testenv.NeedsCluster(t)
	t.Parallel()
	ctx, addrs, backup := kafkatest.Context(t), addrtest.FreeN(t, 2), filepath.Join(t.TempDir(), "backup")
	run := func(dir string, option leat.KafkaOption, fn func(log *leat.Log)) (open bool) {
		log, err := leat.Open(ctx, leat.Config{Dir: dir, Cluster: &replication.Config{NodeID: 1, RaftAddr: addrs[0], ClientAddr: addrs[1],
			Seeds: map[uint64]string{1: addrs[0]}, Kafka: []leat.KafkaOption{option}, HeartbeatInterval: 100 * time.Millisecond}})
		require.NoError(t, err)
		defer func() { require.NoError(t, log.Close()) }()
		fn(log)
		client, err := kgo.NewClient(kgo.SeedBrokers(addrs[1]))
		require.NoError(t, err)
		defer client.Close()
		_, err = client.SeedBrokers()[0].Request(ctx, kmsg.NewPtrMetadataRequest())
		return err == nil
	}
	require.False(t, run(t.TempDir(), leat.WithKafkaAccess(rootAccess), func(log *leat.Log) { require.NoError(t, log.Checkpoint(ctx, backup)) }))
	require.False(t, run(backup, nil, func(log *leat.Log) {
		client, err := kgo.NewClient(kgo.SeedBrokers(addrs[1]), kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) { return log.DialNode(ctx, addr) }))
		require.NoError(t, err)
		defer client.Close()
		require.NoError(t, client.Ping(ctx), "nodes cannot authenticate to each other")
	}))
	require.True(t, run(backup, leat.WithKafkaNoAuthentication(), func(*leat.Log) {}))
}

func TestTLSAloneOnNetworkAddress(t *testing.T) {
	testenv.NeedsCluster(t)
	synctest.Test(t, func(t *testing.T) {
		alone := certtest.New(t).Config(t)
		alone.ClientAuth = tls.NoClientCert
		mutual := alone.Clone()
		mutual.ClientAuth = tls.RequireAndVerifyClientCert
		for name, c := range map[string]struct {
			tls    *tls.Config
			option leat.KafkaOption
			valid  bool
		}{
			"alone":        {alone, nil, false},
			"certificates": {mutual, nil, true},
			"access":       {alone, leat.WithKafkaAccess(rootAccess), true},
			"waived":       {alone, leat.WithKafkaNoAuthentication(), true},
			"insecure":     {alone, leat.WithKafkaInsecure(), true},
		} {
			options := []leat.KafkaOption{leat.WithKafkaTLS(c.tls), c.option}
			node := replication.Config{NodeID: 1, RaftAddr: "127.0.0.1:7001", ClientAddr: "127.0.0.1:9092", Seeds: map[uint64]string{1: "127.0.0.1:7001"}}
			main, additional := node, node
			main.ClientListen, main.Kafka, main.TLS = ":9092", options[1:], func() (*tls.Config, error) { return c.tls, nil }
			additional.Listeners = []replication.KafkaListener{{Name: "outside", Addr: "10.0.0.1:9094", Kafka: options}}
			for _, err := range []error{
				serveDetached(t, leattest.New(t), "10.0.0.1", options...).err(),
				leat.Config{InMemory: true, Cluster: &main}.Validate(),
				leat.Config{InMemory: true, Cluster: &additional}.Validate(),
			} {
				if c.valid {
					require.NoError(t, err, name)
				} else {
					require.ErrorContains(t, err, "with TLS alone", name)
				}
			}
		}
	})
}

func TestChangedPasswordRemovesAddedCredential(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := serveDetached(t, leattest.New(t), loopback, leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "admin", Password: "old"}}),
			leat.WithKafkaAdvertised("127.0.0.1:9092"))
		accepted := func(user, password string) [2]bool {
			auth := scram.Auth{User: user, Pass: password}
			return [2]bool{d.serves(kgo.SASL(auth.AsSha256Mechanism())), d.serves(kgo.SASL(auth.AsSha512Mechanism()))}
		}
		admin := d.client(kgo.SASL(scram.Auth{User: "admin", Pass: "old"}.AsSha512Mechanism()))
		set := func(user string, m kadm.ScramMechanism, password string) {
			done, err := kadm.NewClient(admin).AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{{User: user, Mechanism: m, Iterations: 4096, Password: password}})
			require.NoError(t, err)
			require.NoError(t, done.Error())
		}
		require.NoError(t, accessadmin.SetPassword(t.Context(), admin, "shop", "old"))
		require.Equal(t, [2]bool{true, true}, accepted("shop", "old"))
		set("shop", kadm.ScramSha512, "new")
		require.Equal(t, [2]bool{false, false}, accepted("shop", "old"))
		set("shop", kadm.ScramSha256, "new")
		set("shop", kadm.ScramSha512, "newer")
		require.Equal(t, [2]bool{true, false}, accepted("shop", "new"), "Kafka's tools have set this credential")

		set("admin", kadm.ScramSha512, "new")
		require.Equal(t, [2]bool{false, false}, accepted("admin", "old"))
		require.Equal(t, [2]bool{false, true}, accepted("admin", "new"))
	})
}
