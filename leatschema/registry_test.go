package leatschema

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/registrytest"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// open returns a client whose timeout only catches a hang.
func open(t testing.TB, url string, opts ...Option) *Registry {
	r, err := Open(url, append(opts, WithTimeout(5*time.Minute))...)
	require.NoError(t, err)
	t.Cleanup(r.Close)
	return r
}

// openInMemory returns a client of a handler that works in a testing/synctest bubble, and a count of its requests.
func openInMemory(t testing.TB, h http.HandlerFunc) (*Registry, *atomic.Int64) {
	host := faultnet.New(1).Node("127.0.0.1")
	ln, err := host.Listen("127.0.0.1:8081")
	require.NoError(t, err)
	requests := new(atomic.Int64)
	s := &httptest.Server{Listener: ln, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		h(w, r)
	})}}
	s.Start()
	t.Cleanup(s.Close)
	r := open(t, s.URL)
	r.client.transport.DialContext = func(ctx context.Context, _, addr string) (net.Conn, error) { return host.Dial(ctx, addr) }
	return r, requests
}

// serving responds to every request with one schema.
func serving(format, text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(document{Type: format, Text: text})
	}
}

func decodeFramed(ctx context.Context, r *Registry, b []byte) (string, error) {
	text, err := r.Decode(ctx, int32(binary.BigEndian.Uint32(b[1:])), b[5:])
	return string(text), err
}

func TestDecodeRecordsOfConfluentSerializers(t *testing.T) {
	want := map[string]string{
		"avro": `{"id":1001,"customer":{"name":"ada","address":{"city":"Paris"}},"placed":"2026-05-04T13:30:00.25Z","total":59.90,"note":null,"items":[{"name":"lamp","count":2}]}`,
		"avro-markup": `{"id":1002,"customer":{"name":"grace","address":{"city":"Oslo"}},"placed":"2026-05-04T13:30:00.25Z","total":-0.05,` +
			`"note":"<script>window.hit = \"1\"</script>\u001b","items":[]}`,
		"avro-key":   `"order-1001"`,
		"avro-bytes": `"AQIDBA=="`,
		"avro-types": `{"day":"2026-05-04","time":"13:30:00.25","local":"2026-05-04T13:30:00.25","uuid":"00000000-0000-0000-0000-00000000002a","state":"SENT",` +
			`"code":"/wA=","ratio":0.1,"limit":"Infinity","tags":{"z":4611686018427387905,"a":"PACKED","n":null},"next":null}`,
		"json": `{"id":1003,"customer":{"name":"edsger"}}`,
		"protobuf": `{"order_id":"1004","customer":{"name":"barbara","city":"Rome"},"placed":"2026-05-04T13:30:00.250Z","total":{"currency_code":"EUR","units":"12","nanos":0},` +
			`"paid":false,"items":{"rug":1},"extras":[{"@type":"type.googleapis.com/shop.Customer","name":"alan","city":""},{"@type":"type.googleapis.com/google.type.Date","value":"COoP"}]}`,
		"protobuf-second": `{"parcels":[{"state":"SENT","code":"/wA="}]}`,
		"protobuf-nested": `{"state":"SENT","code":"/wA="}`,
	}
	schemas := registrytest.Handler(t)
	// These respond to a request for a Protobuf descriptor.
	for kind, serialized := range map[string]http.HandlerFunc{
		"descriptors": schemas.ServeHTTP,
		"ignored":     func(w http.ResponseWriter, r *http.Request) { r.URL.RawQuery = ""; schemas.ServeHTTP(w, r) },
		"rejected":    func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNotImplemented) },
	} {
		r, _ := openInMemory(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.RawQuery != "" {
				serialized(w, r)
			} else {
				schemas.ServeHTTP(w, r)
			}
		})
		got := make(map[string]string)
		for name, b := range registrytest.Records(t) {
			var err error
			got[name], err = decodeFramed(t.Context(), r, b)
			require.NoError(t, err, "%s: %s", kind, name)
		}
		require.Equal(t, want, got, kind)
	}
}

func FuzzDecode(f *testing.F) {
	r := open(f, registrytest.Start(f).URL)
	for _, b := range registrytest.Records(f) {
		f.Add(b[4], b[5:])
	}
	f.Fuzz(func(t *testing.T, id byte, payload []byte) {
		text, err := r.Decode(t.Context(), int32(id%10), payload)
		if err != nil {
			require.NotContains(t, err.Error(), "panicked")
		} else {
			require.True(t, json.Valid(text), "%s", text)
		}
	})
}

func TestOpenRejectsURLWithoutQuotingIt(t *testing.T) {
	for _, url := range []string{"", "ada:secret@host", "ftp://ada:secret@host", "http://ada:secret@", "http://ada:secret/x@host", "http://ada:1/secret@host",
		"http://ada:1?secret@host", "http://ada:1#secret@host", "http://ada:secret%@host"} {
		_, err := Open(url)
		require.ErrorContains(t, err, "must have the form", url)
		require.NotContains(t, err.Error(), "secret")
	}
	_, err := Open("http://host", WithTimeout(0))
	require.ErrorContains(t, err, "must be positive")
}

