package bucket

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"slices"
	"sync"
)

// An encrypted object is a header and the contents in blocks. Integers are big-endian.
//
//	0          8         9        17     25     57    73
//	+----------+---------+--------+------+------+-----+---------+-----+---------+-----+-
//	| leatencr | version | key id | size | salt | tag | block 0 | tag | block 1 | tag | ...
//	+----------+---------+--------+------+------+-----+---------+-----+---------+-----+-
//
//	key id      HKDF-SHA256(key, no salt, "leat key id"), 8 bytes
//	size        the length of the contents
//	object key  HKDF-SHA256(key, salt, "leat object key"), 32 bytes, for AES-256-GCM
//	header tag  seals no bytes with nonce 0; the associated data is bytes [0, 57) and the object's name
//	block i     seals 64 KiB with nonce i+1; the associated data is the object's name
//
// The last block is shorter, and empty contents have no block. The nonce fixes a block's position, and the
// authenticated size fixes the object's end, even for a reader of a range.
const (
	encryptVersion = 1

	versionAt   = len(EncryptedMagic)
	keyIDAt     = versionAt + 1
	sizeAt      = keyIDAt + keyIDBytes
	saltAt      = sizeAt + 8
	headerTagAt = saltAt + 32
	headerBytes = 73

	keyBytes    = 32
	keyIDBytes  = 8
	tagBytes    = 16
	blockBytes  = 64 << 10
	sealedBytes = blockBytes + tagBytes

	// contentBytesMax keeps stored offsets from overflowing.
	contentBytesMax = 1 << 60
)

type encrypted struct {
	inner Bucket
	keys  []masterKey
}

var _ Bucket = (*encrypted)(nil)

type masterKey struct{ id, secret []byte }

// Encrypted returns a Bucket that encrypts the contents of b's objects. Their names and sizes stay visible.
// Each key has 32 bytes, and is copied. The first key encrypts, and all decrypt.
//
// Read returns only authenticated bytes. Read or its body fails with ErrKey if the object is not encrypted
// with one of the keys, and with ErrCorrupt if it was changed or renamed. A range that begins in the first 64 KiB
// costs one request, and any other two. The source of a Create must not change during the call.
func Encrypted(b Bucket, keys ...[]byte) (Bucket, error) {
	if b == nil {
		return nil, errors.New("no bucket to encrypt")
	}
	if len(keys) == 0 {
		return nil, errors.New("no encryption key")
	}
	e := &encrypted{inner: b}
	for i, key := range keys {
		if len(key) != keyBytes {
			return nil, fmt.Errorf("encryption key %d has %d bytes instead of %d", i+1, len(key), keyBytes)
		}
		id, err := hkdf.Key(sha256.New, key, nil, "leat key id", keyIDBytes)
		if err != nil {
			return nil, err
		}
		e.keys = append(e.keys, masterKey{id, bytes.Clone(key)})
	}
	return e, nil
}

// IsEncrypted reports whether b is a result of Encrypted.
func IsEncrypted(b Bucket) bool {
	_, ok := b.(*encrypted)
	return ok
}

func (e *encrypted) String() string { return Location(e.inner) }

func (e *encrypted) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	if size < 0 || size > contentBytesMax {
		return RequestError(e, "create", name, fmt.Errorf("%w: size %d", fs.ErrInvalid, size))
	}
	header := make([]byte, headerTagAt, headerBytes)
	copy(header, EncryptedMagic)
	header[versionAt] = encryptVersion
	copy(header[keyIDAt:], e.keys[0].id)
	binary.BigEndian.PutUint64(header[sizeAt:], uint64(size))
	rand.Read(header[saltAt:])
	c, err := newObjectCipher(e.keys[0], name, header)
	if err != nil {
		return RequestError(e, "create", name, err)
	}
	header = c.aead.Seal(header, nonce(0), nil, slices.Concat(header, c.name))
	return e.inner.Create(ctx, name, &encrypter{objectCipher: c, header: header, source: r, index: -1}, storedSize(size))
}

