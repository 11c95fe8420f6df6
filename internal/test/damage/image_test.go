package damage

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
)

// An imageKey says how an image is made.
type imageKey struct {
	// Replicas is the replication factor of a cluster of three nodes, or 0 for a standalone Log.
	Replicas int
	// Killed is set if the nodes were killed during an erasure instead of closed.
	Killed bool
}

func (k imageKey) path(imagesDir string) string {
	return filepath.Join(imagesDir, fmt.Sprintf("replicas-%d-killed-%t.gob", k.Replicas, k.Killed))
}

// An image has the files of all nodes after the workload, and what a client must find in them.
type image struct {
	// Nodes has the files of node i at index i-1.
	Nodes [][]file
	// Leaders has the preferred leader of each shard.
	Leaders map[uint64]int
	// EventsShard is the shard of the topic events.
	EventsShard uint64
	Model       *model
	Taken       time.Time
}

// buildsMax bounds the attempts to build an image that has every row.
const buildsMax = 20

// loadImage reads an image from a directory, and first builds it if it is missing.
func loadImage(t *testing.T, imagesDir string, key imageKey) *image {
	data, err := os.ReadFile(key.path(imagesDir))
	if errors.Is(err, os.ErrNotExist) {
		var b bytes.Buffer
		// The files depend on the order of background work, and a few images lack a row.
		var built *image
		for try := 0; try == 0 || try < buildsMax && len(built.missingRows(key)) > 0; try++ {
			build := buildImage
			if key.Killed {
				build = loadImage(t, imagesDir, imageKey{Replicas: key.Replicas}).kill
			}
			synctest.Test(t, func(t *testing.T) { built = build(t, key.Replicas) })
		}
		require.Empty(t, built.missingRows(key), "the workload leaves no file of these rows")
		require.NoError(t, gob.NewEncoder(&b).Encode(built))
		data = b.Bytes()
		err = os.WriteFile(key.path(imagesDir), data, 0o600)
	}
	require.NoError(t, err)
	img := new(image)
	require.NoError(t, gob.NewDecoder(bytes.NewReader(data)).Decode(img))
	return img
}

// missingRows returns the rows of which a topology finds no file in an image.
func (img *image) missingRows(key imageKey) (missing []string) {
	for _, tp := range topologies {
		for _, r := range tp.rows() {
			if key == (imageKey{tp.replicas, r.killed}) && len(tp.victims(img, r)) == 0 {
				missing = append(missing, tp.name+"/"+r.name)
			}
		}
	}
	return missing
}

// buildImage leaves the first round of the workload in L6, and the second one above it in L0.
func buildImage(t *testing.T, replicas int) *image {
	h := newHost(replicas)
	defer h.stop()
	img := &image{Model: newModel(), Leaders: make(map[uint64]int)}
	w := newWorkload(t, h, img.Model)
	h.start()
	w.createTopics()
	w.round(1)
	// Close stores what a running Log keeps in memory, such as the state of producers.
	h.stop()
	h.start()
	for _, n := range h.nodes {
		require.NoError(t, n.flush())
		n.holdCompactions.Store(true)
	}
	require.NoError(t, h.awaitLeaders(w.ctx))
	w.round(2)
	if replicas > 0 {
		info, err := w.log().ClusterInfo(w.ctx)
		require.NoError(t, err)
		for _, s := range info.Shards {
			img.Leaders[s.ID] = int(s.Preferred)
			if s.Kind == "dedicated" {
				img.EventsShard = s.ID
			}
		}
	}
	h.stop()
	return img.take(t, h)
}

// kill continues from an image, and kills the nodes with padding in L0 and records in the write-ahead log.
func (img *image) kill(t *testing.T, replicas int) *image {
	h, err := img.boot(replicas)
	require.NoError(t, err)
	defer h.stop()
	w := newWorkload(t, h, img.Model)
	h.start()
	require.NoError(t, h.awaitLeaders(w.ctx))
	for _, n := range h.nodes {
		interruptErasure(t, n)
	}
	w.produceEvents(20)
	time.Sleep(3 * time.Second) // until SYNCED covers the write-ahead log
	synctest.Wait()
	return img.take(t, h)
}

// interruptErasure stops an erasure at the step that writes padding.
func interruptErasure(t *testing.T, n *node) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	const unusedPartition = 1 << 40
	report := func(step string, _, _ int) {
		if strings.Contains(step, "MANIFEST") {
			n.holdCompactions.Store(true)
			time.AfterFunc(time.Millisecond, cancel)
		}
	}
	err := n.currentStore().Purge(ctx, db.PurgeOptions{Partitions: []base.PartitionID{unusedPartition}, Report: report})
	require.ErrorIs(t, err, context.Canceled)
}

// take sets the image's files to those of a host.
func (img *image) take(t *testing.T, h *host) *image {
	img.Nodes, img.Taken = nil, time.Now()
	for _, n := range h.nodes {
		files, err := snapshot(n.disk)
		require.NoError(t, err)
		classify(t, files, img.EventsShard)
		img.Nodes = append(img.Nodes, files)
	}
	return img
}

// boot advances the time to that of the image, and returns a stopped host with its files.
func (img *image) boot(replicas int) (h *host, err error) {
	time.Sleep(time.Until(img.Taken))
	h = newHost(replicas)
	for i, files := range img.Nodes {
		err = errors.Join(err, restore(h.nodes[i].disk, files))
	}
	return h, err
}

// snapshot returns the files of a directory. The data of a file ends at its first bad sector.
func snapshot(disk *faultdisk.Disk) (files []file, err error) {
	paths, err := disk.Files(dir, "")
	if err != nil {
		return nil, err
	}
	for _, p := range paths {
		f, err := disk.FS().Open(p)
		if err != nil {
			return nil, err
		}
		data, err := io.ReadAll(f)
		if errors.Is(err, errBadSector) {
			err = nil
		}
		if err := errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
		files = append(files, file{Path: p, Data: data})
	}
	return files, nil
}

// restore writes files durably.
func restore(disk *faultdisk.Disk, files []file) error {
	fs := disk.FS()
	dirs := make(map[string]bool)
	for _, f := range files {
		if parent := path.Dir(f.Path); !dirs[parent] {
			dirs[parent] = true
			if err := diskfs.MakeDir(fs, parent); err != nil {
				return err
			}
		}
		out, err := fs.Create(f.Path, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		_, err = out.Write(bytes.Clone(f.Data)) // under the race detector, Pebble's files overwrite the argument
		if err := errors.Join(err, out.Sync(), out.Close()); err != nil {
			return err
		}
	}
	for parent := range dirs {
		if err := diskfs.SyncDir(fs, parent); err != nil {
			return err
		}
	}
	return nil
}
