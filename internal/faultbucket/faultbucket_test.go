package faultbucket_test

import (
	"testing"

	"github.com/leatlog/leat/internal/bucket"
	"github.com/leatlog/leat/internal/bucket/buckettest"
	"github.com/leatlog/leat/internal/faultbucket"
)

func TestConformance(t *testing.T) {
	buckettest.Run(t, func(*testing.T) bucket.Bucket { return faultbucket.New() })
}
