package bucket_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/cryptotest"
	"testing/iotest"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/bucket/buckettest"
	"github.com/leatlog/leat/internal/sim/faultbucket"
	"github.com/leatlog/leat/internal/test/golden"
)

const header, block, sealed = 73, 64 << 10, 64<<10 + 16

func key(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }

func encrypt(t testing.TB, b bucket.Bucket, keys ...[]byte) bucket.Bucket {
	e, err := bucket.Encrypted(b, keys...)
	require.NoError(t, err)
	return e
}

// seal returns the stored bytes of an object that is encrypted with key 1.
func seal(t testing.TB, name string, data []byte) []byte {
	raw := faultbucket.New()
	require.NoError(t, bucket.Put(t.Context(), encrypt(t, raw, key(1)), name, data))
	stored, err := bucket.Get(t.Context(), raw, name, 0, bucket.ToEnd, nil)
	require.NoError(t, err)
	return stored
}

// unseal reads a range of the object "a" with the given stored bytes.
func unseal(t testing.TB, stored []byte, offset, length int64) ([]byte, error) {
	raw := faultbucket.New()
	require.NoError(t, bucket.Put(t.Context(), raw, "a", stored))
	return bucket.Get(t.Context(), encrypt(t, raw, key(1)), "a", offset, length, nil)
}

func TestEncryptedConformance(t *testing.T) {
	buckettest.Run(t, func(t *testing.T) bucket.Bucket { return encrypt(t, faultbucket.New(), key(1)) })
}

func TestEncryptedGolden(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	golden.Hex(t, "encrypted", seal(t, "a", []byte("contents")))
	sum := sha256.Sum256(seal(t, "a", buckettest.Bytes(2*block+1)))
	golden.Hex(t, "encrypted_blocks_sha256", sum[:])
}

func TestEncryptedKeys(t *testing.T) {
	raw := faultbucket.New()
	read := func(name string, keys ...[]byte) error {
		_, err := bucket.Get(t.Context(), encrypt(t, raw, keys...), name, 0, bucket.ToEnd, nil)
		return err
	}
	require.NoError(t, bucket.Put(t.Context(), raw, "plain", []byte("x")))
	require.NoError(t, bucket.Put(t.Context(), encrypt(t, raw, key(1), key(2)), "a", []byte("x")))
	require.NoError(t, read("a", key(2), key(1)))
	require.ErrorIs(t, read("a", key(2)), bucket.ErrKey)
	require.ErrorIs(t, read("plain", key(1)), bucket.ErrKey)
	require.NotEqual(t, seal(t, "a", nil), seal(t, "a", nil), "each object has its own salt")

	for _, keys := range [][][]byte{nil, {key(1)[:16]}, {key(1), nil}} {
		_, err := bucket.Encrypted(raw, keys...)
		require.Error(t, err)
	}
}

func TestEncryptedCorruption(t *testing.T) {
	data := buckettest.Bytes(3 * block)
	stored := seal(t, "a", data)
	part := func(s []byte, i int) []byte { return s[header+i*sealed:][:sealed] }
	cases := map[string][]byte{
		"renamed":          seal(t, "b", data),
		"emptied":          nil,
		"half a header":    stored[:header/2],
		"only the header":  stored[:header],
		"last block cut":   stored[:header+2*sealed],
		"last byte cut":    stored[:len(stored)-1],
		"extended":         slices.Concat(stored, []byte{0}),
		"empty, extended":  append(seal(t, "a", nil), 0),
		"reordered":        slices.Concat(stored[:header], part(stored, 0), part(stored, 2), part(stored, 1)),
		"block of another": slices.Concat(stored[:header+2*sealed], part(seal(t, "a", data), 2)),
	}
	for _, at := range []int{8, 17, 24, 25, 57, header + 2*sealed, len(stored) - 1} {
		flipped := bytes.Clone(stored)
		flipped[at] ^= 1
		cases[fmt.Sprint("byte ", at)] = flipped
	}
	for name, changed := range cases {
		got, err := unseal(t, changed, 0, bucket.ToEnd)
		require.ErrorIs(t, err, bucket.ErrCorrupt, name)
		require.True(t, bytes.HasPrefix(data, got), name)
		if name != "empty, extended" {
			_, err = unseal(t, changed, 2*block+1, 1)
			require.ErrorIs(t, err, bucket.ErrCorrupt, name)
		}
	}
}