func (e *encrypted) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := CheckRead(name, offset, length); err != nil {
		return nil, RequestError(e, "read", name, err)
	}
	// The stored range ends one byte after the last block. That byte reveals an extension if the object ends there.
	first, end := offset/blockBytes, int64(ToEnd)
	if length != ToEnd && length <= contentBytesMax-offset {
		end = blockAt(blocks(offset+length)) + 1
	}
	headerEnd := end
	if first > 0 {
		headerEnd = headerBytes
	}
	// A link that many downloads share can break more often than it carries a block of each.
	body, err := ReadResuming(ctx, e.inner, name, 0, headerEnd)
	if err != nil {
		return nil, err
	}
	d := &decrypter{bucket: e, body: ReportProgress(ctx, body), index: first, skip: offset % blockBytes}
	if err := d.readHeader(name); err != nil {
		body.Close()
		return nil, err
	}
	d.left = Clip(d.size, offset, length)
	if first == 0 {
		if d.size == 0 {
			d.err = d.checkEnd()
		}
		return d, nil
	}
	_, _ = body.Read(make([]byte, 1)) // a connection is reused only after the end of its response
	body.Close()
	if d.left == 0 {
		return io.NopCloser(bytes.NewReader(nil)), nil
	}
	if end != ToEnd {
		end -= blockAt(first)
	}
	d.body, err = ReadResuming(ctx, e.inner, name, blockAt(first), end)
	if err != nil {
		return nil, err
	}
	d.body = ReportProgress(ctx, d.body)
	return d, nil
}

func (e *encrypted) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return e.inner.List(ctx, prefix)
}

func (e *encrypted) Delete(ctx context.Context, name string) error { return e.inner.Delete(ctx, name) }

// openHeader authenticates a header. The header is shorter than headerBytes if the object is.
func (e *encrypted) openHeader(name string, header []byte) (objectCipher, error) {
	switch n := min(len(header), versionAt); {
	case string(header[:n]) != EncryptedMagic[:n]:
		return objectCipher{}, fmt.Errorf("%w: the object is not encrypted; configure no key, or use an empty bucket", ErrKey)
	case len(header) > versionAt && header[versionAt] != encryptVersion:
		return objectCipher{}, fmt.Errorf("%w, or needs a later version of leat: encryption format %d", ErrCorrupt, header[versionAt])
	case len(header) < headerBytes:
		return objectCipher{}, fmt.Errorf("%w: truncated header", ErrCorrupt)
	}
	id := header[keyIDAt:sizeAt]
	i := slices.IndexFunc(e.keys, func(k masterKey) bool { return bytes.Equal(k.id, id) })
	if i < 0 {
		return objectCipher{}, fmt.Errorf("%w: no configured key has id %x; add the key that encrypted the object", ErrKey, id)
	}
	c, err := newObjectCipher(e.keys[i], name, header)
	if err != nil {
		return objectCipher{}, err
	}
	_, err = c.aead.Open(nil, nonce(0), header[headerTagAt:], slices.Concat(header[:headerTagAt], c.name))
	if err != nil || c.size < 0 || c.size > contentBytesMax {
		return objectCipher{}, fmt.Errorf("%w or was renamed: the header fails authentication", ErrCorrupt)
	}
	return c, nil
}

// objectCipher seals and opens the parts of one object.
type objectCipher struct {
	aead cipher.AEAD
	name []byte
	size int64 // of the contents
}

func newObjectCipher(key masterKey, name string, header []byte) (objectCipher, error) {
	derived, err := hkdf.Key(sha256.New, key.secret, header[saltAt:headerTagAt], "leat object key", keyBytes)
	if err != nil {
		return objectCipher{}, err
	}
	block, err := aes.NewCipher(derived)
	if err != nil {
		return objectCipher{}, err
	}
	aead, err := cipher.NewGCM(block)
	return objectCipher{aead, []byte(name), int64(binary.BigEndian.Uint64(header[sizeAt:]))}, err
}

// sealedBlock returns buf with the stored length of a block. It allocates only if buf is too small.
func (c objectCipher) sealedBlock(buf []byte, index int64) []byte {
	n := int(min(c.size-index*blockBytes, blockBytes)) + tagBytes
	return slices.Grow(buf[:0], n)[:n]
}

func nonce(n int64) []byte { return binary.BigEndian.AppendUint64(make([]byte, 4, 12), uint64(n)) }

