package leats3

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"io"
	"io/fs"
	"sync"

	"github.com/leatlog/leat/internal/backup/bucket"
)

const hashBufferBytes = 64 << 10

// upload is the body of a PUT.
type upload struct {
	size int64

	mu     sync.Mutex
	source io.ReaderAt // nil once detached
	offset int64
	err    error // of the source
}

func (u *upload) Read(p []byte) (int, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.offset == u.size {
		return 0, io.EOF
	}
	if u.source == nil {
		return 0, fs.ErrClosed
	}
	p = p[:min(int64(len(p)), u.size-u.offset)]
	u.err = bucket.ReadSource(u.source, p, u.offset)
	if u.err != nil {
		return 0, u.err
	}
	u.offset += int64(len(p))
	return len(p), nil
}

// detach ends the use of the source, and returns its error. After a cancellation or an early response, net/http
// continues to read a body in the background, while Create's caller may already reuse its buffer.
func (u *upload) detach() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.source = nil
	return u.err
}

// contentMD5 returns the value of the Content-MD5 header.
func contentMD5(ctx context.Context, r io.ReaderAt, size int64) (string, error) {
	hash, buf := md5.New(), make([]byte, min(size, hashBufferBytes))
	for offset := int64(0); offset < size; offset += int64(len(buf)) {
		if err := ctx.Err(); err != nil {
			return "", err
		}
		buf = buf[:min(size-offset, hashBufferBytes)]
		if err := bucket.ReadSource(r, buf, offset); err != nil {
			return "", err
		}
		hash.Write(buf)
	}
	return base64.StdEncoding.EncodeToString(hash.Sum(nil)), nil
}
