package coordinators

import (
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/txn"
)

// UpdateTimeout is the transaction timeout of an Update, after which the coordinator aborts it, for example if its node
// died. Consumers are blocked until then. It must be long enough for a leader election, and is stretched
// while the disks are slow.
const UpdateTimeout = 10 * time.Second

// updaterPrefix starts an updater's id, which continues with the node's id, a dash and a number, and optionally
// with epochSeparator and a broker epoch.
const updaterPrefix = txn.UpdaterPrefix

const epochSeparator = "-epoch-"

// UpdaterID returns one of the transactional ids with which a node commits Updates. With an epoch other than 0,
// its transaction is aborted once the node has restarted.
func UpdaterID(node base.NodeID, epoch base.RaftIndex, n int) string {
	id := updaterPrefix + strconv.FormatUint(uint64(node), 10) + "-" + strconv.Itoa(n)
	if epoch != 0 {
		id += epochSeparator + strconv.FormatUint(uint64(epoch), 10)
	}
	return id
}

// predates reports whether an updater's id names a broker epoch before the given one.
func predates(id string, epoch base.RaftIndex) bool {
	_, number, _ := strings.Cut(id, epochSeparator)
	named, err := strconv.ParseUint(number, 10, 64)
	return err == nil && base.RaftIndex(named) < epoch
}

// NodeOfUpdater returns the node that owns an updater's id, or 0 for any other id.
func NodeOfUpdater(id string) base.NodeID {
	rest, isUpdater := strings.CutPrefix(id, updaterPrefix)
	number, _, _ := strings.Cut(rest, "-")
	node, err := strconv.ParseUint(number, 10, 64)
	if !isUpdater || err != nil {
		return 0
	}
	return base.NodeID(node)
}

// Orphaned implements txn.Log. The Update of a removed or restarted node cannot commit. That of a fenced node
// still may, but does not get a stretched timeout.
func (o *transactionLog) Orphaned(id string, age time.Duration) bool {
	c := o.transactions.core
	b := c.Machine.Image().Broker(NodeOfUpdater(id))
	return b != nil && (b.Removed || predates(id, b.Epoch) || b.Fenced && age >= UpdateTimeout)
}
