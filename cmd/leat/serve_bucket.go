package main

import (
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat"
)

// serveBucket holds the flags of serve for object storage.
type serveBucket struct {
	url       string
	keys      keyFile
	remote    leat.RemoteConfig // without the Bucket
	endBackup bool
}

func (b *serveBucket) addFlags(f *pflag.FlagSet) {
	f.StringVar(&b.url, "bucket", "", "`URL` of the bucket for tiered storage, and for the continuous backup of a standalone server: "+bucketForms)
	f.Var(&b.keys, keyFileFlag, "`file` with keys of 32 bytes in hex or base64, one per line. The first key encrypts new objects, and every key can decrypt")
	f.BoolVar(&b.remote.AllowUnencrypted, unencryptedFlag, false, unencryptedFlagUsage)
	f.DurationVar(&b.remote.Interval, "bucket-interval", 0, "longest `time` between a write and the start of its upload to the bucket; standalone only (default 1s)")
	f.DurationVar(&b.remote.Retention, "bucket-retention", 0, "`time` that a point-in-time restore can go back; standalone only (default: the value last used with this bucket, or 24h for a new bucket)")
	f.StringVar(&b.remote.Name, "bucket-name", "", "`name` that identifies this server in the bucket. If the server crashes, a replacement with the same name can take the bucket over automatically; without a name, it needs --bucket-take-over")
	f.BoolVar(&b.remote.ReadOnly, "bucket-read-only", false, "restore and read from the bucket, but never write to it, as for a test copy; standalone only")
	f.BoolVar(&b.remote.TakeOver, "bucket-take-over", false, "make this server the one that writes to the bucket, and lock out the server that wrote to it before; set it for one start only")
	f.BoolVar(&b.endBackup, "end-backup", false, "confirm that you have removed --bucket on purpose, which clears the alert about the missing backup; set it for one start only")
}

// remoteConfig returns the config of the bucket, or nil if there is none. The caller must call release after the Log has
// closed.
func (c *serveConfig) remoteConfig() (_ *leat.RemoteConfig, release func(), err error) {
	b := &c.bucket
	for _, s := range c.given {
		switch isOff := s.Value == "false" || s.Value == ""; {
		case !strings.HasPrefix(s.Name, "bucket-") || isOff:
		case b.url == "":
			return nil, nil, usagef("--%s requires --bucket", s.Name)
		case c.cluster.nodeID != 0 && (s.Name == "bucket-interval" || s.Name == "bucket-retention" || s.Name == "bucket-read-only"):
			return nil, nil, hintf(usagef("--%s does not apply to a cluster node, whose bucket is only for tiered storage", s.Name),
				"back up a cluster with \"leat cluster backup --bucket\"")
		}
	}
	if b.url == "" {
		return nil, func() {}, nil
	}
	if c.dirKeys != "" && b.keys == "" && !b.remote.AllowUnencrypted && !b.remote.ReadOnly {
		return nil, nil, errUnencryptedBucket
	}
	remote := b.remote
	remote.Bucket, release, err = openBucket("--bucket", b.url, b.keys)
	return &remote, release, err
}
