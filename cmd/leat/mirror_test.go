package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// mirrorSides are the brokers of a source and a target.
type mirrorSides struct {
	t              *testing.T
	source, target *leat.Log
	dial           func(ctx context.Context, network, addr string) (net.Conn, error)
}

const mirrorSource, mirrorTarget = "127.0.0.1:1", "127.0.0.1:2"

// withMirrorSides runs a test in a bubble, with an in-memory network. The source has three records in the topic sales.
func withMirrorSides(t *testing.T, test func(t *testing.T, m mirrorSides)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		host := faultnet.New(1).Node("127.0.0.1")
		m := mirrorSides{t, newLog(t), newLog(t), func(ctx context.Context, _, addr string) (net.Conn, error) { return host.Dial(ctx, addr) }}
		var serving sync.WaitGroup
		for addr, log := range map[string]*leat.Log{mirrorSource: m.source, mirrorTarget: m.target} {
			ln, err := host.Listen(addr)
			require.NoError(t, err)
			serving.Go(func() { assert.NoError(t, log.ServeKafka(t.Context(), ln)) })
		}
		t.Cleanup(serving.Wait)
		m.must(mirrorSource, "a\nb\nc\n", "produce sales --create")
		test(t, m)
	})
}

func (m mirrorSides) run(brokers, stdin, line string) result {
	var stdout, stderr bytes.Buffer
	a := newApp(strings.NewReader(stdin), &stdout, &stderr, env{brokersEnv: brokers}.get)
	a.client.dial = m.dial
	status := a.run(testContext(m.t), strings.Fields(line))
	return result{status, stdout.String(), stderr.String()}
}

func (m mirrorSides) must(brokers, stdin, line string) string {
	m.t.Helper()
	r := m.run(brokers, stdin, line)
	require.Zero(m.t, r.status, "leat %s: %s", line, r.stderr)
	return r.stdout
}

// mirror runs a subcommand of mirror, which must exit with status.
func (m mirrorSides) mirror(status int, line string) result {
	m.t.Helper()
	r := m.run(mirrorSource, "", "mirror "+line+" --target-brokers "+mirrorTarget)
	require.Equal(m.t, status, r.status, "leat mirror %s: %s%s", line, r.stdout, r.stderr)
	return r
}

func (m mirrorSides) deleteRecords(log *leat.Log, name string, before leat.Offset) {
	topic, err := log.Topic(m.t.Context(), name)
	require.NoError(m.t, err)
	p, err := topic.Partition(0)
	require.NoError(m.t, err)
	require.NoError(m.t, p.DeleteRecords(m.t.Context(), before))
}

func TestMirrorRunToEnd(t *testing.T) {
	withMirrorSides(t, func(t *testing.T, m mirrorSides) {
		const run = "run m --topic sales=all --exactly-once --exit-at-end"
		require.Contains(t, m.mirror(exitOK, run).stdout, "copied 3 records")
		m.must(mirrorSource, "d\n", "produce sales")
		got := parse[mirrorResult](t, m.mirror(exitOK, run+" --json").stdout)
		require.Equal(t, mirrorResult{Records: 1, Bytes: got.Bytes, Seconds: got.Seconds}, got)
		require.Positive(t, got.Bytes)
		require.Contains(t, m.mirror(exitOK, run).stdout, "copied 0 records")
		require.Equal(t, "a\nb\nc\nd\n", m.must(mirrorTarget, "", "consume all --exit-at-end"))

		back := m.must(mirrorTarget, "", "mirror run back --topic all=sales --exit-at-end --target-brokers "+mirrorSource)
		require.Contains(t, back, "skipped 4 records that came from the target")
	})
}

func TestMirrorRunLogsProgress(t *testing.T) {
	withMirrorSides(t, func(t *testing.T, m mirrorSides) {
		m.must(mirrorSource, strings.Repeat(strings.Repeat("x", 1000)+"\n", 30), "produce sales")
		r := m.mirror(exitOK, "run m --topic sales --bytes-per-second 1KiB --exit-at-end")
		require.Regexp(t, `msg="mirror: progress" mirror=m records=\d+ bytes=\d+ lag=[1-9]`, r.stderr)
		require.Contains(t, r.stdout, "copied 33 records")
	})
}

