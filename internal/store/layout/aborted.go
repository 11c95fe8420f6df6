package layout

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
)

const abortedVersion = 1

var errAborted = errors.New("aborted transaction cannot be decoded")

// Aborted is a stored aborted transaction, keyed by its marker's offset. It exists as long as
// the marker does.
type Aborted struct {
	Marker   base.Offset
	Producer int64
	First    base.Offset
	Stable   base.Offset // the last stable offset after the marker
}

// Encode returns the stored form of e.
func (e *Aborted) Encode() []byte {
	b := binary.AppendUvarint([]byte{abortedVersion}, uint64(e.Producer))
	b = binary.AppendUvarint(b, uint64(e.First))
	return binary.AppendUvarint(b, uint64(e.Stable))
}

// Decode decodes b into e.
func (e *Aborted) Decode(b []byte) error {
	if len(b) == 0 || b[0] != abortedVersion {
		return errAborted
	}
	d := binfmt.NewDecoder(b[1:])
	e.Producer = int64(d.UvarintUpTo(math.MaxInt64))
	e.First = d.Offset()
	e.Stable = d.Offset()
	if !d.Done() {
		return errAborted
	}
	return nil
}
