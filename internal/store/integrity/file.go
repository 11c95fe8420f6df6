package integrity

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/vlog"
)

type kind uint8

const (
	kindOther kind = iota
	kindTable
	kindBlob
	kindWAL
	kindValues
	kindManifest
	kindOptions
	kindManifestMarker
	kindFormatMarker
)

// affixes surround the number in a file's name. A marker's name continues with its value.
var affixes = [...]struct{ prefix, suffix string }{
	kindTable:          {"", ".sst"},
	kindBlob:           {"", ".blob"},
	kindWAL:            {"", ".log"},
	kindValues:         {"", vlog.Suffix},
	kindManifest:       {"MANIFEST-", ""},
	kindOptions:        {"OPTIONS-", ""},
	kindManifestMarker: {diskfs.ManifestMarkerPrefix, ""},
	kindFormatMarker:   {"marker.format-version.", ""},
}

// fileID identifies a file of a store.
type fileID struct {
	kind   kind
	number uint64
}

// parseName returns the identity of a file, which is zero for an unknown name, and the value of a marker.
func parseName(name string) (id fileID, value string) {
	for k := kindTable; int(k) < len(affixes); k++ {
		digits, begins := strings.CutPrefix(name, affixes[k].prefix)
		digits, ends := strings.CutSuffix(digits, affixes[k].suffix)
		if !begins || !ends {
			continue
		}
		if k >= kindManifestMarker {
			digits, value, _ = strings.Cut(digits, ".")
		}
		if n, err := strconv.ParseUint(digits, 10, 64); err == nil {
			return fileID{k, n}, value
		}
	}
	return fileID{}, ""
}

// IsWAL reports whether a name is that of a write-ahead log. The program may keep other logs, such as app.log, in the directory.
func IsWAL(name string) bool {
	id, _ := parseName(name)
	return id.kind == kindWAL
}

// IsOptions reports whether a name is that of a file with Pebble's options.
func IsOptions(name string) bool {
	id, _ := parseName(name)
	return id.kind == kindOptions
}

// String returns the name of one of Pebble's files, without the value of a marker.
func (id fileID) String() string {
	return fmt.Sprintf("%s%06d%s", affixes[id.kind].prefix, id.number, affixes[id.kind].suffix)
}