func TestMirrorRunFailures(t *testing.T) {
	withMirrorSides(t, func(t *testing.T, m mirrorSides) {
		require.Regexp(t, `leat mirror run: .*source topic "none".* does not exist`, m.mirror(exitFailed, "run m --topic none --exit-at-end").stderr)

		r := m.run(mirrorSource, "", "mirror run m --topic sales --exit-at-end --target-brokers 127.0.0.1:3")
		require.Equal(t, exitFailed, r.status)
		require.Regexp(t, "target: cannot reach a broker at 127.0.0.1:3.*\nhint: check --target-brokers", r.stderr)

		r = m.run(mirrorSource, "", "mirror run m --topic sales --exit-at-end --target-brokers "+mirrorSource)
		require.Equal(t, exitFailed, r.status)
		require.Contains(t, r.stderr, "it is the source topic")

		m.must(mirrorTarget, "", "topic create sales --config message.timestamp.before.max.ms=3600000")
		p, err := m.source.NewProducer()
		require.NoError(t, err)
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "sales", Value: []byte("old"), Timestamp: time.Now().Add(-2 * time.Hour)})
		require.NoError(t, err)
		r = m.mirror(exitFailed, "run m --topic sales --exit-at-end --json")
		require.Regexp(t, "leat mirror run: .*record sales/0@3 cannot be copied", r.stderr)
		require.Empty(t, r.stdout)
		require.Equal(t, "a\nb\nc\n", m.must(mirrorTarget, "", "consume sales --exit-at-end"))

		m.must(mirrorTarget, "", "topic delete sales")
		require.Contains(t, m.mirror(exitFailed, "run m --topic sales --exit-at-end").stderr, `hint: choose where to resume with "leat group reset leat-mirror.m"`)
	})
}

func TestMirrorRunLostRecords(t *testing.T) {
	withMirrorSides(t, func(t *testing.T, m mirrorSides) {
		const run = "run m --topic sales --exit-at-end --json"
		m.mirror(exitOK, run)
		m.must(mirrorSource, "d\ne\nf\n", "produce sales")
		m.deleteRecords(m.source, "sales", 5)

		r := m.mirror(exitFailed, run)
		require.EqualValues(t, 2, parse[mirrorResult](t, r.stdout).Lost)
		require.Contains(t, r.stderr, "2 offsets were deleted from the source before they were copied")
		hint := regexp.MustCompile(`hint: .*"leat (.*)"`).FindStringSubmatch(m.mirror(exitFailed, run).stderr)
		require.NotNil(t, hint)
		m.must(mirrorSource, "", hint[1])
		m.mirror(exitOK, run)
		require.Equal(t, "a\nb\nc\nf\n", m.must(mirrorTarget, "", "consume sales --exit-at-end"))
	})
}

func TestMirrorTargetRetention(t *testing.T) {
	withMirrorSides(t, func(t *testing.T, m mirrorSides) {
		const run = "run m --topic sales --exit-at-end"
		m.must(mirrorTarget, "", "topic create sales --config retention.bytes=1")
		require.Regexp(t, `hint: .*--ignore-target-retention`, m.mirror(exitFailed, run).stderr)
		require.Contains(t, m.mirror(exitOK, run+" --ignore-target-retention").stdout, "copied 2 records")
	})
}

func TestMirrorGroups(t *testing.T) {
	withMirrorSides(t, func(t *testing.T, m mirrorSides) {
		require.Contains(t, m.mirror(exitFailed, "groups m billing").stderr, `group "leat-mirror.m" has no offsets`)
		m.must(mirrorTarget, "x\ny\n", "produce all --create")
		m.deleteRecords(m.target, "all", 2) // the offsets now differ by 2
		m.mirror(exitOK, "run m --topic sales=all --exit-at-end")
		m.must(mirrorSource, "", "group reset billing --topic sales --to-offset 1 --execute")
		m.must(mirrorSource, "", "group reset m --topic sales --to-latest --execute") // has the mirror's name
		require.Equal(t, []translatedOffset{{"billing", "all", 0, 3}, {"m", "all", 0, 5}},
			parse[[]translatedOffset](t, m.mirror(exitOK, "groups m billing m --json").stdout))
		require.Regexp(t, `GROUP +TOPIC +PARTITION +OFFSET\nbilling +all +0 +3\n`, m.mirror(exitOK, "groups m billing --topic sales=all").stdout)
		require.Contains(t, m.mirror(exitFailed, "groups m nobody").stderr, "no committed offset")

		m.must(mirrorTarget, "", "group reset billing --topic all --to-latest --execute")
		require.Regexp(t, `(?s)all/0@5 instead of 3.*hint: .*--rewind`, m.mirror(exitFailed, "groups m billing").stderr)
		require.Regexp(t, `billing +all +0 +3\n`, m.mirror(exitOK, "groups m billing --rewind").stdout)

		m.must(mirrorSource, "d\n", "produce sales")
		m.must(mirrorSource, "", "group reset billing --topic sales --to-latest --execute")
		require.Contains(t, m.mirror(exitFailed, "groups m billing").stderr, "hint: let the mirror catch up")

		m.must(mirrorSource, "", "group reset leat-mirror.m --topic sales --to-latest --execute")
		require.Contains(t, m.mirror(exitFailed, "groups m billing").stderr, `does not name the target of topic "sales"`)

		require.Regexp(t, "^sales\n:", m.must(mirrorSource, "", "__complete mirror run m --topic sa"))
		require.Regexp(t, "^billing\n:", m.must(mirrorSource, "", "__complete mirror groups m bi"))
	})
}

