package main

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestServeResetsAdminPassword(t *testing.T) {
	t.Parallel()
	dir, lost, fresh := t.TempDir(), passwordFile(t, "lost"), passwordFile(t, "new")
	for _, start := range []struct {
		file, works, fails string
		reset, logged      bool
	}{
		{file: lost, works: lost, fails: fresh},
		{file: fresh, works: fresh, fails: lost, reset: true, logged: true},
		{file: fresh, works: fresh, fails: lost, reset: true},
		{file: lost, works: fresh, fails: lost},
	} {
		args := []string{"--dir", dir, "--admin", "root", "--admin-password-file", start.file}
		if start.reset {
			args = append(args, "--reset-admin-password")
		}
		p, r := startServe(t, args...)
		list := []string{"user", "list", "--brokers", r.Listen, "--user", "root", "--password-file"}
		mustLeat(t, "", append(list, start.works)...)
		require.Contains(t, failLeat(t, exitFailed, append(list, start.fails)...), "SASL_AUTHENTICATION_FAILED")
		require.Equal(t, exitOK, p.end(t, os.Interrupt))
		require.Equal(t, start.logged, strings.Contains(p.diagnostics(), "password was reset"), p.diagnostics())
	}
	require.Contains(t, failLeat(t, exitUsage, "serve", "--in-memory", "--authorize", "--reset-admin-password"), "requires --admin")
}

func TestResetOfUnknownAdminWarns(t *testing.T) {
	t.Parallel()
	for _, reset := range []bool{false, true} {
		p, _ := startServe(t, "--in-memory", "--admin=rot", "--admin-password-file", passwordFile(t, "new"), "--reset-admin-password="+strconv.FormatBool(reset))
		require.Equal(t, exitOK, p.end(t, os.Interrupt))
		require.Equal(t, reset, strings.Contains(p.diagnostics(), "did not exist and was created"), p.diagnostics())
	}
}

func TestResetAdminAppliesToAllNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		access := leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "lost"}}
		c := replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(_ int, cfg *leat.Config) {
			cfg.Cluster = &replication.Config{Kafka: []leat.KafkaOption{leat.WithKafkaAccess(access)}}
		}))
		connect := func(password string) *kgo.Client {
			return kafkatest.Client(t, c.ClientAddrs()[0], kgo.Dialer(c.Dial), kgo.SASL(scram.Auth{User: "root", Pass: password}.AsSha256Mechanism()))
		}
		old := connect("lost")
		require.NoError(t, old.Ping(t.Context()))

		access.Admin.Password, access.ResetAdmin = "new", true
		c.Restart(3)
		time.Sleep(time.Second)
		require.Error(t, old.Ping(t.Context()), "its connection to node 1 is closed")
		require.NoError(t, connect("new").Ping(t.Context()))
	})
}

func TestSetOwnPasswordInACluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		access := leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "0"}, Mechanisms: []string{"SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"}}
		c := replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(_ int, cfg *leat.Config) {
			cfg.Cluster = &replication.Config{Kafka: []leat.KafkaOption{leat.WithKafkaAccess(access)}}
		}))
		var earlier *kgo.Client
		for i, mechanism := range []sasl.Mechanism{
			scram.Auth{User: "root", Pass: "0"}.AsSha256Mechanism(),
			scram.Auth{User: "root", Pass: "1"}.AsSha512Mechanism(),
			plain.Auth{User: "root", Pass: "2"}.AsMechanism(),
			scram.Auth{User: "root", Pass: "3"}.AsSha256Mechanism(),
		} {
			client := kafkatest.Client(t, c.ClientAddrs()[0], kgo.Dialer(c.Dial), kgo.SASL(mechanism))
			require.NoError(t, accessadmin.SetPassword(t.Context(), client, "root", strconv.Itoa(i+1)), mechanism.Name())
			time.Sleep(time.Second)
			if earlier != nil {
				err := accessadmin.SetPassword(t.Context(), earlier, "root", "other")
				require.ErrorIs(t, err, kerr.SaslAuthenticationFailed, "the next change has closed its connection")
			}
			earlier = client
		}
	})
}

