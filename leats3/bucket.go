package leats3

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"math"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/leatlog/leat/internal/backup/bucket"
)

// Bucket is the objects below one prefix of an S3 bucket. It is safe for concurrent use.
//
// Each request is attempted once, and blocks until it ends or its context is done. A denied request, and one with
// invalid credentials, fails with an error that matches [fs.ErrPermission]. If the bucket does not exist, the error
// does not match [fs.ErrNotExist].
//
// It uses no multipart uploads, copies, tags or versions.
type Bucket struct {
	location location
	region   string
	client   minio.Core
	keys     *keyCache
	owned    *http.Transport // nil with WithTransport
	// ignoresEncryption stops all uploads. Otherwise a retry would find the unencrypted object, and take it for success.
	ignoresEncryption atomic.Bool
}

var _ bucket.Bucket = (*Bucket)(nil)

// Open returns the Bucket at a URL of the form s3://name/prefix. The package's documentation lists the URL's
// parameters and the environment variables.
//
// Open reads configuration files but does not use the network, so a missing bucket or a wrong key fails the first
// request. If no source of credentials is configured, the error matches [fs.ErrPermission].
func Open(rawURL string, opts ...Option) (*Bucket, error) {
	b, err := open(rawURL, opts)
	if err != nil {
		return nil, fmt.Errorf("leats3: %w", err)
	}
	return b, nil
}

func open(rawURL string, opts []Option) (*Bucket, error) {
	l, err := parseLocation(rawURL)
	if err != nil {
		return nil, err
	}
	o := options{instanceMetadata: l.instanceMetadata}
	for _, opt := range opts {
		if opt != nil {
			opt(&o)
		}
	}
	p := loadProfile()
	endpoint, region, err := l.resolve(p)
	if err != nil {
		return nil, err
	}
	b := &Bucket{location: l, region: region}
	transport := o.transport
	if transport == nil {
		b.owned, err = newTransport(p)
		if err != nil {
			return nil, err
		}
		transport = b.owned
	}
	source, err := chooseSource(o, p, endpoint, region, transport)
	if err != nil {
		return nil, err
	}
	b.keys = newKeyCache(source)
	b.client.Client, err = minio.New(endpoint.Host, &minio.Options{
		Creds:        b.keys.signer,
		Secure:       endpoint.Scheme == "https",
		Transport:    b.pinHost(&checkedTransport{RoundTripper: transport}, endpoint),
		Region:       region, // without it, minio-go needs s3:GetBucketLocation
		BucketLookup: l.lookup,
		MaxRetries:   1, // counts the first attempt
	})
	if err != nil {
		return nil, err
	}
	// minio-go defaults to the dual-stack hosts, so that pinHost would have to sign every request again.
	b.client.SetS3EnableDualstack(strings.Contains(endpoint.Host, ".dualstack."))
	return b, nil
}

// String returns the bucket's URL, which contains no credentials.
func (b *Bucket) String() string { return b.location.url }

// Close closes idle connections, which ends their goroutines. Call it after the last request. It is idempotent,
// and returns nil.
func (b *Bucket) Close() error {
	if b.owned != nil {
		b.owned.CloseIdleConnections()
	}
	return nil
}

// Create atomically stores the first size bytes of r. If the name is taken, the error matches [fs.ErrExist]. After
// any other error the object may or may not exist. Create reads r twice, for the checksum and for the upload, and
// does not use it after returning.
func (b *Bucket) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	return b.requestError(ctx, opCreate, name, b.create(ctx, name, r, size))
}

// Read returns length bytes of an object from offset, or the rest if length is -1. A range is cut short at the
// object's end. If the object does not exist, the error matches [fs.ErrNotExist]. ctx also governs the returned
// body, which the caller must close.
func (b *Bucket) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	r, err := b.read(ctx, name, offset, length)
	return r, b.requestError(ctx, opRead, name, err)
}

// List yields the names that have a prefix, in bytewise order. The prefix is empty or ends in a slash. An error
// ends the sequence. List requests up to 1,000 names at a time, as the iteration needs them, and skips the keys
// that leat cannot have written, such as the folder markers of web consoles.
func (b *Bucket) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		if err := b.list(ctx, prefix, yield); err != nil {
			yield("", b.requestError(ctx, opList, prefix, err))
		}
	}
}

// Delete removes an object. It succeeds if the object does not exist.
func (b *Bucket) Delete(ctx context.Context, name string) error {
	err := b.begin(ctx, bucket.CheckName(name))
	if err == nil {
		err = b.client.RemoveObject(ctx, b.location.name, b.location.prefix+name, minio.RemoveObjectOptions{})
	}
	if err = b.requestError(ctx, opDelete, name, err); errors.Is(err, fs.ErrNotExist) {
		return nil // Amazon S3 reports success, but some stores do not
	}
	return err
}

