package leats3

import (
	"fmt"
	"io"

	"github.com/leatlog/leat/internal/backup/bucket"
)

// download is the body that Bucket.Read returns.
type download struct {
	body    io.ReadCloser
	fail    func(error) error
	left    int64 // bytes of the range still to return, or bucket.ToEnd
	exactly bool  // left comes from the object's size, so an earlier end is a truncation
}

// seek positions the download at the requested range. contentLength is -1 if the response has none.
func (d *download) seek(contentRange string, contentLength, offset, length int64) error {
	first, size := int64(0), contentLength
	if contentRange != "" {
		if _, err := fmt.Sscanf(contentRange, "bytes %d-%d/%d", &first, new(int64), &size); err != nil || first != offset || size < 0 {
			return fmt.Errorf("the store returned the range %q for offset %d", contentRange, offset)
		}
	}
	d.left, d.exactly = length, size >= 0
	if d.exactly {
		d.left = bucket.Clip(size, offset, length)
	}
	if d.left == 0 {
		return nil
	}
	// HTTP allows a server to ignore the range and send the whole object.
	_, err := io.CopyN(io.Discard, d.body, offset-first)
	if err == io.EOF {
		if d.exactly {
			return io.ErrUnexpectedEOF
		}
		d.left, err = 0, nil
	}
	return err
}

func (d *download) Read(p []byte) (int, error) {
	if d.left == 0 {
		return 0, io.EOF
	}
	if d.left > 0 {
		p = p[:min(int64(len(p)), d.left)]
	}
	n, err := d.body.Read(p)
	if d.left > 0 {
		d.left -= int64(n)
	}
	if err == io.EOF {
		if !d.exactly || d.left == 0 {
			return n, io.EOF
		}
		err = io.ErrUnexpectedEOF
	}
	return n, d.fail(err)
}

func (d *download) Close() error { return d.fail(d.body.Close()) }
