package bench

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

const (
	// diskChunkBytes is the size of the largest write, and diskWriters the number of writes in flight.
	diskChunkBytes, diskWriters = 4 << 20, 2
	// diskBlockBytes is the unit of direct I/O, to which every chunk is padded.
	diskBlockBytes = 4 << 10
	// diskHeaderBytes is the size of the length that precedes the values of a chunk.
	diskHeaderBytes = 4
)

// Disk is the baseline: the fastest known way to make the same bytes durable. It overwrites the
// blocks of one file with direct I/O and fdatasync, without checksums or an index.
func Disk() System {
	return System{
		Name:       "disk",
		Persistent: true,
		Open:       func(_ context.Context, cfg Config) (Instance, error) { return openDisk(cfg) },
	}
}

type diskInstance struct {
	file        *os.File
	recordBytes int
	end         atomic.Int64 // of the last chunk
}

func openDisk(cfg Config) (*diskInstance, error) {
	const flags = os.O_CREATE | os.O_WRONLY
	path := filepath.Join(cfg.Dir, "raw")
	direct := unix.O_DIRECT
	if cfg.Buffered {
		direct = 0
	}
	f, err := os.OpenFile(path, flags|direct, 0o644)
	if errors.Is(err, unix.EINVAL) { // the file system has no direct I/O
		f, err = os.OpenFile(path, flags, 0o644)
	}
	if err != nil {
		return nil, err
	}
	d := &diskInstance{file: f, recordBytes: cfg.RecordBytes}
	end, err := f.Seek(0, io.SeekEnd)
	d.end.Store(end)
	for filler := newChunk(diskChunkBytes); err == nil && cfg.RecycledBytes > 0; cfg.RecycledBytes -= diskChunkBytes {
		rand.Read(filler[:diskChunkBytes])
		_, err = f.Write(filler[:diskChunkBytes])
	}
	if err = errors.Join(err, f.Sync()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return d, nil
}

func (d *diskInstance) Close() error {
	return errors.Join(d.file.Truncate(d.end.Load()), d.file.Close())
}

// chunk is a header and the values that follow it.
type chunk []byte

// newChunk returns an empty chunk with room for n bytes, including the header. Go aligns an allocation
// of more than 32 KiB to a page, as direct I/O requires.
func newChunk(n int) chunk { return make(chunk, diskHeaderBytes, max(wholeBlocks(n), 64<<10)) }

func wholeBlocks(n int) int { return (n + diskBlockBytes - 1) / diskBlockBytes * diskBlockBytes }

// write makes a chunk durable. It may be called concurrently.
func (d *diskInstance) write(c chunk) error {
	binary.LittleEndian.PutUint32(c, uint32(len(c)))
	size := int64(wholeBlocks(len(c)))
	if _, err := d.file.WriteAt(c[:size], d.end.Add(size)-size); err != nil {
		return err
	}
	return unix.Fdatasync(int(d.file.Fd()))
}

// visit calls f with each value of a chunk, and returns their number.
func (d *diskInstance) visit(c chunk, f func(value []byte)) (n int) {
	for rest := c[diskHeaderBytes:]; len(rest) > 0; rest = rest[d.recordBytes:] {
		f(rest[:d.recordBytes])
		n++
	}
	return n
}

func (d *diskInstance) NewProducer(_ context.Context, goal Goal) (Producer, error) {
	return d.newProducer(goal, func(chunk) {}), nil
}

// diskProducer fills one chunk while its writers write the ones before.
type diskProducer struct {
	writers sync.WaitGroup
	eager   bool // write a chunk as soon as a writer is free

	mu      sync.Mutex
	changed sync.Cond // on mu
	open    chunk
	due     bool // open is to be written
	writing int
	closed  bool
	err     error
}

// newProducer returns a producer that calls durable with each chunk, one at a time.
func (d *diskInstance) newProducer(goal Goal, durable func(chunk)) *diskProducer {
	p := &diskProducer{eager: goal == Latency, open: newChunk(diskChunkBytes)}
	p.changed.L = &p.mu
	for range diskWriters {
		p.writers.Go(func() {
			c := newChunk(diskChunkBytes)
			p.mu.Lock()
			defer p.mu.Unlock()
			for !p.closed {
				if !p.due {
					p.changed.Wait()
					continue
				}
				c, p.open, p.due = p.open, c[:diskHeaderBytes], false
				p.writing++
				p.changed.Broadcast()
				p.mu.Unlock()
				err := d.write(c)
				p.mu.Lock()
				durable(c)
				p.writing--
				p.err = errors.Join(p.err, err)
				p.changed.Broadcast()
			}
		})
	}
	return p
}

func (p *diskProducer) Send(_ context.Context, _, value []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.open)+len(value) > cap(p.open) {
		p.submitLocked()
		p.changed.Wait()
	}
	p.open = append(p.open, value...)
	if p.eager {
		p.submitLocked()
	}
	return p.err
}

func (p *diskProducer) submitLocked() {
	if !p.due && len(p.open) > diskHeaderBytes {
		p.due = true
		p.changed.Broadcast()
	}
}

func (p *diskProducer) Flush(context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.submitLocked(); p.due || p.writing > 0; {
		p.changed.Wait()
	}
	return p.err
}

func (p *diskProducer) Close() error {
	p.mu.Lock()
	p.closed = true
	p.changed.Broadcast()
	p.mu.Unlock()
	p.writers.Wait()
	return nil
}

func (d *diskInstance) NewSyncProducer(_ context.Context, writers int) (SyncProducer, error) {
	p := diskSyncProducer{disk: d, chunks: make([]chunk, writers)}
	for i := range p.chunks {
		p.chunks[i] = newChunk(diskHeaderBytes + d.recordBytes)
	}
	return p, nil
}

// diskSyncProducer writes each record as a chunk of its own. A plain file has no group commit.
type diskSyncProducer struct {
	disk   *diskInstance
	chunks []chunk // one per writer
}

func (p diskSyncProducer) SendSync(_ context.Context, writer int, value []byte) error {
	return p.disk.write(append(p.chunks[writer], value...))
}

func (diskSyncProducer) Close() error { return nil }

func (d *diskInstance) NewConsumer(context.Context) (Consumer, error) {
	f, err := os.Open(d.file.Name())
	if err != nil {
		return nil, err
	}
	return &diskConsumer{disk: d, file: f, buf: newChunk(diskChunkBytes)}, nil
}

// diskConsumer reads one chunk at a time, through the page cache.
type diskConsumer struct {
	disk *diskInstance
	file *os.File
	buf  chunk
	at   int64
}

func (c *diskConsumer) Poll(_ context.Context, visit func([]byte)) (int, error) {
	if c.at == c.disk.end.Load() {
		return 0, io.EOF
	}
	if _, err := c.file.ReadAt(c.buf, c.at); err != nil {
		return 0, err
	}
	whole := c.buf[:binary.LittleEndian.Uint32(c.buf)]
	if _, err := c.file.ReadAt(whole, c.at); err != nil {
		return 0, err
	}
	c.at += int64(wholeBlocks(len(whole)))
	return c.disk.visit(whole, visit), nil
}

func (c *diskConsumer) Pause(context.Context) error  { return nil }
func (c *diskConsumer) Resume(context.Context) error { return nil }
func (c *diskConsumer) Close() error                 { return c.file.Close() }
