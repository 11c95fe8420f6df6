package faultbucket_test

import (
	"testing"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/bucket/buckettest"
	"github.com/leatlog/leat/internal/sim/faultbucket"
)

func TestConformance(t *testing.T) {
	buckettest.Run(t, func(*testing.T) bucket.Bucket { return faultbucket.New() })
}
