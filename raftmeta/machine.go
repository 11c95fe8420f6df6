package raftmeta

import (
	"sync"
	"sync/atomic"
)

// A Machine is the replicated state machine for the metadata. It applies commands and produces
// images. The same commands at the same indexes produce the same images, results and snapshots on
// every node.
//
// Apply, ApplyCommand and Restore must not be called concurrently with each other. All other
// methods are safe to call at any time.
type Machine struct {
	image  atomic.Pointer[Image]
	halted atomic.Pointer[Error] // once set, the image no longer changes

	mu       sync.Mutex
	watchers map[*Watcher]struct{}
}

// NewMachine returns a machine at index 0, with the image of a cluster that is not bootstrapped.
func NewMachine() *Machine {
	m := &Machine{watchers: make(map[*Watcher]struct{})}
	m.image.Store(emptyImage())
	return m
}

// Numbers holds the next IDs that a cluster allocates. A zero field selects the first ID.
type Numbers struct {
	Shard      ShardID
	Partition  PartitionID
	ProducerID int64
}

// NewMachineAt is like NewMachine, but allocates IDs starting at n, as a long-running cluster
// would. All machines of a cluster must be created with the same n.
func NewMachineAt(n Numbers) *Machine {
	m := NewMachine()
	img := emptyImage()
	img.nextShard = max(img.nextShard, n.Shard)
	img.nextPartition = max(img.nextPartition, n.Partition)
	img.nextProducerID = max(img.nextProducerID, n.ProducerID)
	m.image.Store(img)
	return m
}

// Image returns the latest image.
func (m *Machine) Image() *Image { return m.image.Load() }

// Err returns the reason why the machine has halted, or nil. A machine halts if the cluster uses a
// metadata version that this build does not support, or if an index is applied twice. The node must
// then stop. The metadata on other nodes is unaffected.
func (m *Machine) Err() error {
	if err := m.halted.Load(); err != nil {
		return err
	}
	return nil
}

// Apply is like ApplyCommand, but returns the encoded result, as the Raft layer requires.
func (m *Machine) Apply(index RaftIndex, command []byte) []byte {
	return m.ApplyCommand(index, command).Encode()
}

// ApplyCommand applies the command at a Raft index, which must be greater than the index of the
// current image, and returns the result. It does not retain command.
//
// A command that is malformed or rejected changes only the index. Once the machine has halted (see
// [Machine.Err]), every result has the code Halted.
func (m *Machine) ApplyCommand(index RaftIndex, command []byte) Result {
	if err := m.halted.Load(); err != nil {
		return Result{Code: Halted, Message: err.Message, Index: index}
	}
	old := m.image.Load()
	if index <= old.index {
		return m.halt(index, reject(Halted, "index %d was applied again, after %d", index, old.index))
	}
	next := *old
	next.index = index
	result := Result{Index: index}
	if err := apply(&next, command, &result); err != nil {
		next = *old
		next.index = index
		result = Result{Code: err.Code, Message: err.Message, Index: index}
	} else if v := next.settings.MetadataVersion; v > MetadataVersionMax {
		// The other nodes continue with this version, and this build cannot interpret later
		// commands.
		return m.halt(index, reject(Halted, "the cluster uses metadata version %d, but this build supports only up to %d: upgrade this node", v, MetadataVersionMax))
	}
	m.publish(&next)
	return result
}

func apply(img *Image, command []byte, result *Result) *Error {
	c, err := decodeCommand(command)
	if err != nil {
		return err
	}
	kind, version, since := c.header()
	if img.settings.MetadataVersion < since {
		// Return the same result as an older build that does not know the command.
		return reject(Unsupported, "version %d of command %v is not known", version, kind)
	}
	if img.clusterID == "" && kind != KindBootstrap && kind != KindFound {
		return reject(NotBootstrapped, "cluster is not bootstrapped")
	}
	return c.apply(img, result)
}

// halt stops the machine and wakes its watchers.
func (m *Machine) halt(index RaftIndex, err *Error) Result {
	m.halted.Store(err)
	m.wake()
	return Result{Code: Halted, Message: err.Message, Index: index}
}

func (m *Machine) publish(img *Image) {
	m.image.Store(img)
	m.wake()
}

func (m *Machine) wake() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for w := range m.watchers {
		w.wake()
	}
}
