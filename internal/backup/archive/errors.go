package archive

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
)

// The root package exports and documents these errors.
var (
	ErrFenced   = errors.New("leat: the bucket has another writer")
	ErrNoBackup = errors.New("leat: no backup to restore")
)

// errUnusable means that a bucket responds, but must not be used.
var errUnusable = errors.New("unusable bucket")

// errNoIdentity means that a bucket has objects, but neither an identity nor a copy of it.
var errNoIdentity = fmt.Errorf("no object %q", identityName)

var errReused = unusable("it was emptied, and another Log uses it now")

func unusable(format string, args ...any) error {
	return fmt.Errorf("%w: %w: %w", storetype.ErrRemote, errUnusable, fmt.Errorf(format, args...))
}

// IsRejection reports whether err means that the bucket or the configuration is wrong, rather than unavailable.
func IsRejection(err error) bool {
	return errors.Is(err, errUnusable) || errors.Is(err, ErrFenced) || errors.Is(err, bucket.ErrKey) || errors.Is(err, storetype.ErrNewerFormat) ||
		errors.Is(err, errors.ErrUnsupported) || errors.Is(err, bucket.ErrMisconfigured)
}

// objectError adds the name of an object to the error of a request, which may be nil.
func objectError(name string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, bucket.ErrCorrupt), errors.Is(err, db.ErrBadCommit):
		return fmt.Errorf("%w: %w: %s: %w", storetype.ErrRemote, storetype.ErrCorrupt, name, err)
	}
	return fmt.Errorf("%w: %s: %w", storetype.ErrRemote, name, err)
}
