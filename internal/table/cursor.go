package table

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/engine"
)

// Cursors converts positions in a table or an index to text that is safe in a URL. A cursor starts with a hash that names
// its table or index, and programs may have stored it.
type Cursors struct{ id, of string }

// NewCursors returns the Cursors of an index, or of the table itself if the index's name is "".
func NewCursors(table, index, shape string) Cursors {
	id := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", table, index, shape))
	if index == "" {
		return Cursors{string(id[:6]), fmt.Sprintf("table %q", table)}
	}
	return Cursors{string(id[:6]), fmt.Sprintf("index %q", index)}
}

// Format returns the cursor of a position. It is never "".
func (c Cursors) Format(position string) string {
	return base64.RawURLEncoding.EncodeToString([]byte(c.id + position))
}

// Parse returns the position of a cursor, which must contain the given text.
func (c Cursors) Parse(cursor, contains string) (position string, _ error) {
	decoded, err := base64.RawURLEncoding.DecodeString(cursor)
	position, own := strings.CutPrefix(string(decoded), c.id)
	if err != nil || !own || !strings.Contains(position, contains) {
		const shownMax = 64
		return "", &engine.ConfigError{Property: "cursor", Value: cursor[:min(len(cursor), shownMax)],
			Rule: fmt.Sprintf("must be empty, or the Cursor of a row of %s as it is now declared: start again from the first page", c.of)}
	}
	return position, nil
}

// CheckPageSize returns an error unless a page can have n rows.
func CheckPageSize(n int) error {
	if n <= 0 {
		return &engine.ConfigError{Property: "n", Value: strconv.Itoa(n), Rule: "must be positive"}
	}
	return nil
}