func TestMirrorUsageErrors(t *testing.T) {
	withMirrorSides(t, func(t *testing.T, m mirrorSides) {
		noServers, odd := testenv.File(t, "hub.properties", "acks=all"), filepath.Join(t.TempDir(), "my--user", "LEAT_PASSWORD")
		const run, target = "run m --topic sales ", " --target-brokers " + mirrorTarget
		for line, want := range map[string]string{
			"run --topic sales" + target:                          "accepts 1 arg",
			"run m" + target:                                      "--topic is required",
			"run a/b --topic sales" + target:                      `name "a/b" must have`,
			"run m --topic sales=" + target:                       "must be SOURCE or SOURCE=TARGET",
			"run m --topic a=b,a=c" + target:                      "has the targets b and c",
			"run m --topic a=c,b=c --exactly-once" + target:       "have the same target",
			"groups m" + target:                                   "requires at least 2",
			"groups m billing":                                    "--target-brokers or --target-config is required",
			run:                                                   "--target-brokers or --target-config is required",
			run + "--delete-after 0" + target:                     "--delete-after must be positive",
			run + "--poll-interval 1h" + target:                   "--poll-interval must",
			run + "--bytes-per-second -1" + target:                "--bytes-per-second",
			run + "--metrics 0.0.0.0:0" + target:                  "hint: set --insecure",
			run + "--metrics nowhere" + target:                    "must have the form host:port",
			run + "--target-config " + noServers:                  "--target-config " + noServers + " has no bootstrap.servers",
			run + "--target-config " + odd:                        "--target-config: config file: open " + odd + ":",
			run + "--target-user u" + target:                      "--target-user u requires a password: use --target-password-file, or set LEAT_TARGET_PASSWORD",
			run + "--target-tls-cert c.pem" + target:              "--target-tls-cert and --target-tls-key must be given together",
			run + "--target-token-file " + odd + target:           "--target-token-file: open " + odd + ":",
			run + "--target-sasl-mechanism PLAIN" + target:        "--target-sasl-mechanism require --target-user",
			run + "--user u --target-user u" + target:             ": --user u requires a password",
			run + "--target-config " + testenv.File(t, "e", "\n"): "or set --target-brokers",
		} {
			r := m.run(mirrorSource, "", "mirror "+line)
			status := exitUsage
			if strings.Contains(line, odd) { // the file is missing
				status = exitFailed
			}
			assert.Equal(t, status, r.status, "%s: %s", line, r.stderr)
			assert.Contains(t, r.stderr, want, line)
		}
		require.Equal(t, "[]\n", m.must(mirrorTarget, "", "topic list --json"))
	})
}

// securedSide is a broker with its own CA and user, which records who tries to authenticate.
type securedSide struct {
	addr, ca, user, password string

	mu   sync.Mutex
	seen map[string]bool // users and passwords
}

func newSecuredSide(t *testing.T, log *leat.Log, user string) *securedSide {
	authority := certtest.New(t)
	cert, _, _ := authority.Sign(t)
	s := &securedSide{ca: testenv.File(t, "ca.pem", string(authority.PEM)), user: user, password: user + "-secret", seen: make(map[string]bool)}
	s.addr = leattest.ServeKafka(t, log, leat.WithKafkaTLS(&tls.Config{Certificates: []tls.Certificate{cert}}),
		leat.WithKafkaAccess(leat.KafkaAccess{SuperUsers: []string{user}, Login: func(_ context.Context, l leat.KafkaLogin) (leat.KafkaIdentity, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.seen[l.User], s.seen[l.Password] = true, true; l.Password != s.password {
				return leat.KafkaIdentity{}, fmt.Errorf("wrong password of %s", l.User)
			}
			return leat.KafkaIdentity{User: l.User}, nil
		}}))
	return s
}

func (s *securedSide) hasSeen(other *securedSide) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seen[other.user] || s.seen[other.password]
}

