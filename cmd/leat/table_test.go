package main

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient/recordjson"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

const createAccounts = "topic create accounts -p 3 -c cleanup.policy=compact -c leat.table=true"

// withRows has the table accounts, and the topic orders.
func withRows(t *testing.T) target {
	g := target{addr: leattest.ServeKafka(t, newLog(t))}
	g.must(t, "", createAccounts)
	g.must(t, "", "topic create orders")
	g.must(t, "ada:1\nbob:2\nada:3\n", "produce accounts --key-separator :")
	return g
}

// putRows stores alternating keys and values in the table accounts.
func putRows(t *testing.T, log *leat.Log, rows ...string) {
	t.Helper()
	table, err := log.Table(t.Context(), "accounts")
	require.NoError(t, err)
	require.NoError(t, log.Update(t.Context(), func(tx *leat.Tx) error {
		for row := range slices.Chunk(rows, 2) {
			if err := tx.Put(table, []byte(row[0]), []byte(row[1])); err != nil {
				return err
			}
		}
		return nil
	}))
}

// inMemory serves a Log in a testing/synctest bubble, and returns a function that runs commands on it.
func inMemory(t *testing.T, log *leat.Log, options ...leat.KafkaOption) func(args ...string) result {
	addr, dial := leattest.ServeKafkaInMemory(t, log, options...)
	return func(args ...string) result {
		var stdout, stderr bytes.Buffer
		a := newApp(strings.NewReader(""), &stdout, &stderr, func(string) string { return "" })
		a.client.dial = dial
		status := a.run(t.Context(), append(args, "--brokers", addr))
		return result{status, stdout.String(), stderr.String()}
	}
}

func TestTableOutput(t *testing.T) {
	t.Parallel()
	g := withRows(t)
	in, fail := leatOn(t, g.addr)
	in(`{"key":"accounts","value":"{\n}","headers":[{"key":"h","value":"v"}],"timestamp":"2020-01-02T03:04:05.678Z"}
{"key":"","value":""}
{"key_base64":"/wA=","value":"a\tb\u001b[2J"}
{"key":"bob","value":null}
`, "produce", "accounts", "--input", "json")

	require.Equal(t, "3\n", in("", "table", "get", "accounts", "ada"))
	require.Equal(t, "{\n}\n", in("", "table", "get", "accounts", "accounts"))
	require.Equal(t, "\n", in("", "table", "get", "accounts", ""))
	require.Equal(t, "a\tb\x1b[2J", in("", "table", "get", "accounts", "ff00", "--key-encoding", "hex", "--format", "%v"))
	require.Contains(t, in("", "table", "get", "accounts", "/wA=", "--key-encoding", "base64", "--json"), `"key":null,"key_base64":"/wA="`)
	line := in("", "table", "get", "accounts", "accounts", "--json")
	require.Contains(t, line, `"timestamp":"2020-01-02T03:04:05.678Z","key":"accounts","value":"{\n}","headers":[{"key":"h","value":"v"}]}`)
	require.Contains(t, in("", "consume", "accounts", "--json", "--exit-at-end"), line, "the partition and the offset are the record's")
	require.Equal(t, "leat table get: topic \"accounts\": no row with the key \"bob\"\n", fail(exitNoRow, "table", "get", "accounts", "bob"))

	require.Equal(t, "\t\naccounts\t\"{\\n}\"\nada\t3\n\"\\xff\\x00\"\t\"a\\tb\\x1b[2J\"\n", in("", "table", "scan", "accounts"))
	require.Equal(t, "616461\t3\n", in("", "table", "scan", "accounts", "--key-encoding", "hex", "--prefix", "61", "--reverse", "-n", "1"))
	require.Empty(t, in("", "table", "scan", "accounts", "--prefix", "z", "--json"))
}

