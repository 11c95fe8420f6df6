package leats3

import (
	"encoding/xml"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"testing"
	"testing/synctest"

	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
)

func connectInProcess(t *testing.T, h http.HandlerFunc) *Bucket {
	return mustOpen(t, "s3://leat?endpoint=http://127.0.0.1", WithCredentials(keyID, secret, token), WithTransport(inProcess(h)))
}

func TestStatusAloneConfirmsNothing(t *testing.T) {
	for kind, body := range map[string]string{
		"text/html":       "<html><body>Maintenance</body></html>",
		"application/xml": xml.Header + "  <Error><Code>NoSuchKey</Code></Error>",
	} {
		for _, status := range []int{200, 202, 206, 302, 500} {
			synctest.Test(t, func(t *testing.T) {
				b := connectInProcess(t, func(w http.ResponseWriter, _ *http.Request) {
					for key, value := range map[string]string{"Content-Type": kind, "Content-Length": fmt.Sprint(len(body)), "ETag": `"1"`, "Last-Modified": modified} {
						w.Header().Set(key, value)
					}
					w.WriteHeader(status)
					fmt.Fprint(w, body)
				})
				_, read := bucket.Get(t.Context(), b, "a", 0, 10, nil)
				_, list := bucket.First(t.Context(), b, "")
				for i, err := range []error{read, list, bucket.Put(t.Context(), b, "a", []byte("x")), b.Delete(t.Context(), "a")} {
					require.Error(t, err, "request %d, %d %s", i, status, kind)
					require.False(t, bucket.IsPermanent(err), err)
					if kind == "text/html" && status != 500 {
						require.ErrorIs(t, err, bucket.ErrEndpoint)
					}
				}
			})
		}
	}
}

func TestBareStatusOfAnUploadIsCheckedByReading(t *testing.T) {
	for status, want := range map[int]error{200: nil, 412: fs.ErrExist} {
		s := newFakeS3()
		s.objects["pre/fix/stored"] = []byte("x")
		b := connect(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPut {
				w.WriteHeader(status)
			} else {
				s.ServeHTTP(w, r)
			}
		})
		require.ErrorIs(t, bucket.Put(t.Context(), b, "stored", []byte("x")), want)
		require.Error(t, bucket.Put(t.Context(), b, "stored", []byte("y")))
		err := bucket.Put(t.Context(), b, "dropped", []byte("x"))
		require.ErrorContains(t, err, "has not confirmed")
		require.False(t, bucket.IsPermanent(err))
	}
}

func TestRejectedRangeIsNotTheEndOfTheObject(t *testing.T) {
	for contentRange, ended := range map[string]bool{"": false, "bytes */6": false, "bytes */5": true} {
		synctest.Test(t, func(t *testing.T) {
			_, err := bucket.Get(t.Context(), connectInProcess(t, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Range", contentRange)
				w.WriteHeader(416)
			}), "a", 5, 1, nil)
			require.Equal(t, ended, err == nil, "%q: %v", contentRange, err)
		})
	}
}

var partialListings = []string{
	"<KeyCount>1</KeyCount>",
	"<Error><Code>InternalError</Code></Error>",
	"<Prefix>files%2F</Prefix>",
	"<CommonPrefixes><Prefix>log/1/</Prefix></CommonPrefixes>",
	"<NextContinuationToken>a</NextContinuationToken>",
	"<IsTruncated>true</IsTruncated>",
	"<IsTruncated>true</IsTruncated><NextContinuationToken>a</NextContinuationToken>",
}

func TestPartialListingIsNotEmpty(t *testing.T) {
	for _, page := range partialListings {
		synctest.Test(t, func(t *testing.T) {
			_, err := bucket.First(t.Context(), connectInProcess(t, func(w http.ResponseWriter, _ *http.Request) {
				fmt.Fprintf(w, "<ListBucketResult>%s</ListBucketResult>", page)
			}), "log/")
			require.Error(t, err, page)
		})
	}
}

func FuzzCheckListing(f *testing.F) {
	for _, page := range append([]string{"<Contents><Key>a</Key></Contents>"}, partialListings...) {
		f.Add([]byte("<ListBucketResult>" + page + "</ListBucketResult>"))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		var page minio.ListBucketV2Result
		if checkListing(url.Values{}, http.StatusOK, body) == nil && xml.Unmarshal(body, &page) == nil {
			require.Empty(t, page.CommonPrefixes)
			require.False(t, page.IsTruncated && page.NextContinuationToken == "")
		}
	})
}
