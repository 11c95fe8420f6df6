package leats3

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func openWithFunc(t *testing.T, get func(context.Context) (Credentials, error)) (*Bucket, *fakeS3) {
	s := newFakeS3()
	store := inProcess(func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.NoBody
		s.ServeHTTP(w, r)
	})
	return mustOpen(t, "s3://leat?endpoint=http://127.0.0.1", WithTransport(store), WithCredentials("FIXD", secret, ""), WithCredentialsFunc(get)), s
}

func TestCredentialsFuncRenews(t *testing.T) {
	setFile(t, "AWS_CONFIG_FILE", "[default]\nrole_arn=x\nmfa_serial=y\ncredential_source=Environment")
	synctest.Test(t, func(t *testing.T) {
		var calls int
		var failure error
		b, s := openWithFunc(t, func(context.Context) (Credentials, error) {
			calls++
			return Credentials{fmt.Sprint("KEY", calls), secret, token, time.Now().Add(time.Hour)}, failure
		})
		require.Zero(t, calls)
		require.Equal(t, "KEY1", signedBy(t, b, s))
		_, header := s.last()
		require.Equal(t, token, header.Get("X-Amz-Security-Token"))
		time.Sleep(29 * time.Minute)
		require.Equal(t, "KEY1", signedBy(t, b, s))
		time.Sleep(time.Minute)
		require.Equal(t, "KEY2", signedBy(t, b, s))

		failure = errors.New("session has ended")
		time.Sleep(59 * time.Minute)
		require.Equal(t, "KEY2", signedBy(t, b, s))
		time.Sleep(time.Minute)
		require.ErrorContains(t, b.Delete(t.Context(), "a"), "session has ended")
		failure = nil
		require.Equal(t, "KEY5", signedBy(t, b, s))
	})
}

func TestCredentialsFuncFails(t *testing.T) {
	_, err := Open("s3://leat?endpoint=http://127.0.0.1", WithCredentialsFunc(nil))
	require.ErrorContains(t, err, "is nil")
	for cause, denial := range map[error]bool{nil: true, fs.ErrPermission: true, fs.ErrNotExist: false} {
		b, s := openWithFunc(t, func(context.Context) (Credentials, error) { return Credentials{}, cause })
		err := b.Delete(t.Context(), "a")
		require.ErrorContains(t, err, "the credentials function")
		require.Equal(t, denial, errors.Is(err, fs.ErrPermission), err)
		requests, _ := s.last()
		require.Zero(t, requests)
	}
	synctest.Test(t, func(t *testing.T) {
		b, _ := openWithFunc(t, func(ctx context.Context) (Credentials, error) {
			<-ctx.Done()
			return Credentials{}, ctx.Err()
		})
		require.ErrorContains(t, b.Delete(t.Context(), "a"), "deadline exceeded")
	})
}

// The AWS SDK subtracts its ExpiryWindow, so Expires can be in the past while the keys are valid.
func TestExpiredCredentialsAreNotFetchedForEachRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls int
		b, s := openWithFunc(t, func(context.Context) (Credentials, error) {
			calls++
			return Credentials{fmt.Sprint("KEY", calls), secret, token, time.Now().Add(-time.Minute)}, nil
		})
		for _, want := range []string{"KEY1", "KEY2"} {
			require.Equal(t, want, signedBy(t, b, s))
			require.Equal(t, want, signedBy(t, b, s))
			time.Sleep(renewalBackoff)
		}
	})
}

func TestCredentialsFuncPanics(t *testing.T) {
	b, _ := openWithFunc(t, func(context.Context) (Credentials, error) { panic("no provider") })
	require.ErrorContains(t, b.Delete(t.Context(), "a"), "the credentials function panicked: no provider")
}
