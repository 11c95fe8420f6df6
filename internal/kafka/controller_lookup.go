package kafka

import (
	"errors"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// controllerPoll is how often an idle connection checks for a controller after a failed lookup.
const controllerPoll = time.Second

var errControllerKnown = errors.New("the idle client must look up the controller again")

// controllerLookup records whether a client is stuck without a controller. Kafka always names a live broker, so
// librdkafka repeats a failed lookup only when a connection changes state. Its admin requests time out meanwhile.
type controllerLookup struct {
	librdkafka bool
	failed     bool // the last request was librdkafka's lookup, and the response listed no controller
}

// identify recognizes librdkafka, whose bindings replace its name.
func (l *controllerLookup) identify(req *kmsg.ApiVersionsRequest) {
	l.librdkafka = strings.Contains(req.ClientSoftwareName, "rdkafka") || strings.HasPrefix(req.ClientSoftwareName, "confluent-kafka")
}

// record notes the outcome of a Metadata request. A lookup requests no topics.
func (l *controllerLookup) record(req *kmsg.MetadataRequest, cluster *kafkatype.Cluster) {
	l.failed = l.librdkafka && req.Topics != nil && len(req.Topics) == 0 && cluster.Node(cluster.Controller) == nil
}

// awaitController waits for the request that follows a failed lookup. If a controller appears first, it returns
// errControllerKnown, so that the client reconnects.
func (c *conn) awaitController() error {
	failed := c.lookup.failed
	c.lookup.failed = false
	if !failed || c.server.shareSessions.holdsLocks(c) {
		return nil
	}
	for left := c.server.limits.IdleTimeout; left > 0; left -= controllerPoll {
		if err := c.net.SetReadDeadline(time.Now().Add(min(left, controllerPoll))); err != nil {
			return err
		}
		if err := c.in.wait(); !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		if cluster := c.server.backend.Cluster(); cluster.Node(cluster.Controller) != nil {
			return errControllerKnown
		}
	}
	return errIdle
}
