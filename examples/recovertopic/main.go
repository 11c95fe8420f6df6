// Recovertopic copies a deleted topic from a restored backup into a running Log, whose other topics keep their newer records.
//
//	leat backup restore s3://backups/orders restored --time 2026-03-01T09:14:00Z
//	go run ./examples/recovertopic -topic orders -from restored -dir data
//
// The program creates the topic with its old config, but without retention. It copies the waiting jobs whose records
// retention had removed, and then the records. It translates the offsets of the consumer groups, and pauses the queues.
// At the end it prints what is left to do. docs/how-to/backup.md has the whole procedure.
//
// The running Log is reached with leat.Dial. For a listener with TLS or SASL, add those to the DialConfig in run.
//
// Without arguments, the program deletes and recovers a topic in a temporary directory, and exits with status 1 if the
// result is wrong.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leats3"
)

func main() {
	var err error
	if len(os.Args) == 1 {
		err = demonstrate(context.Background(), os.Stdout)
	} else {
		err = run(context.Background(), os.Args[1:], os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "recovertopic:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, out io.Writer) error {
	flags := flag.NewFlagSet("recovertopic", flag.ExitOnError)
	topic := flags.String("topic", "", "`name` of the deleted topic")
	from := flags.String("from", "", "`directory` with a restored backup that has the topic")
	dirKeyFile := flags.String("dir-key-file", "", "`file` with the encryption keys of -from")
	bucketURL := flags.String("bucket", "", "s3:// or file:// `URL` of the bucket, if the topic has tiered records")
	keyFile := flags.String("key-file", "", "`file` with the encryption keys of -bucket")
	dir := flags.String("dir", "", "data `directory` of the running Log, which needs --socket")
	addr := flags.String("addr", "", "`host:port` of the running Log, which needs --allow-dial")
	keepNewer := flags.Bool("keep-newer", false, "if a client has created the topic again, move its records behind the recovered ones")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if *topic == "" || *from == "" || (*dir == "") == (*addr == "") || flags.NArg() > 0 {
		return errors.New("pass -topic, -from, and either -dir or -addr; -help lists the flags")
	}

	cfg := leat.Config{Dir: *from, ReadOnly: true}
	if *dirKeyFile != "" {
		cfg.Encryption = leat.KeyFile(*dirKeyFile)
	}
	if *bucketURL != "" {
		bucket, err := openBucket(*bucketURL)
		if err != nil {
			return err
		}
		if c, ok := bucket.(io.Closer); ok {
			defer c.Close()
		}
		if *keyFile != "" {
			keys, err := leat.KeyFile(*keyFile)(ctx)
			if err != nil {
				return err
			}
			if bucket, err = leat.EncryptedBucket(bucket, keys...); err != nil {
				return err
			}
		}
		cfg.Remote = &leat.RemoteConfig{Bucket: bucket, ReadOnly: true}
	}
	restored, err := leat.Open(ctx, cfg)
	if err != nil {
		return err
	}
	defer restored.Close()

	dial := leat.DialConfig{Dir: *dir}
	if *addr != "" {
		dial.Addrs = []string{*addr}
	}
	live, err := leat.Dial(ctx, dial)
	if err != nil {
		return err
	}
	defer live.Close()

	r := &recovery{restored: restored, live: live, topic: *topic, keepNewer: *keepNewer, out: out}
	return r.run(ctx)
}

func openBucket(rawURL string) (leat.Bucket, error) {
	if u, err := url.Parse(rawURL); err == nil && u.Scheme == "file" {
		path := filepath.FromSlash(u.Path)
		if len(path) > 1 && filepath.VolumeName(path[1:]) != "" { // file:///C:/backup
			path = path[1:]
		}
		return leat.DirBucket(path), nil
	}
	return leats3.Open(rawURL)
}