func TestClusterBackupIncludesUsers(t *testing.T) {
	t.Parallel()
	root := leat.KafkaUser{Name: "root", Password: "r00t"}
	addr, dir := leattest.ServeKafka(t, newLog(t), leat.WithKafkaAccess(leat.KafkaAccess{Admin: root})), filepath.Join(t.TempDir(), "copy")
	as := func(user, password string, args ...string) []string {
		return append(args, "--brokers", addr, "--user", user, "--password-file", passwordFile(t, password))
	}
	mustLeat(t, "b0b", as("root", "r00t", "user", "set", "bob")...)
	mustLeat(t, "", as("root", "r00t", "acl", "allow", "bob", "describe", "cluster")...)
	mustLeat(t, "", as("root", "r00t", "acl", "allow", "bob", "describe-configs", "cluster")...)
	require.Contains(t, failLeat(t, exitFailed, as("bob", "b0b", "cluster", "backup", dir, "--users")...), "requires the alter ACL on the cluster")
	require.Empty(t, parse[backupResult](t, mustLeat(t, "", as("root", "r00t", "cluster", "backup", dir, "--users", "--json")...)).LeftOut)
	requirePrivate := func() {
		info, err := os.Stat(dir)
		require.NoError(t, err)
		require.True(t, info.Mode().Perm() == 0o700 || runtime.GOOS == "windows", info.Mode())
	}
	requirePrivate()
	require.Contains(t, failLeat(t, exitFailed, as("root", "r00t", "cluster", "backup", dir)...), "would drop; pass --users")
	requirePrivate()

	// The bucket remembers the users if the staging directory is lost.
	url, _ := newDirBucket(t)
	upload := func() []string {
		return as("root", "r00t", "cluster", "backup", filepath.Join(t.TempDir(), "staging"), "--bucket", url)
	}
	mustLeat(t, "", append(upload(), "--users")...)
	for range 2 {
		require.Contains(t, failLeat(t, exitFailed, upload()...), "would drop; pass --users")
	}

	restored, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.NoError(t, err)
	defer func() { require.NoError(t, restored.Close()) }()
	addr = leattest.ServeKafka(t, restored, leat.WithKafkaAccess(leat.KafkaAccess{SuperUsers: []string{"root"}}))
	for _, mechanism := range settings.SASLMechanisms {
		require.Regexp(t, `(?s)bob.*root`, mustLeat(t, "", as("bob", "b0b", "user", "list", "--sasl-mechanism", mechanism)...))
	}

	addr = leattest.ServeKafka(t, newLog(t), leat.WithKafkaAccess(leat.KafkaAccess{SuperUsers: []string{"root"}, Users: []leat.KafkaUser{root}}))
	require.Contains(t, failLeat(t, exitFailed, as("root", "r00t", "cluster", "backup", dir+"2", "--users")...), "do not expose credentials")
}

func TestClusterBackupKeepsUsersOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	in, fail := leatOn(t, leattest.ServeKafka(t, newLog(t), leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, SuperUsers: []string{"ANONYMOUS"}})))
	url, dir := newDirBucket(t)
	fresh := func() string { return filepath.Join(t.TempDir(), "staging") }
	upload := func(staging string) []string { return []string{"cluster", "backup", staging, "--bucket", url} }
	// forget rewrites the newest header as 0.7.0 stores it.
	forget := func() {
		logs, err := filepath.Glob(filepath.Join(dir, "log", "*", "*"))
		require.NoError(t, err)
		data, err := os.ReadFile(logs[0])
		require.NoError(t, err)
		line, _, _ := bytes.Cut(data, []byte("\n"))
		line = regexp.MustCompile(`"access":\[.*?\],`).ReplaceAll(line, nil)
		name := filepath.ToSlash(logs[0][len(dir)+1:])
		sum := crc32.Checksum(append([]byte(name), line...), crc32.MakeTable(crc32.Castagnoli))
		require.NoError(t, os.WriteFile(logs[0], fmt.Appendf(nil, "%s\n%08x\n", line, sum), 0o600))
	}
	outdated, last := fresh(), fresh()
	in("", upload(fresh())...)
	forget()
	in("", upload(outdated)...) // the source has no users
	in("b0b", "user", "set", "bob")
	in("", upload(last)...) // the bucket is known to have none

	forget()
	for _, staging := range []string{fresh(), outdated, outdated} {
		require.Contains(t, fail(exitFailed, upload(staging)...), "may have users")
	}
	in("", upload(last)...)
	forget()
	in("", append(upload(fresh()), "--users")...)
}

func TestClusterBackupKeepsHiddenACLs(t *testing.T) {
	t.Parallel()
	access := leat.KafkaAccess{Anonymous: true, SuperUsers: []string{"ANONYMOUS"}, Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}
	p := kafkatest.NewProxy(t, leattest.ServeKafka(t, newLog(t), leat.WithKafkaAccess(access)))
	in, fail := leatOn(t, p.Addr())
	dir := filepath.Join(t.TempDir(), "copy")
	in("", "acl", "allow", "bob", "read", "topic:t")
	in("", "cluster", "backup", dir)
	p.Rewrite(func(_ kmsg.Request, resp kmsg.Response) {
		if resp, ok := resp.(*kmsg.DescribeACLsResponse); ok {
			resp.ErrorCode, resp.Resources = kerr.SecurityDisabled.Code, nil
		}
	})
	require.Contains(t, fail(exitFailed, "cluster", "backup", dir), "the previous backup has ACLs")
}