func (s *securedSide) properties(t *testing.T) string {
	return testenv.File(t, "client.properties", fmt.Sprintf("bootstrap.servers=%s\nsecurity.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location=%s\n"+
		"sasl.mechanism=PLAIN\n%susername=%q password=%q;\n", s.addr, filepath.ToSlash(s.ca), plainJAAS, s.user, s.password))
}

func TestMirrorKeepsCredentialsApart(t *testing.T) {
	t.Parallel()
	source, target := newSecuredSide(t, newLog(t), "edge"), newSecuredSide(t, newLog(t), "hub")
	sourceFile, targetFile := source.properties(t), target.properties(t)
	mustLeat(t, "a\n", "produce", "sales", "--create", "--command-config", sourceFile)
	e := env{brokersEnv: source.addr, userEnv: source.user, passwordEnv: source.password}
	run := func(name string, status int, args ...string) string {
		t.Helper()
		r := e.run(t, append([]string{"mirror", "run", name, "--topic", "sales", "--exit-at-end", "--tls-ca", source.ca, "--sasl-mechanism", "PLAIN"}, args...)...)
		require.Equal(t, status, r.status, "%q: %s", args, r.stderr)
		require.NotContains(t, r.stderr, "-secret")
		return r.stderr
	}
	to := func(args ...string) []string {
		return append([]string{"--target-brokers", target.addr, "--target-tls-ca", target.ca}, args...)
	}
	as := func(user string, args ...string) []string {
		return to(append(args, "--target-user", user, "--target-sasl-mechanism", "PLAIN")...)
	}

	require.Contains(t, run("m", exitFailed, to()...), "SASL (--target-user)")
	require.Contains(t, run("m", exitUsage, as("hub")...), "set LEAT_TARGET_PASSWORD")
	require.Contains(t, run("m", exitFailed, "--target-brokers", target.addr, "--target-tls"), "hint: set --target-tls-ca")
	wrong := passwordFile(t, "wrong")
	require.Contains(t, run("m", exitFailed, as("hub", "--target-password-file", wrong)...), "hint: check --target-user and --target-password-file")
	require.Contains(t, run("m", exitFailed, "--password-file", wrong, "--target-config", targetFile), "hint: check --user and --password-file")

	run("flags", exitOK, as("hub", "--target-password-file", passwordFile(t, target.password))...)
	e[targetPasswordEnv] = target.password
	run("variable", exitOK, as("hub")...)
	require.Regexp(t, `leat mirror run: .*target .*AUTHORIZATION_FAILED.*\nhint: .* --target-user on the target`, run("m", exitFailed, as("guest")...))
	mustLeat(t, "", "mirror", "run", "files", "--topic", "sales", "--exit-at-end", "--command-config", sourceFile, "--target-config", targetFile)
	require.Equal(t, "a\na\na\n", mustLeat(t, "", "consume", "sales", "--exit-at-end", "--command-config", targetFile))

	mustLeat(t, "", "group", "reset", "billing", "--topic", "sales", "--to-earliest", "--execute", "--command-config", sourceFile)
	require.Contains(t, mustLeat(t, "", "mirror", "groups", "files", "billing", "--command-config", sourceFile, "--target-config", targetFile), "billing")
	require.False(t, target.hasSeen(source))
	require.False(t, source.hasSeen(target))
}

func TestMirrorProcessServesMetricsUntilSIGTERM(t *testing.T) {
	t.Parallel()
	source, target := leattest.ServeKafka(t, newLog(t)), leattest.ServeKafka(t, newLog(t))
	mustLeat(t, "a\nb\n", "produce", "sales", "--create", "--brokers", source)
	p := &child{cmd: exec.Command(os.Args[0], "mirror", "run", "m", "--topic", "sales", "--brokers", source, "--target-brokers", target, "--metrics", "127.0.0.1:0")}
	p.cmd.Env, p.cmd.Stderr = append(os.Environ(), asProgramEnv+"=1"), p
	require.NoError(t, p.cmd.Start())
	defer func() {
		require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
		require.Regexp(t, `leat-mirror.m +.*Empty`, mustLeat(t, "", "group", "list", "--brokers", source), "the mirror leaves its group")
	}()

	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		url := regexp.MustCompile(`http://\S+/metrics`).FindString(p.diagnostics())
		require.NotEmpty(c, url, p.diagnostics())
		resp, err := client.Get(url)
		require.NoError(c, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		require.NoError(c, err)
		require.Contains(c, string(body), "leat_mirror_records_total{mirror=\"m\"} 2\n")
	}, time.Minute, 50*time.Millisecond)
}