// cutBucket breaks each transfer after some bytes.
type cutBucket struct {
	bucket.Bucket
	after int64
}

func (b cutBucket) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	r, err := b.Bucket.Read(ctx, name, offset, length)
	return io.NopCloser(io.MultiReader(io.LimitReader(r, b.after), iotest.ErrReader(io.ErrUnexpectedEOF))), err
}

func TestEncryptedTransportError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the reads are retried with a backoff
		raw := faultbucket.New()
		require.NoError(t, bucket.Put(t.Context(), raw, "a", seal(t, "a", buckettest.Bytes(2*block))))
		for _, after := range []int64{0, 5, header, header + 9, header + sealed} {
			_, err := bucket.Get(t.Context(), encrypt(t, cutBucket{raw, after}, key(1)), "a", 0, bucket.ToEnd, nil)
			require.ErrorIs(t, err, io.ErrUnexpectedEOF)
			require.NotErrorIs(t, err, bucket.ErrCorrupt)
		}
	})
}

func TestEncryptedRequests(t *testing.T) {
	raw := faultbucket.New()
	require.NoError(t, bucket.Put(t.Context(), raw, "a", seal(t, "a", buckettest.Bytes(3*block))))
	for _, c := range []struct{ offset, length, requests int64 }{{0, bucket.ToEnd, 1}, {0, 1, 1}, {9, block, 1}, {block, 1, 2}} {
		client := raw.Client()
		_, err := bucket.Get(t.Context(), encrypt(t, client, key(1)), "a", c.offset, c.length, nil)
		require.NoError(t, err)
		require.Equal(t, c.requests, client.Requests())
	}
}

func FuzzEncryptedRead(f *testing.F) {
	data := []byte("contents")
	f.Add(seal(f, "a", data), uint32(0), int32(bucket.ToEnd))
	f.Add(seal(f, "a", data), uint32(block), int32(3))
	f.Add([]byte(bucket.EncryptedMagic), uint32(2), int32(3))
	f.Fuzz(func(t *testing.T, stored []byte, offset uint32, length int32) {
		lo, n := int64(offset), max(int64(length), bucket.ToEnd)
		got, err := unseal(t, stored, lo, n)
		if err != nil {
			require.True(t, errors.Is(err, bucket.ErrCorrupt) || errors.Is(err, bucket.ErrKey), err)
			return
		}
		size := int64(len(data))
		require.Equal(t, string(data[min(lo, size):][:bucket.Clip(size, lo, n)]), string(got))
	})
}

func TestParseKeys(t *testing.T) {
	one, two := hex.EncodeToString(key(0xab)), base64.StdEncoding.EncodeToString(key(0xfb))
	keys, err := bucket.ParseKeys([]byte("\ufeff# current\r\n " + one + " # since May\r\n\r\n" + two))
	require.NoError(t, err)
	require.Equal(t, [][]byte{key(0xab), key(0xfb)}, keys)

	for text, want := range map[string]string{
		"":                    "no key",
		"# " + one:            "no key",
		one[:62]:              "line 1 ",
		one + "\n" + one[:32]: "line 2 ",
		one + " " + one:       "line 1 ",
		"\xff\xfe" + one:      "UTF-16",
	} {
		_, err := bucket.ParseKeys([]byte(text))
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "abab")
	}
}

func FuzzParseKeys(f *testing.F) {
	f.Add([]byte(hex.EncodeToString(key(1)) + "\r\n# comment"))
	f.Fuzz(func(t *testing.T, text []byte) {
		if keys, err := bucket.ParseKeys(text); err == nil {
			encrypt(t, faultbucket.New(), keys...)
		}
	})
}