func TestTableErrors(t *testing.T) {
	t.Parallel()
	g := withRows(t)
	_, fail := leatOn(t, g.addr)
	for line, want := range map[string]string{
		"get accounts":                               "accepts 2 arg(s)",
		"get accounts a --key-encoding utf8":         "must be auto, text, hex or base64",
		"get accounts xy --key-encoding hex":         `key "xy" is not valid hex`,
		"get accounts a --json --format %v":          "mutually exclusive",
		"scan accounts --limit -1":                   "must not be negative",
		"scan accounts --from b --to a":              "--from must not be above --to",
		"scan accounts --to a --key-encoding base64": `--to "a" is not valid base64`,
	} {
		require.Contains(t, fail(exitUsage, strings.Fields("table "+line)...), want)
	}

	_, kafka := fakeKafka(t, kfake.NumBrokers(2), kfake.SeedTopics(1, "accounts"))
	earlier := kafkatest.NewProxy(t, g.addr) // an earlier version ignores the request's field
	earlier.Rewrite(func(_ kmsg.Request, resp kmsg.Response) {
		if resp, ok := resp.(*kmsg.DescribeProducersResponse); ok {
			resp.UnknownTags = kmsg.Tags{}
		}
	})
	for _, command := range []string{"table get %s ada", "table scan %s"} {
		on := func(topic string) []string { return strings.Fields(fmt.Sprintf(command, topic)) }
		require.Contains(t, fail(exitFailed, on("orders")...), `topic "orders": the topic is not a table`)
		require.Contains(t, fail(exitFailed, on("missing")...), "UNKNOWN_TOPIC_OR_PARTITION")
		for _, brokers := range []string{kafka, earlier.Addr()} {
			require.Contains(t, failLeat(t, exitFailed, append(on("accounts"), "--brokers", brokers)...), "not leat, or an earlier version")
		}
	}
}

// checkTableModel compares random gets and scans with a map, between random writes. Keys are short
// and include the extreme bytes.
func checkTableModel(t *testing.T, log *leat.Log, run func(args ...string) result) {
	rng := rand.New(rand.NewPCG(testenv.Seed(), 1))
	randomKey := func() string {
		key := make([]byte, rng.IntN(4))
		for i := range key {
			key[i] = "\x00a\xff"[rng.IntN(3)]
		}
		return string(key)
	}
	inHex := func(key string) string { return hex.EncodeToString([]byte(key)) }
	table, err := log.Table(t.Context(), "accounts")
	require.NoError(t, err)
	model := make(map[string]string)
	for iteration := range testenv.Size(12, 200) {
		for i := range 3 {
			key := randomKey()
			model[key] = fmt.Sprint(iteration, ".", i)
			putRows(t, log, key, model[key])
		}
		deleted := randomKey()
		delete(model, deleted)
		require.NoError(t, log.Update(t.Context(), func(tx *leat.Tx) error { return tx.Delete(table, []byte(deleted)) }))

		key := randomKey()
		got := run("table", "get", "accounts", inHex(key), "--key-encoding", "hex")
		if value, ok := model[key]; ok {
			require.Equal(t, result{exitOK, value + "\n", ""}, got)
		} else {
			require.Equal(t, exitNoRow, got.status, got.stderr)
		}

		prefix, from, to, reverse, limit := randomKey(), randomKey(), randomKey(), rng.IntN(2) == 0, rng.IntN(2)*rng.IntN(6)
		if prefix = prefix[:len(prefix)/2]; iteration%3 == 0 {
			prefix, from, to = "", "", ""
		} else if to != "" && from > to {
			from, to = to, from
		}
		for _, bound := range []*string{&from, &to} {
			if *bound != "" {
				*bound = prefix + *bound
			}
		}
		var want []string
		for _, key := range slices.Sorted(maps.Keys(model)) {
			if strings.HasPrefix(key, prefix) && key >= from && (to == "" || key < to) {
				want = append(want, inHex(key)+"\t"+model[key]+"\n")
			}
		}
		if reverse {
			slices.Reverse(want)
		}
		if limit > 0 {
			want = want[:min(limit, len(want))]
		}
		args := []string{"table", "scan", "accounts", "--key-encoding", "hex", "--prefix", inHex(prefix), "--from", inHex(from), "--to", inHex(to),
			fmt.Sprint("--reverse=", reverse), fmt.Sprint("--limit=", limit)}
		require.Equal(t, result{exitOK, strings.Join(want, ""), ""}, run(args...), "%q", args)
	}
}

