package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// unsafeName has an escape sequence, line ends, a tab, DEL, a C1 control and a bidirectional override.
const unsafeName = "x\x1b[31m\r\nforged\tcell\x7f\u009b\u202e"

func assertEscaped(t *testing.T, r result, what string) {
	for _, raw := range []string{"\x1b", "\r", "\nforged", "\tcell", "forged ", "\x7f", "\u009b", "\u202e"} {
		assert.NotContains(t, r.stdout+r.stderr, raw, what)
	}
}

// eachString visits the string fields of a response, except for broker addresses.
func eachString(v reflect.Value, path string, visit func(path string, parent, field reflect.Value)) {
	for f, field := range v.Fields() {
		switch field.Interface().(type) {
		case string, *string:
			if f.Name != "Host" || !v.FieldByName("Port").IsValid() {
				visit(path+"."+f.Name, v, field)
			}
		default:
			if field.Kind() == reflect.Slice && field.Type().Elem().Kind() == reflect.Struct {
				for i := range field.Len() {
					eachString(field.Index(i), path+"."+f.Name, visit)
				}
			}
		}
	}
}

// Each command gets an unsafe name as an argument, and in each string of each response in turn.
func TestCommandsEscapeNames(t *testing.T) {
	eachScenario(t, func(t *testing.T, s *scenario) {
		g := s.on(t)
		rewriting := func(visit func(path string, parent, field reflect.Value)) *kafkatest.Proxy {
			p := kafkatest.NewProxy(t, g.addr)
			p.Rewrite(func(req kmsg.Request, resp kmsg.Response) {
				eachString(reflect.ValueOf(resp).Elem(), kmsg.NameForKey(req.Key()), visit)
				if req.Key() == int16(kmsg.JoinGroup) { // an invalid member id is retried at once
					time.Sleep(50 * time.Millisecond)
				}
			})
			return p
		}
		paths := make(chan string, 1000)
		seen := make(map[string]bool)
		s.run(t, testContext(t), g, rewriting(func(path string, _, _ reflect.Value) {
			if !seen[path] {
				seen[path] = true
				paths <- path
			}
		}), newName())

		var runs errgroup.Group
		for i := range len(paths) {
			chosen := <-paths
			if i%testenv.Size(7, 1) != 0 {
				continue
			}
			runs.Go(func() error {
				for _, format := range []string{"--json=false", "--json"} {
					p := rewriting(func(path string, parent, field reflect.Value) {
						if path != chosen {
							return
						}
						if field.Kind() == reflect.Pointer {
							field.Set(reflect.ValueOf(kmsg.StringPtr(unsafeName)))
						} else {
							field.SetString(unsafeName)
						}
						if strings.HasSuffix(path, "ErrorMessage") && parent.FieldByName("ErrorCode").IsValid() {
							parent.FieldByName("ErrorCode").SetInt(int64(kerr.InvalidRequest.Code))
						}
					})
					ctx, flags := shortTimeout(t)
					r := s.run(t, ctx, g, p, newName(), append(flags, format)...)
					if assertEscaped(t, r, chosen+" "+format); r.status != exitOK {
						break // errors are text in either format
					}
				}
				return nil
			})
		}
		require.NoError(t, runs.Wait())
		if strings.Contains(s.line, "NAME") {
			assertEscaped(t, s.run(t, testContext(t), g, kafkatest.NewProxy(t, g.addr), unsafeName), "argument")
		}
	})
}

func TestJSONOfRecordsEscapesControls(t *testing.T) {
	t.Parallel()
	brokers := leattest.ServeKafka(t, withTopicAndTable(t, newLog(t)))
	value := strings.Repeat("é"+unsafeName, 5000) // longer than the buffers of the output
	record, err := json.Marshal(map[string]any{"key": unsafeName, "value": value, "headers": []map[string]string{{"key": unsafeName, "value": unsafeName}}})
	require.NoError(t, err)
	mustLeat(t, string(record), "produce", "rows", "-i", "json", "--brokers", brokers)
	for _, args := range [][]string{
		{"consume", "rows", "-e", "-o", "-1", "--json"}, {"consume", "rows", "-e", "-o", "-1", "--output", "json"},
		{"table", "scan", "rows", "--prefix", "x", "--json"}, {"table", "get", "rows", unsafeName, "--json"},
	} {
		out := mustLeat(t, "", append(args, "--brokers", brokers)...)
		require.True(t, cli.IsSafe(strings.TrimSuffix(out, "\n")), args)
		got := parse[map[string]any](t, out)
		require.True(t, got["key"] == unsafeName && got["value"] == value, args)
	}
}

func TestCompletionOmitsUnsafeNames(t *testing.T) {
	t.Parallel()
	g := withData(t)
	mustLeat(t, "", "group", "reset", unsafeName, "--topic", "orders", "--to-latest", "--execute", "--brokers", g.addr)
	r := leatIn(t, testContext(t), "", "__complete", "group", "describe", "--brokers", g.addr, "")
	require.Contains(t, r.stdout, "idle\n")
	assertEscaped(t, r, "completion")
}

func TestErrorTextKeepsOnlyJoinedLines(t *testing.T) {
	t.Parallel()
	err := fmt.Errorf("a\nb: %w (c\nd)", errors.Join(errors.New("e\nf"), cli.Hintf(errors.New("g"), "h")))
	require.Equal(t, `a\u000ab: e\u000af`+"\n"+`g (c\u000ad)`, errorText(err))
}

func FuzzEscapingWriterKeepsJSON(f *testing.F) {
	f.Add(unsafeName)
	f.Add("é \U000e0001 \\\u0085 \xff")
	f.Fuzz(func(t *testing.T, name string) {
		var out strings.Builder
		require.NoError(t, json.NewEncoder(cli.EscapingWriter{W: &out}).Encode(name))
		require.True(t, cli.IsSafe(strings.TrimSuffix(out.String(), "\n")))
		require.Equal(t, string([]rune(name)), parse[string](t, out.String()))
		require.True(t, cli.IsSafe(cli.Printable(name)))
	})
}

func TestServeEscapesNamesInLog(t *testing.T) {
	t.Setenv("LEAT_ADMIN_PASSWORD", "secret-secret")
	for _, format := range []string{"text", "json"} {
		p, r := startServe(t, "--in-memory", "--admin", "root", "--log-format", format, "--log-level", "debug")
		failLeat(t, exitFailed, "topic", "list", "--brokers", r.Listen, "--sasl-mechanism", "PLAIN", "--user", unsafeName, "--password-file", passwordFile(t, "wrong"))
		require.Zero(t, p.end(t, syscall.SIGTERM))
		require.Contains(t, p.diagnostics(), "forged")
		assertEscaped(t, result{stderr: p.diagnostics()}, format)
	}
}
