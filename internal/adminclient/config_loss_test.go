package adminclient

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestInheritedValueOfKafkaBroker(t *testing.T) {
	override := kadm.ConfigSynonym{Key: "retention.ms", Value: new("5"), Source: kmsg.ConfigSourceDynamicTopicConfig}
	for _, c := range [][3]string{
		{"log.retention.ms", "1000", "1000"}, {"log.retention.minutes", "2", "120000"}, {"log.retention.hours", "168", "604800000"}, {"log.retention.hours", "-1", "-1"},
	} {
		synonyms := []kadm.ConfigSynonym{override, {Key: c[0], Value: &c[1], Source: kmsg.ConfigSourceDefaultConfig}}
		require.Equal(t, &c[2], inheritedValue(&kadm.Config{Key: "retention.ms", Synonyms: synonyms}), c)
	}
	require.Nil(t, inheritedValue(&kadm.Config{Key: "retention.ms", Synonyms: []kadm.ConfigSynonym{override}}), "not leat's default")
}