func TestAuthenticationOverTLS(t *testing.T) {
	s := httptest.NewUnstartedServer(http.StripPrefix("/api", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "ada" || password != "secret/1" {
			http.Error(w, "wrong: "+password, http.StatusUnauthorized)
			return
		}
		serving("", `"int"`)(w, r)
	})))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	t.Cleanup(s.Close)
	roots := x509.NewCertPool()
	roots.AddCert(s.Certificate())
	trust := WithTLS(&tls.Config{RootCAs: roots})
	as := func(password string) string { return strings.Replace(s.URL, "//", "//ada:"+password+"@", 1) + "/api/" }
	for r, want := range map[*Registry]string{
		open(t, as("secret%2F1"), trust):                                "",
		open(t, as("secret2"), trust, WithBasicAuth("ada", "secret/1")): "",
		open(t, as("secret2"), trust):                                   "authentication failed (HTTP 401",
		open(t, as("secret%2F1")):                                       "certificate",
	} {
		if _, err := r.Decode(t.Context(), 1, []byte{2}); want == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, want)
			require.NotContains(t, err.Error(), "secret")
		}
	}
}

func TestBadResponses(t *testing.T) {
	referring := func(text string) http.HandlerFunc { // to ever more schemas
		n := 0
		return func(w http.ResponseWriter, _ *http.Request) {
			n++
			fmt.Fprintf(w, `{"schema":%q,"references":[{"name":"n%d","subject":"s","version":1}]}`, text, n)
		}
	}
	for want, h := range map[string]http.HandlerFunc{
		"not in the registry":         http.NotFound,
		"HTTP 302":                    func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/login", http.StatusFound) },
		"not a schema":                func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") },
		"schema is larger than 4 MiB": serving("", strings.Repeat(" ", schemaBytesMax)),
		"more than 100 references":    referring(`"int"`),
		"references are larger":       referring(strings.Repeat(" ", schemaBytesMax/4)),
		`"XML" is not supported`:      serving("XML", "<a/>"),
		"invalid Avro schema":         serving("AVRO", `"Undefined"`),
		"doc.go has no reference":     serving("PROTOBUF", `import "doc.go"; message M { optional Doc d = 1; }`),
	} {
		r, _ := openInMemory(t, h)
		_, err := r.Decode(t.Context(), 1, []byte{0})
		require.ErrorContains(t, err, want)
	}
}

func TestSilentRegistryCostsOneTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var silent atomic.Bool
		r, requests := openInMemory(t, func(w http.ResponseWriter, r *http.Request) {
			if silent.Load() {
				<-r.Context().Done()
				return
			}
			serving("", `"int"`)(w, r)
		})
		plain, err := Open("http://127.0.0.1")
		require.NoError(t, err)
		r.client.timeout = plain.client.timeout
		decode := func(ctx context.Context, id int32) error {
			_, err := r.Decode(ctx, id, []byte{2})
			return err
		}
		require.NoError(t, decode(t.Context(), 1))
		silent.Store(true)
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, decode(impatient, 2), context.DeadlineExceeded)

		began, errs := time.Now(), make([]error, 20)
		var callers sync.WaitGroup
		for i := range errs {
			callers.Go(func() { errs[i] = decode(t.Context(), int32(2+i)) })
		}
		callers.Wait()
		for _, err := range errs {
			require.EqualError(t, err, "schema registry is unavailable: no response within 5s")
		}
		require.Equal(t, defaultTimeout, time.Since(began))
		require.EqualValues(t, 3, requests.Load())
		require.NoError(t, decode(t.Context(), 1), "a cached schema")

		silent.Store(false)
		require.Error(t, decode(t.Context(), 2))
		time.Sleep(retryAfter)
		require.NoError(t, decode(t.Context(), 2))
	})
}

func TestUnknownIDsCostBoundedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, requests := openInMemory(t, http.NotFound)
		for round := range int32(2) {
			for i := range int32(10 * failuresMax) {
				_, err := r.Decode(t.Context(), round*10_000+i/2, nil)
				require.Error(t, err)
			}
			require.EqualValues(t, failuresMax, requests.Swap(0))
			require.Len(t, r.cache.failures, failuresMax)
			require.NotNil(t, r.cache.failures[round*10_000+failuresMax-1].err, "each id is requested once")
			time.Sleep(retryAfter)
		}
	})
}

func TestLargePayloadsWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, release := open(t, "http://127.0.0.1"), make(chan struct{})
		var running atomic.Int64
		r.cache.add(1, cached{decode: func([]byte) ([]byte, error) {
			running.Add(1)
			<-release
			return nil, nil
		}})
		var callers sync.WaitGroup
		for _, size := range []int{1, largeBytes, largeBytes + 1, largeBytes + 1} {
			callers.Go(func() { _, _ = r.Decode(t.Context(), 1, make([]byte, size)) })
		}
		synctest.Wait()
		first := running.Load()
		close(release)
		callers.Wait()
		require.Equal(t, []int64{3, 4}, []int64{first, running.Load()})
	})
}

func TestCacheIsBounded(t *testing.T) {
	for size, want := range map[int]int{0: 1024, 3 << 20: 2} {
		c := newCache(func(context.Context, int32) (decodeFunc, int, error) { return decodeJSON, size, nil })
		for id := range int32(2000) {
			_, err := c.get(t.Context(), id)
			require.NoError(t, err)
			require.Contains(t, c.schemas, id)
		}
		require.Len(t, c.schemas, want)
	}
}