func blocks(size int64) int64     { return (size + blockBytes - 1) / blockBytes }
func blockAt(index int64) int64   { return headerBytes + index*sealedBytes }
func storedSize(size int64) int64 { return headerBytes + size + blocks(size)*tagBytes }

// encrypter presents a source as an encrypted object. It keeps one block, so that small sequential reads seal
// each block once.
type encrypter struct {
	objectCipher
	header []byte
	source io.ReaderAt

	mu     sync.Mutex
	index  int64 // of the block in sealed, or -1
	sealed []byte
}

func (e *encrypter) ReadAt(p []byte, offset int64) (n int, err error) {
	if offset < 0 {
		return 0, fs.ErrInvalid
	}
	if offset < headerBytes {
		n = copy(p, e.header[offset:])
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for n < len(p) {
		at := offset + int64(n)
		if at >= storedSize(e.size) {
			return n, io.EOF
		}
		index := (at - headerBytes) / sealedBytes
		if index != e.index {
			e.index, e.sealed = -1, e.sealedBlock(e.sealed, index)
			plain := e.sealed[:len(e.sealed)-tagBytes]
			if err := ReadSource(e.source, plain, index*blockBytes); err != nil {
				return n, err
			}
			e.index, e.sealed = index, e.aead.Seal(plain[:0], nonce(index+1), plain, e.name)
		}
		n += copy(p[n:], e.sealed[at-blockAt(index):])
	}
	return n, nil
}

// decrypter is the body that encrypted.Read returns.
type decrypter struct {
	objectCipher
	bucket *encrypted
	body   io.ReadCloser

	index int64 // of the next block in body
	skip  int64 // bytes of that block before the range
	left  int64 // bytes of the range that are still in body
	buf   []byte
	plain []byte // the part of buf that is yet to be returned
	err   error
}

func (d *decrypter) Read(p []byte) (int, error) {
	if len(d.plain) == 0 && d.err == nil {
		d.err = d.readBlock()
	}
	if d.err != nil {
		return 0, d.err
	}
	n := copy(p, d.plain)
	d.plain = d.plain[n:]
	return n, nil
}

func (d *decrypter) Close() error { return d.body.Close() }

func (d *decrypter) readHeader(name string) error {
	header := make([]byte, headerBytes)
	n, err := readUpTo(d.body, header)
	if err != nil {
		return err
	}
	d.objectCipher, err = d.bucket.openHeader(name, header[:n])
	return RequestError(d.bucket, "read", name, err)
}

func (d *decrypter) readBlock() error {
	if d.left == 0 {
		return io.EOF
	}
	d.buf = d.sealedBlock(d.buf, d.index)
	if n, err := readUpTo(d.body, d.buf); err != nil {
		return err
	} else if n < len(d.buf) {
		return d.corrupt("block %d is truncated", d.index)
	}
	plain, err := d.aead.Open(d.buf[:0], nonce(d.index+1), d.buf, d.name)
	if err != nil {
		return d.corrupt("block %d fails authentication", d.index)
	}
	plain = plain[d.skip:]
	d.plain = plain[:min(int64(len(plain)), d.left)]
	d.index, d.skip, d.left = d.index+1, 0, d.left-int64(len(d.plain))
	if d.left == 0 {
		return d.checkEnd()
	}
	return nil
}

// checkEnd reads the byte after the range's last block, which must not exist if the object ends there.
func (d *decrypter) checkEnd() error {
	n, err := readUpTo(d.body, make([]byte, 1))
	if n > 0 && d.index == blocks(d.size) {
		return d.corrupt("data follows the last block")
	}
	return err
}

func (d *decrypter) corrupt(format string, args ...any) error {
	return RequestError(d.bucket, "read", string(d.name), fmt.Errorf("%w: %s", ErrCorrupt, fmt.Sprintf(format, args...)))
}

// readUpTo reads until p is full or r ends. io.ReadFull would report a short object, which is corrupt, with the
// same error as a broken connection.
func readUpTo(r io.Reader, p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		var m int
		m, err = r.Read(p[n:])
		n += m
	}
	if err == io.EOF {
		err = nil
	}
	return n, err
}
