package main

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/internal/test/registrytest"
	"github.com/leatlog/leat/leattest"
)

// produceFramed creates the table t, with an Avro key and Protobuf value, and then a text key and JSON Schema value.
func produceFramed(t *testing.T, brokers string) {
	framed, b64 := registrytest.Records(t), base64.StdEncoding.EncodeToString
	mustLeat(t, "", "topic", "create", "t", "--partitions", "1", "--config", "cleanup.policy=compact", "--config", "leat.table=true", "--brokers", brokers)
	mustLeat(t, fmt.Sprintf(`{"key_base64":%q,"value_base64":%q}`+"\n"+`{"key":"k","value_base64":%q}`, b64(framed["avro-key"]), b64(framed["protobuf-nested"]), b64(framed["json"])),
		"produce", "t", "--input", "json", "--brokers", brokers)
}

// startSecureRegistry serves the schemas over https to ada:secret, and returns its URL and the file of its CA.
func startSecureRegistry(t *testing.T) (url, ca string) {
	schemas := registrytest.Handler(t)
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "ada" || password != "secret" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		schemas.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	ca = filepath.Join(t.TempDir(), "ca.pem")
	require.NoError(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}), 0o600))
	return s.URL, ca
}

func TestDecode(t *testing.T) {
	t.Parallel()
	brokers := leattest.ServeKafka(t, leattest.New(t))
	produceFramed(t, brokers)
	url, ca := startSecureRegistry(t)
	run := func(env map[string]string, args string) result {
		var stdout, stderr bytes.Buffer
		status := newApp(nil, &stdout, &stderr, func(name string) string { return env[name] }).run(testContext(t), append(strings.Fields(args), "--brokers", brokers))
		require.NotContains(t, stdout.String()+stderr.String(), "secret", args)
		return result{status, stdout.String(), stderr.String()}
	}
	const parcel, order = `{"state":"SENT","code":"/wA="}`, `{"id":1003,"customer":{"name":"edsger"}}`
	framed := registrytest.Records(t)
	env := map[string]string{"LEAT_SCHEMA_REGISTRY": url, "LEAT_SCHEMA_REGISTRY_CA": ca, "LEAT_SCHEMA_REGISTRY_AUTH": "ada:secret"}
	for args, want := range map[string]string{
		"consume t -e":                                       string(framed["protobuf-nested"]) + "\n" + string(framed["json"]) + "\n",
		"consume t -e --json":                                run(nil, "consume t -e --json").stdout,
		"consume t -e --format %I/%i,":                       "4/9,-1/7,",
		"consume t -e --decode":                              parcel + "\n" + order + "\n",
		"consume t -n 1 --decode --format %I%k%i%v%K":        `4"order-1001"9` + parcel + "12",
		"consume t -n 1 --schema-registry " + url:            parcel + "\n",
		"table get t k --decode":                             order + "\n",
		"table scan t -n 1 --decode":                         `"order-1001"` + "\t" + parcel + "\n",
		"table scan t --from 6b --key-encoding hex --decode": "6b\t" + order + "\n",
	} {
		require.Equal(t, result{stdout: want}, run(env, args), args)
	}
	require.Contains(t, run(env, "consume t -n 1 --decode --json").stdout,
		`"key_schema_id":4,"key_decoded":"order-1001","value_schema_id":9,"value_decoded":`+parcel+`,"key":"\u0000`)

	// Without schemas, the bytes and the reason are printed.
	wrong := map[string]string{"LEAT_SCHEMA_REGISTRY": strings.Replace(url, "//", "//ada:secret2@", 1), "LEAT_SCHEMA_REGISTRY_CA": ca}
	for reason, env := range map[string]map[string]string{"no schema registry is set": nil, "authentication failed": wrong} {
		r := run(env, "consume t -e --decode")
		require.Zero(t, r.status)
		require.Equal(t, string(framed["protobuf-nested"])+"\n"+order+"\n", r.stdout)
		require.Regexp(t, `topic "t" partition 0 offset 0: printing the value as bytes: .* schema id 9: .*`+reason, r.stderr)
		var line struct {
			ID    int    `json:"value_schema_id"`
			Error string `json:"value_error"`
			Bytes []byte `json:"value_base64"`
		}
		require.NoError(t, json.Unmarshal([]byte(run(env, "consume t -n 1 --decode --json").stdout), &line))
		require.Equal(t, 9, line.ID)
		require.Contains(t, line.Error, reason)
		require.Equal(t, framed["protobuf-nested"], line.Bytes)
	}

	require.Contains(t, run(wrong, "consume --help").stdout, "LEAT_SCHEMA_REGISTRY_AUTH")
	for args, want := range map[string]string{
		"--schema-registry ada:secret@host":                         "must have the form",
		"--schema-registry-ca " + ca:                                "requires --schema-registry with an https URL",
		"--schema-registry " + url + " --schema-registry-ca doc.go": "has no PEM certificate",
	} {
		r := run(nil, "consume t -e "+args)
		require.Equal(t, exitUsage, r.status)
		require.Contains(t, r.stderr, want)
	}
}

func TestConsoleDecodes(t *testing.T) {
	t.Parallel()
	url, ca := startSecureRegistry(t)
	url = strings.Replace(url, "//", "//ada:secret@", 1)
	config := filepath.Join(t.TempDir(), "leat.yaml")
	require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, "in-memory: true\nconsole: 127.0.0.1:0\nschema-registry: %q\nschema-registry-ca: %q\n", url, ca), 0o600))
	require.Contains(t, mustLeat(t, "", "serve", "--config", config, "--check"), "https://REDACTED@")
	require.NotContains(t, failLeat(t, exitUsage, "serve", "--in-memory", "--check", "--schema-registry", "http://ada:1/secret@host"), "secret")

	p, r := startServe(t, "--config", config)
	produceFramed(t, r.Listen)
	other := startProcess(t, "console", "--json", "--brokers", r.Listen, "--listen", "127.0.0.1:0", "--schema-registry", url, "--schema-registry-ca", ca)
	var at serve.Ready
	require.NoError(t, json.Unmarshal([]byte(other.ready), &at))
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for _, home := range []string{r.Console, at.Console} {
		_, body := get(t, client, home+"table?topic=t")
		require.Contains(t, body, "SENT")
	}
	for _, one := range []*child{other, p} {
		require.Zero(t, one.end(t, syscall.SIGTERM), one.diagnostics())
		require.NotContains(t, one.diagnostics(), "secret")
	}
}
