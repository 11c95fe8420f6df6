package leats3

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
)

func TestAgeIsByTheClockOfTheStore(t *testing.T) {
	created := time.Date(2001, 1, 1, 0, 0, 0, 0, time.UTC)
	b := connect(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Date", created.Add(time.Minute).Format(http.TimeFormat))
		http.ServeContent(w, r, "", created, strings.NewReader("data"))
	})
	age, ok, err := bucket.Age(t.Context(), b, "a")
	require.NoError(t, err)
	require.True(t, ok)
	require.Equal(t, 58*time.Second, age)
}

func TestListingContinuesAfterAFailedPage(t *testing.T) {
	s := newFakeS3()
	var want, got []string
	for i := range 60 {
		want = append(want, fmt.Sprintf("a/%02d", i))
		s.objects["pre/fix/"+want[i]] = nil
	}
	var pages atomic.Int64
	b := connect(t, func(w http.ResponseWriter, r *http.Request) {
		if pages.Add(1)%3 == 0 {
			s3Error(w, 503, "SlowDown", "")
			return
		}
		s.ServeHTTP(w, r)
	})
	for name, err := range bucket.Names(t.Context(), b, "a/", want[5]) {
		require.NoError(t, err)
		got = append(got, name)
	}
	require.Equal(t, want[6:], got)
	served, _ := s.last()
	require.Equal(t, 18, served)
}

func TestExpiredTokenIsRetried(t *testing.T) {
	s := newFakeS3()
	var renewed atomic.Bool
	b := connect(t, func(w http.ResponseWriter, r *http.Request) {
		if renewed.Swap(true) {
			s.ServeHTTP(w, r)
		} else {
			s3Error(w, 400, "ExpiredToken", "")
		}
	})
	require.NoError(t, bucket.Retry(t.Context(), func() error { return b.Delete(t.Context(), "a") }))
}

func TestFirstNameCostsNoFullPage(t *testing.T) {
	s, sizes := newFakeS3(), make(chan string, 1)
	b := connect(t, func(w http.ResponseWriter, r *http.Request) {
		sizes <- r.FormValue("max-keys")
		s.ServeHTTP(w, r)
	})
	_, err := bucket.First(t.Context(), b, "a/")
	require.NoError(t, err)
	require.Equal(t, "2", <-sizes)
}

func TestUnsortedListingIsNotContinued(t *testing.T) {
	b := connect(t, func(w http.ResponseWriter, r *http.Request) {
		keys := "<Contents><Key>pre/fix/b</Key></Contents><Contents><Key>pre/fix/a</Key></Contents>"
		if r.FormValue("start-after") != "" {
			keys = ""
		}
		fmt.Fprintf(w, "<ListBucketResult>%s</ListBucketResult>", keys)
	})
	var last error
	for _, err := range bucket.Names(t.Context(), b, "", "") {
		last = err
	}
	require.ErrorContains(t, last, "sorted listings")
}
