package serve

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
)

func TestConfigRejectsMisplacedSettings(t *testing.T) {
	t.Parallel()
	const outside = "listener:\n  outside.listen: :1\n"
	for text, want := range map[string]string{
		outside + "outside.admin: root":                          ":3: outside.admin: is a setting of a listener; indent outside.admin under listener:",
		outside + "Outside.admn: root":                           "is a setting of a listener",
		outside + "listener.outside.admin: root":                 "indent outside.admin under listener:",
		"listener:\n  a.b.listen: :1\na.b.admin: root":           "is a setting of a listener",
		"other.listen: :1":                                       "is a setting of a listener",
		"flag.admn: root":                                        "is a setting of a listener",
		"topic-default:\n  segment.ms: 1\nretention.ms: -1":      ":3: retention.ms: is a topic property; indent retention.ms under topic-default:",
		"leat.table: true":                                       "is a topic property",
		"topic-default.retention.ms: -1":                         "indent retention.ms under topic-default:",
		"num.network.threads:\n  admin: root":                    "with other settings indented under it",
		"group.initial.rebalance.delay: 1s":                      "did you mean group-initial-rebalance-delay?",
		"listener:\n  outside.listen: :1\n  admin: root\ndir: d": "must have the form name.setting=value",
	} {
		c, err := configIn(t, "leat.yaml", text, "--listener=flag.listen=:2")
		if err == nil {
			err = c.loadListeners()
		}
		assert.ErrorContains(t, err, want, text)
	}
	_, err := configIn(t, "server.properties", "outside.admin=root")
	require.ErrorContains(t, err, "write listener=outside.admin=VALUE")
}

func TestConfigAcceptsEveryBrokerPropertyInYAML(t *testing.T) {
	t.Parallel()
	b := kafkaBroker{listenerNames: []string{"outside"}}
	for _, p := range brokerConfigs(t) {
		if p.name != "listeners" {
			assert.NoError(t, b.rejectMisplaced(settings.Setting{Name: p.name, IsYAML: true}))
		}
	}
}