// begin returns the reason not to start a request, if there is one. invalid is the result of checking its arguments.
func (b *Bucket) begin(ctx context.Context, invalid error) error {
	if invalid != nil {
		return invalid
	}
	return b.keys.prepare(ctx)
}

func (b *Bucket) create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	if err := b.begin(ctx, bucket.CheckCreate(name, size)); err != nil {
		return err
	}
	if b.ignoresEncryption.Load() {
		return errNotEncrypted
	}
	sum, err := contentMD5(ctx, r, size)
	if err != nil {
		return err
	}
	// One plain PUT with Content-MD5 is what all stores understand. Some ignore the condition of a multipart
	// upload, or reject signed chunks and trailing checksums.
	opts := minio.PutObjectOptions{DisableContentSha256: true, ServerSideEncryption: b.location.encryption}
	opts.SetMatchETagExcept("*")
	body := &upload{source: r, size: size}
	info, err := b.client.PutObject(ctx, b.location.name, b.location.prefix+name, body, size, sum, "", opts)
	if errors.Is(err, errNotEncrypted) {
		b.ignoresEncryption.Store(true)
	}
	if sourceErr := body.detach(); err != nil && sourceErr != nil {
		return sourceErr
	}
	resp := minio.ToErrorResponse(err)
	if resp.StatusCode != 0 && b.owned != nil {
		// After rejecting an upload, MinIO drops the connection without announcing it, which would fail the next upload.
		b.owned.CloseIdleConnections()
	}
	if err == nil && info.ETag == "" || resp.StatusCode == http.StatusPreconditionFailed && resp.XMLName.Local == "" {
		// A bare status may be a proxy's, so only the object is evidence.
		if stored, readErr := b.storedMD5(ctx, name); readErr != nil {
			return fmt.Errorf("the store has not confirmed the outcome: %v", readErr)
		} else if err == nil && stored != sum {
			return errors.New("the store has not confirmed the upload, and has other contents")
		}
	}
	return err
}

// storedMD5 is contentMD5 for an object, which it downloads.
func (b *Bucket) storedMD5(ctx context.Context, name string) (string, error) {
	body, err := b.Read(ctx, name, 0, bucket.ToEnd)
	if err != nil {
		return "", err
	}
	hash := md5.New()
	_, err = io.Copy(hash, body)
	return base64.StdEncoding.EncodeToString(hash.Sum(nil)), errors.Join(err, body.Close())
}

func (b *Bucket) read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := b.begin(ctx, bucket.CheckRead(name, offset, length)); err != nil {
		return nil, err
	}
	var opts minio.GetObjectOptions
	if length != bucket.ToEnd && length < math.MaxInt64-offset {
		// An empty range requests one byte. A HEAD request could not distinguish a missing object from a missing bucket.
		opts.Set("Range", fmt.Sprintf("bytes=%d-%d", offset, offset+max(length, 1)-1))
	} else if offset > 0 {
		opts.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	body, info, header, err := b.client.GetObject(ctx, b.location.name, b.location.prefix+name, opts)
	if minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable {
		return http.NoBody, nil
	} else if err != nil {
		return nil, err
	}
	bucket.ReportAge(ctx, info.LastModified, func() (time.Time, error) { return http.ParseTime(header.Get("Date")) })
	d := &download{body: body, fail: func(err error) error { return b.requestError(ctx, opRead, name, err) }}
	if err := d.seek(header.Get("Content-Range"), info.Size, offset, length); err != nil {
		body.Close()
		return nil, err
	}
	return d, nil
}

func (b *Bucket) list(ctx context.Context, prefix string, yield func(string, error) bool) error {
	if err := b.begin(ctx, bucket.CheckPrefix(prefix)); err != nil {
		return err
	}
	opts := minio.ListObjectsOptions{Prefix: b.location.prefix + prefix, Recursive: true, FetchOwner: new(false), MaxKeys: bucket.PageSize(ctx)}
	if after := bucket.StartAfter(ctx, prefix); after != "" {
		opts.StartAfter = b.location.prefix + after
	}
	var previous string
	for object := range b.client.ListObjectsIter(ctx, b.location.name, opts) {
		switch {
		case object.Err != nil:
			return object.Err
		case !strings.HasPrefix(object.Key, opts.Prefix):
			return fmt.Errorf("the store listed %q, which lacks the prefix", object.Key)
		}
		if name := object.Key[len(b.location.prefix):]; bucket.CheckName(name) == nil {
			if name == previous {
				return fmt.Errorf("the store listed %q twice", name)
			} else if name < previous {
				return fmt.Errorf("%w: the store listed %q after %q, but leat needs sorted listings", errors.ErrUnsupported, name, previous)
			}
			previous = name
			if !yield(name, nil) {
				return nil
			}
		}
		// The next name may need a request, and the caller may have outlasted the credentials.
		if err := b.keys.prepare(ctx); err != nil {
			return err
		}
	}
	return ctx.Err() // minio-go ends a canceled listing silently
}
