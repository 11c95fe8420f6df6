package leats3

import (
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

const keyID, secret, token = "AKIDEXAMPLE", "hidden/secret", "hidden-token"

// TestMain keeps the developer's own AWS configuration out of the tests.
func TestMain(m *testing.M) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			os.Unsetenv(name)
		}
	}
	os.Setenv("AWS_CONFIG_FILE", os.DevNull)
	os.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
	testenv.Main(m)
}

// fakeS3 serves the bucket "leat", with three names in each page of a listing.
type fakeS3 struct {
	mu       sync.Mutex
	objects  map[string][]byte
	requests int
	header   http.Header // of the last request
}

func newFakeS3() *fakeS3 { return &fakeS3{objects: make(map[string][]byte)} }

func (s *fakeS3) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests, s.header = s.requests+1, r.Header
	key, ok := strings.CutPrefix(r.URL.Path, "/leat/")
	data, exists := s.objects[key]
	sum := md5.Sum(body)
	switch {
	case !ok:
		s3Error(w, 404, "NoSuchBucket", "")
	case r.Method == http.MethodPut && (err != nil || r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:])):
		s3Error(w, 400, "BadDigest", "")
	case r.Method == http.MethodPut && exists && r.Header.Get("If-None-Match") == "*":
		s3Error(w, 412, "PreconditionFailed", "")
	case r.Method == http.MethodPut:
		s.objects[key] = body
		w.Header().Set("ETag", fmt.Sprintf(`"%x"`, sum))
	case r.Method == http.MethodDelete:
		delete(s.objects, key)
		w.WriteHeader(204)
	case key == "":
		s.list(w, r.FormValue("prefix"), max(r.FormValue("continuation-token"), r.FormValue("start-after")))
	case !exists:
		s3Error(w, 404, "NoSuchKey", "")
	default:
		http.ServeContent(w, r, "", time.Now(), bytes.NewReader(data))
	}
}

func (s *fakeS3) list(w io.Writer, prefix, after string) {
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(s.objects)), func(k string) bool { return !strings.HasPrefix(k, prefix) || k <= after })
	fmt.Fprint(w, "<ListBucketResult>")
	if len(keys) > 3 {
		keys = keys[:3]
		fmt.Fprintf(w, "<IsTruncated>true</IsTruncated><NextContinuationToken>%s</NextContinuationToken>", keys[2])
	}
	for _, key := range keys {
		fmt.Fprintf(w, "<Contents><Key>%s</Key></Contents>", key)
	}
	fmt.Fprint(w, "</ListBucketResult>")
}

func (s *fakeS3) last() (requests int, header http.Header) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.requests, s.header
}

func s3Error(w http.ResponseWriter, status int, code, message string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message></Error>", code, message)
}

// serve returns the URL of a loopback server.
func serve(t *testing.T, h http.HandlerFunc) string {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

func mustOpen(t *testing.T, url string, opts ...Option) *Bucket {
	b, err := Open(url, opts...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return b
}

// connect returns a bucket with explicit credentials on a loopback server.
func connect(t *testing.T, h http.HandlerFunc) *Bucket {
	return mustOpen(t, "s3://leat/pre/fix?endpoint="+serve(t, h), WithCredentials(keyID, secret, token))
}

// inProcess is a transport without sockets.
type inProcess http.HandlerFunc

func (h inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), nil
}

func setFile(t *testing.T, variable, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	t.Setenv(variable, path)
	return path
}
