package leats3

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
)

const sseHeader, kmsKeyHeader = "X-Amz-Server-Side-Encryption", "X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id"

func connectWith(t *testing.T, query string, h http.HandlerFunc) *Bucket {
	return mustOpen(t, "s3://leat?endpoint="+serve(t, h)+query, WithCredentials(keyID, secret, ""))
}

func TestEncryptionHeaders(t *testing.T) {
	const arn = "arn:aws:kms:eu-west-1:111122223333:alias/leat"
	for query, want := range map[string][2]string{
		"":                                   {},
		"&sse=AES256":                        {"AES256"},
		"&sse=aws:kms":                       {"aws:kms"},
		"&sse-kms-key-id=" + arn:             {"aws:kms", arn},
		"&sse=aws:kms:dsse&sse-kms-key-id=k": {"aws:kms:dsse", "k"},
	} {
		s := newFakeS3()
		b := connectWith(t, query, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(sseHeader, r.Header.Get(sseHeader))
			s.ServeHTTP(w, r)
		})
		require.NoError(t, bucket.Put(t.Context(), b, "a", []byte("x")))
		_, h := s.last()
		require.Equal(t, want, [2]string{h.Get(sseHeader), h.Get(kmsKeyHeader)})
		require.Equal(t, query != "", strings.Contains(h.Get("Authorization"), strings.ToLower(sseHeader)), "signed")
		_, err := bucket.Get(t.Context(), b, "a", 0, bucket.ToEnd, nil)
		require.NoError(t, err)
		_, h = s.last()
		require.Empty(t, h.Values(sseHeader), "Amazon S3 rejects the header in a GET")
	}
}

func TestIgnoredEncryptionStopsUploads(t *testing.T) {
	s := newFakeS3()
	b := connectWith(t, "&sse=aws:kms", s.ServeHTTP)
	for _, name := range []string{"a", "a", "b"} {
		require.ErrorIs(t, bucket.Put(t.Context(), b, name, []byte("x")), errors.ErrUnsupported)
	}
	requests, _ := s.last()
	require.Equal(t, 1, requests)
}

func TestBareStatusDoesNotStopEncryptedUploads(t *testing.T) {
	b := connectWith(t, "&sse=aws:kms", func(http.ResponseWriter, *http.Request) {})
	err := bucket.Put(t.Context(), b, "a", nil)
	require.ErrorContains(t, err, "not confirmed")
	require.NotErrorIs(t, err, errors.ErrUnsupported)
}

func TestStoreWithoutEncryption(t *testing.T) {
	b := connectWith(t, "&sse=aws:kms", func(w http.ResponseWriter, _ *http.Request) { s3Error(w, 501, "NotImplemented", "") })
	err := bucket.Put(t.Context(), b, "a", nil)
	require.ErrorIs(t, err, errors.ErrUnsupported)
	require.ErrorContains(t, err, "server-side encryption")
}
