package leats3

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/bucket/buckettest"
)

const modified = "Mon, 02 Jan 2006 15:04:05 GMT"

func TestConformance(t *testing.T) {
	buckettest.Run(t, func(t *testing.T) bucket.Bucket { return connect(t, newFakeS3().ServeHTTP) })
}

func TestConformanceWhenRangesAreIgnored(t *testing.T) {
	buckettest.Run(t, func(t *testing.T) bucket.Bucket {
		s := newFakeS3()
		return connect(t, func(w http.ResponseWriter, r *http.Request) {
			r.Header.Del("Range")
			s.ServeHTTP(w, r)
		})
	})
}

func TestListIsLazyAndConfined(t *testing.T) {
	s := newFakeS3()
	for _, key := range []string{"pre/fix.x", "pre/fix/", "pre/fix/a", "pre/fix/b", "pre/fix/c/", "pre/fix/d", "pre/fixed/a"} {
		s.objects[key] = nil
	}
	b := connect(t, s.ServeHTTP)
	first, err := bucket.First(t.Context(), b, "")
	require.NoError(t, err)
	require.Equal(t, "a", first)
	requests, _ := s.last()
	require.Equal(t, 1, requests)
	require.Equal(t, []string{"a", "b", "d"}, buckettest.Names(t, b, ""))
	require.ErrorIs(t, b.Delete(t.Context(), "../fix.x"), fs.ErrInvalid)
}

type countingSource struct {
	io.ReaderAt
	bytes atomic.Int64
}

func (s *countingSource) ReadAt(p []byte, offset int64) (int, error) {
	s.bytes.Add(int64(len(p)))
	return s.ReaderAt.ReadAt(p, offset)
}

func TestCreateIsOnePlainPut(t *testing.T) {
	const size = 1 << 20
	s, source := newFakeS3(), &countingSource{ReaderAt: bytes.NewReader(make([]byte, size))}
	require.NoError(t, connect(t, s.ServeHTTP).Create(t.Context(), "a", source, size))
	requests, header := s.last()
	require.Equal(t, 1, requests)
	require.Equal(t, "UNSIGNED-PAYLOAD", header.Get("X-Amz-Content-Sha256"))
	require.EqualValues(t, 2*size, source.bytes.Load())
}

func TestRejectedCreateSendsNoBody(t *testing.T) {
	const size = expectContinueBytes
	source := &countingSource{ReaderAt: bytes.NewReader(make([]byte, size))}
	b := connect(t, func(w http.ResponseWriter, _ *http.Request) { s3Error(w, 412, "PreconditionFailed", "") })
	b.owned.ExpectContinueTimeout = time.Minute // a slow machine must not start the upload
	require.ErrorIs(t, b.Create(t.Context(), "a", source, size), fs.ErrExist)
	require.EqualValues(t, size, source.bytes.Load(), "only the checksum reads the source")
}

func TestRejectedCreateDropsConnection(t *testing.T) {
	clients := make(chan string, 2)
	b := connect(t, func(w http.ResponseWriter, r *http.Request) {
		clients <- r.RemoteAddr
		s3Error(w, 412, "PreconditionFailed", "")
	})
	for range cap(clients) {
		require.ErrorIs(t, bucket.Put(t.Context(), b, "a", nil), fs.ErrExist)
	}
	first := <-clients
	require.NotEqual(t, first, <-clients)
}

func TestCreateReleasesSourceAfterEarlyResponse(t *testing.T) {
	var body io.Reader
	b := mustOpen(t, "s3://leat?endpoint=http://127.0.0.1", WithCredentials(keyID, secret, ""),
		WithTransport(inProcess(func(w http.ResponseWriter, r *http.Request) {
			body = r.Body
			s3Error(w, 412, "PreconditionFailed", "")
		})))
	require.ErrorIs(t, bucket.Put(t.Context(), b, "a", []byte("x")), fs.ErrExist)
	_, err := io.ReadAll(body)
	require.ErrorIs(t, err, fs.ErrClosed)
}

