package tier

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/raftmeta"
)

const (
	// WatchInterval is the time between calls of CloneDetector.Watch. Several fit into a CollectInterval.
	WatchInterval = CollectInterval / 4
	// tokensKept is the number of tokens that the metadata keeps although they are not listed: their objects may be in flight.
	tokensKept = 32
	// tokensConfig is the config that holds a cluster's tokens, oldest first.
	tokensConfig = "tokens"
	// tokenSuffix distinguishes the objects of tokens from those that a file manager leaves.
	tokenSuffix = ".token"
)

// ErrCloned means that two clusters with the same id have used the bucket.
var ErrCloned = errors.New("a clone of this cluster, or its original, has used the same bucket, so neither deletes expired segments. Stop the " +
	"other cluster permanently, or give it a copy of the bucket; then start one node once with RemoteConfig.TakeOver (--bucket-take-over)")

// Configs is the part of engine.Engine that a CloneDetector uses.
type Configs interface {
	RefreshConfigs(ctx context.Context) error
	Configured(r raftmeta.Resource) map[string]string
	AlterConfigured(ctx context.Context, r raftmeta.Resource, change func(map[string]string) (map[string]string, error)) error
}

// CloneDetector finds out whether a cluster shares its bucket with a clone of its disks. Nothing on those disks tells the two
// apart, but their metadata diverges.
//
// A CollectInterval before it deletes, the controller commits a random token to the metadata, and then creates an object of
// that name. A node that lists a token which its metadata lacks responds with a new token, which the other cluster's metadata
// lacks. Neither deletes while it lists an unknown token.
//
// The controller also replaces the token at its start and after writes, so a clone finds an unknown one even if its original
// cannot respond. Until the original has done so, the clone does not differ from a moved cluster.
//
// It is safe for concurrent use.
type CloneDetector struct {
	Bucket  bucket.Bucket
	Configs Configs
	// Cluster returns the cluster's id.
	Cluster func() string

	cloned atomic.Bool

	mu base.WaitMutex
	// TakeOver makes the first check delete the unknown tokens. A clone that still runs responds again.
	TakeOver  bool
	responded bool // since the node has first listed an unknown token
}

// Cloned reports whether the last check has found a clone. It does not block.
func (d *CloneDetector) Cloned() bool { return d.cloned.Load() }

// Watch responds to a clone, and then returns ErrCloned. With announce, it creates a new token in any case.
func (d *CloneDetector) Watch(ctx context.Context, announce bool) error {
	_, err := d.check(ctx, announce)
	return err
}

// check is Watch. listed reports that the bucket had a token of the cluster's own.
func (d *CloneDetector) check(ctx context.Context, announce bool) (listed bool, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	own, unknown, err := d.list(ctx)
	if err == nil && d.TakeOver {
		err, unknown = d.remove(ctx, unknown), nil
	}
	if err != nil {
		return false, err
	}
	cloned := len(unknown) > 0
	d.cloned.Store(cloned)
	d.TakeOver = false
	if announce || cloned && (!d.responded || len(own) == 0) {
		if err := d.replace(ctx, own); err != nil {
			return false, err
		}
	}
	d.responded = cloned
	if cloned {
		return false, ErrCloned
	}
	return len(own) > 0, nil
}

func (d *CloneDetector) prefix() string {
	return fmt.Sprintf("%s%x/", segments.TokensPrefix, d.Cluster())
}

func (d *CloneDetector) resource() raftmeta.Resource {
	return raftmeta.Resource{Kind: raftmeta.ResourceNodes, Name: "bucket-tokens/" + d.Cluster()}
}

// list returns the bucket's tokens. It reads the metadata afterwards, so that it knows each token of another node.
func (d *CloneDetector) list(ctx context.Context) (own, unknown []string, err error) {
	var tokens []string
	for name, err := range bucket.Names(ctx, d.Bucket, d.prefix(), "") {
		if err != nil {
			return nil, nil, fmt.Errorf("%w: %w", storetype.ErrRemote, err)
		}
		if token, ok := strings.CutSuffix(path.Base(name), tokenSuffix); ok {
			tokens = append(tokens, token)
		}
	}
	if err := d.Configs.RefreshConfigs(ctx); err != nil {
		return nil, nil, err
	}
	known := strings.Fields(d.Configs.Configured(d.resource())[tokensConfig])
	for _, token := range tokens {
		if slices.Contains(known, token) {
			own = append(own, token)
		} else {
			unknown = append(unknown, token)
		}
	}
	return own, unknown, nil
}

// replace creates a new token, and deletes the listed ones.
func (d *CloneDetector) replace(ctx context.Context, listed []string) error {
	if len(listed) >= tokensKept { // deletions keep failing
		if err := d.remove(ctx, listed[1:]); err != nil {
			return err
		}
	}
	token := rand.Text()
	err := d.Configs.AlterConfigured(ctx, d.resource(), func(now map[string]string) (map[string]string, error) {
		var kept []string
		known := strings.Fields(now[tokensConfig])
		for i, t := range known {
			if len(known)-i < tokensKept || slices.Contains(listed, t) {
				kept = append(kept, t)
			}
		}
		return map[string]string{tokensConfig: strings.Join(append(kept, token), " ")}, nil
	})
	if err != nil {
		return err
	}
	err = bucket.Retry(ctx, func() error { return bucket.Put(ctx, d.Bucket, d.prefix()+token+tokenSuffix, []byte(token)) })
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%w: %w", storetype.ErrRemote, err)
	}
	return d.remove(ctx, listed)
}

func (d *CloneDetector) remove(ctx context.Context, tokens []string) error {
	for _, token := range tokens {
		if err := bucket.Retry(ctx, func() error { return d.Bucket.Delete(ctx, d.prefix()+token+tokenSuffix) }); err != nil {
			return fmt.Errorf("%w: %w", storetype.ErrRemote, err)
		}
	}
	return nil
}
