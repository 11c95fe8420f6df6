package archive

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/faultbucket"
)

func TestStagingWithReferencesMustBeTheLastToUpload(t *testing.T) {
	o := Options{Bucket: faultbucket.New(), Name: "job", Retention: time.Hour, Clock: base.SystemClock{}, Logger: slog.New(slog.DiscardHandler)}
	open := func(staging string) (*Uploader, error) { return OpenUploader(t.Context(), o, "cluster", staging) }
	_, err := open("of another bucket")
	require.ErrorIs(t, err, errUnusable)
	first, err := open("")
	require.NoError(t, err)
	_, err = open(first.StagingID())
	require.NoError(t, err)

	second, err := open("")
	require.NoError(t, err)
	_, err = open(first.StagingID())
	require.ErrorContains(t, err, "was not the last to upload")
	require.NoError(t, second.w.append(t.Context(), func(*header) {}), "the rejected job has fenced nobody")
}