func TestErrorResponses(t *testing.T) {
	sentinels := []error{fs.ErrExist, fs.ErrNotExist, fs.ErrPermission, bucket.ErrNoBucket, errors.ErrUnsupported, bucket.ErrMisconfigured, bucket.ErrEndpoint}
	for _, c := range []struct {
		status     int
		code, text string
		want       error
	}{
		{404, "NoSuchBucket", "does not exist", bucket.ErrNoBucket},
		{403, "SignatureDoesNotMatch", "SignatureDoesNotMatch", fs.ErrPermission},
		{400, "ExpiredToken", "ExpiredToken", fs.ErrPermission},
		{409, "ConditionalRequestConflict", "ConditionalRequestConflict", nil},
		{501, "NotImplemented", "conditional writes", errors.ErrUnsupported},
		{503, "SlowDown", "SlowDown", nil},
		{301, "PermanentRedirect", "region=eu-west-1", bucket.ErrMisconfigured},
		{400, "AuthorizationHeaderMalformed", "misconfigured", bucket.ErrMisconfigured},
		{307, "TemporaryRedirect", "TemporaryRedirect", nil},
		{200, "InternalError", "InternalError", nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			var requests int
			b := mustOpen(t, "s3://leat?endpoint=http://127.0.0.1", WithCredentials(keyID, secret, token),
				WithTransport(inProcess(func(w http.ResponseWriter, r *http.Request) {
					requests++
					if c.status == 301 || c.status == 307 || c.status == 503 {
						w.Header().Set("X-Amz-Bucket-Region", "eu-west-1")
					}
					s3Error(w, c.status, c.code, fmt.Sprint(r.Header, secret))
				})))
			err := bucket.Put(t.Context(), b, "a", []byte("x"))
			require.ErrorContains(t, err, c.text)
			require.ErrorContains(t, err, `create "a" in s3://leat?`)
			require.NotRegexp(t, "hidden|"+keyID, err.Error())
			for _, sentinel := range sentinels {
				require.Equal(t, sentinel == c.want, errors.Is(err, sentinel), "%v is %v", err, sentinel)
			}
			_, err = bucket.First(t.Context(), b, "")
			require.Error(t, err)
			require.Equal(t, 2, requests, "one attempt each")
			if c.status <= 404 && c.want != nil {
				buckettest.Fails(t, t.Context(), b, c.want)
			}
		})
	}
}

func TestDeleteOfMissingObjectWith404(t *testing.T) {
	b := connect(t, func(w http.ResponseWriter, _ *http.Request) { s3Error(w, 404, "NoSuchKey", "") })
	require.NoError(t, b.Delete(t.Context(), "a"))
}

func TestForeignServerIsNotAnEmptyBucket(t *testing.T) {
	b := connect(t, http.NotFound)
	_, err := b.Read(t.Context(), "a", 0, bucket.ToEnd)
	require.ErrorContains(t, err, "check the endpoint")
	require.NotErrorIs(t, err, fs.ErrNotExist)
	require.Error(t, b.Delete(t.Context(), "a"))

	const a, z = "<Contents><Key>pre/fix/a</Key></Contents>", "<Contents><Key>pre/fix/z</Key></Contents>"
	for _, body := range []string{
		"<html><body>Console</body></html>",
		"<ListBucketResult>" + a,
		"<ListBucketResult>" + z + a + "</ListBucketResult>",
		"<ListBucketResult><Contents><Key>a</Key></Contents></ListBucketResult>",
	} {
		var last error
		for _, last = range connect(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, body) }).List(t.Context(), "") {
		}
		require.Error(t, last, body)
	}
}

func TestIncompleteDownload(t *testing.T) {
	for name, header := range map[string]map[string]string{
		"truncated":   {"Content-Length": "10"},
		"short range": {"Content-Range": "bytes 2-6/10"},
		"wrong range": {"Content-Range": "bytes 5-9/10"},
		"no length":   {"Transfer-Encoding": "identity"},
	} {
		b := connect(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Last-Modified", modified)
			for key, value := range header {
				w.Header().Set(key, value)
			}
			fmt.Fprint(w, "12345")
		})
		_, err := bucket.Get(t.Context(), b, "a", 2, bucket.ToEnd, nil)
		require.ErrorContains(t, err, `read "a"`, name)
		require.NotErrorIs(t, err, io.EOF, name)
	}
}

func TestStalledDownload(t *testing.T) {
	b := connect(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Last-Modified", modified)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	_, err := bucket.Get(t.Context(), bucket.WithTimeouts(b, 50*time.Millisecond), "a", 0, bucket.ToEnd, nil)
	require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	require.NotErrorIs(t, err, context.Canceled)
}

func TestUploadIsAnnouncedAfterARejection(t *testing.T) {
	s, announced := newFakeS3(), make(chan bool, 1)
	b := connect(t, func(w http.ResponseWriter, r *http.Request) {
		if announced <- r.Header.Get("Expect") != "" && r.Close; strings.HasSuffix(r.URL.Path, "denied") {
			s3Error(w, 403, "AccessDenied", "")
		} else {
			s.ServeHTTP(w, r)
		}
	})
	b.owned.ExpectContinueTimeout = time.Minute // a slow machine must not start the upload
	for i, name := range []string{"denied", "denied", "a", "b"} {
		err := bucket.Put(t.Context(), b, name, make([]byte, 10_000))
		require.Equal(t, name == "denied", err != nil, err)
		require.Equal(t, i == 1 || i == 2, <-announced, "upload %d", i)
	}
}
