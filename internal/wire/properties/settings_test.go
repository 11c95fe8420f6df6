package properties

import (
	"maps"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDescribe(t *testing.T) {
	type cluster struct{ SessionTimeout time.Duration }
	config := struct {
		AutoCreateTopics bool
		MemoryBudget     int64 // has no property
		Cluster          *cluster
	}{AutoCreateTopics: true}
	want := map[string]string{"auto.create.topics.enable": "true"}
	require.Equal(t, want, maps.Collect(Describe("", config)))

	config.Cluster, want["broker.session.timeout.ms"] = &cluster{9 * time.Second}, "9000"
	require.Equal(t, want, maps.Collect(Describe("", &config)))
	require.Equal(t, map[string]string{"fetch.max.bytes": "7"}, maps.Collect(Describe("KafkaLimits.", struct{ FetchBytes int }{7})))
}
