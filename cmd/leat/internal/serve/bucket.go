package serve

import (
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
)

// bucketFlags holds the flags of serve for object storage.
type bucketFlags struct {
	url       string
	keys      settings.KeyFile
	remote    leat.RemoteConfig // without the Bucket
	endBackup bool
}

func (b *bucketFlags) addFlags(f *pflag.FlagSet) {
	f.StringVar(&b.url, "bucket", "", "`URL` of the bucket for tiered storage, and for the continuous backup of a standalone server: "+BucketForms)
	f.Var(&b.keys, settings.KeyFileFlag, "`file` with keys of 32 bytes in hex or base64, one per line. The first key encrypts new objects, and every key can decrypt")
	f.BoolVar(&b.remote.AllowUnencrypted, settings.UnencryptedFlag, false, settings.UnencryptedFlagUsage)
	f.DurationVar(&b.remote.Interval, "bucket-interval", 0, "longest `time` between a write and the start of its upload to the bucket; standalone only (default 1s)")
	f.DurationVar(&b.remote.Retention, "bucket-retention", 0, "`time` that a point-in-time restore can go back; standalone only (default: the value last used with this bucket, or 24h for a new bucket)")
	f.StringVar(&b.remote.Name, "bucket-name", "", "`name` that identifies this server in the bucket. If the server crashes, a replacement with the same name can take the bucket over automatically; without a name, it needs --bucket-take-over")
	f.BoolVar(&b.remote.ReadOnly, "bucket-read-only", false, "restore and read from the bucket, but never write to it, as for a test copy; standalone only")
	f.BoolVar(&b.remote.TakeOver, "bucket-take-over", false, "make this server the one that writes to the bucket, and lock out the server that wrote to it before; set it for one start only")
	f.BoolVar(&b.endBackup, "end-backup", false, "confirm that you have removed --bucket on purpose, which clears the alert about the missing backup; set it for one start only")
}

// remoteConfig returns the config of the bucket, or nil if there is none. The caller must call release after the Log has
// closed.
func (c *Config) remoteConfig() (_ *leat.RemoteConfig, release func(), err error) {
	b := &c.bucket
	for _, s := range c.given {
		switch isOff := s.Value == "false" || s.Value == ""; {
		case !strings.HasPrefix(s.Name, "bucket-") || isOff:
		case b.url == "":
			return nil, nil, cli.Usagef("--%s requires --bucket", s.Name)
		case c.cluster.nodeID != 0 && (s.Name == "bucket-interval" || s.Name == "bucket-retention" || s.Name == "bucket-read-only"):
			return nil, nil, cli.Hintf(cli.Usagef("--%s does not apply to a cluster node, whose bucket is only for tiered storage", s.Name),
				"back up a cluster with \"leat cluster backup --bucket\"")
		}
	}
	if b.url == "" {
		return nil, func() {}, nil
	}
	if c.dirKeys != "" && b.keys == "" && !b.remote.AllowUnencrypted && !b.remote.ReadOnly {
		return nil, nil, settings.ErrUnencryptedBucket
	}
	remote := b.remote
	remote.Bucket, release, err = OpenBucket("--bucket", b.url, b.keys)
	return &remote, release, err
}