// A page holds two rows.
func TestTableModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := newLog(t)
		run := inMemory(t, log, leat.WithKafkaLimits(leat.KafkaLimits{FetchBytes: 100}))
		require.Zero(t, run(strings.Fields(createAccounts)...).status)
		checkTableModel(t, log, run)
	})
}

// Each partition has two replicas, so the seed broker lacks some.
func TestTableInCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t)
		c.must("", strings.Fields(createAccounts)...)
		checkTableModel(t, c.Node(2), func(args ...string) result { return c.run("", args...) })

		c.must("", "topic", "create", "replicated", "-r", "3", "-c", "cleanup.policy=compact", "-c", "leat.table=true")
		c.must("ada:1\n", "produce", "replicated", "--key-separator", ":")
		c.Cut(1, 2)
		c.Cut(1, 3)
		require.Equal(t, "1\n", c.must("", "table", "get", "replicated", "ada"), "another node serves the row")
		c.Cut(2, 3)
		time.Sleep(3 * time.Second)
		for _, command := range []string{"table get replicated bob", "table scan replicated"} {
			require.Contains(t, c.fail(strings.Fields(command+" --timeout 3s")...), "LEADER_NOT_AVAILABLE", "without a quorum, a row is unknown")
		}
	})
}

func TestTableAccess(t *testing.T) {
	t.Parallel()
	root := withAccess(t)
	root.must(t, "", createAccounts)
	root.must(t, "ada:1\n", "produce accounts --key-separator :")
	root.must(t, "", "acl allow shop describe,write topic:accounts")
	shop := []string{"--brokers", root.addr, "--user", "shop", "--password-file", passwordFile(t, "secret")}
	for _, line := range []string{"table get accounts ada", "table get accounts bob", "table scan accounts", "table scan missing"} {
		require.Contains(t, failLeat(t, exitFailed, append(strings.Fields(line), shop...)...), "TOPIC_AUTHORIZATION_FAILED")
	}
	root.must(t, "", "acl allow shop read topic:accounts")
	require.Equal(t, "ada\t1\n", mustLeat(t, "", append([]string{"table", "scan", "accounts"}, shop...)...))
}

func TestTableQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := newLog(t)
		run := inMemory(t, log)
		require.Zero(t, run(strings.Fields(createAccounts)...).status)
		value := strings.Repeat("v", 50<<10)
		putRows(t, log, "a", value, "b", value, "c", value)
		require.Zero(t, run("quota", "set", "--default-client", "--consume", "1KiB").status)

		begun := time.Now()
		scan := run("table", "scan", "accounts", "--json")
		require.Zero(t, scan.status, "the throttle time does not count against --timeout: %s", scan.stderr)
		require.Greater(t, time.Since(begun), time.Minute)
		var keys string
		for line := range strings.Lines(scan.stdout) {
			r, err := recordjson.Parse([]byte(line))
			require.NoError(t, err)
			keys += string(r.Key)
		}
		require.Equal(t, "abc", keys)

		get := run("table", "get", "accounts", "a")
		require.Equal(t, exitFailed, get.status, "a new connection does not escape the quota")
		require.Contains(t, get.stderr, "THROTTLING_QUOTA_EXCEEDED")
		get = run("table", "get", "accounts", "a", "--timeout", "5m")
		require.Zero(t, get.status)
		require.Equal(t, value+"\n", get.stdout)
		require.Regexp(t, "^warning: still waiting: .* exceeded its quota", get.stderr)
	})
}
