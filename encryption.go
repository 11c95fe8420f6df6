package leat

import (
	"cmp"
	"context"
	"fmt"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base/textfile"
	"github.com/leatlog/leat/internal/directory/convert"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
)

// ErrEncryptionKey means that the keys do not fit a directory: a key is wrong, missing or unavailable, or the directory is not
// encrypted. The directory is unchanged. The error names the id of the key that it needs.
var ErrEncryptionKey = cryptfs.ErrKey

// KeySource returns the keys of a directory; see Config.Encryption. Each key has 32 random bytes. The first protects the directory,
// and all can open it, so a rotation is one [Open] with the new key first, and without Config.ReadOnly.
//
// Write a function to get the keys from a key management service. It is called only while a directory is being opened, possibly
// more than once. leat copies the keys.
type KeySource func(ctx context.Context) ([][]byte, error)

// Keys returns a KeySource with fixed keys.
func Keys(keys ...[]byte) KeySource {
	return func(context.Context) ([][]byte, error) { return keys, nil }
}

// KeyFile returns a KeySource that reads a file with one key on each line, in hex or base64. A # begins a comment.
func KeyFile(path string) KeySource {
	return func(context.Context) ([][]byte, error) {
		text, err := textfile.Read(path, textfile.SecretBytesMax)
		if err != nil {
			return nil, err
		}
		keys, err := bucket.ParseKeys(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		return keys, nil
	}
}

// ConvertConfig configures [Convert].
type ConvertConfig struct {
	// From is the directory of a stopped Log or cluster node, or a checkpoint. To must not exist.
	From, To string
	// Encryption is required. Its first key encrypts To. If From is encrypted, it must also have that key.
	Encryption KeySource
	// Decrypt leaves To unencrypted.
	Decrypt bool
	// Progress, if not nil, is called often with the bytes that are copied so far, and those of all files.
	Progress func(done, total int64)
}

// Convert encrypts or decrypts a directory, by a copy to a new one, which appears complete or not at all. It encrypts all data
// again, so Convert with a new key first is also the remedy for a leaked key.
//
// Convert leaves the original unchanged. Replace it with the copy, and never open both. The copy has only the Log's files:
// skipped lists the other names in the original, such as the program's own files.
//
// Convert returns [ErrEncryptionKey], [ErrLocked], [ErrDiskFull], a [*ConfigError], a [*DirectoryError], a file system error or
// the context's error.
func Convert(ctx context.Context, cfg ConvertConfig) (skipped []string, err error) {
	switch {
	case cfg.From == "" || cfg.To == "":
		err = &ConfigError{Property: "From and To", Rule: "must each name a directory"}
	case cfg.Encryption == nil:
		err = &ConfigError{Property: "Encryption", Value: "nil", Rule: "must have the keys to encrypt or decrypt with"}
	case cfg.Progress == nil:
		cfg.Progress = func(int64, int64) {}
	}
	if err := cmp.Or(contextError(ctx), err); err != nil {
		return nil, err
	}
	return detached(ctx, func() ([]string, error) {
		keys, err := cryptfs.LoadKeys(ctx, cfg.Encryption)
		if err != nil {
			return nil, err
		}
		skipped, err := convert.Run(ctx, convert.Options{FS: db.Disk(), From: cfg.From, To: cfg.To, Keys: keys, Decrypt: cfg.Decrypt, Progress: cfg.Progress})
		if err != nil {
			return nil, public(fmt.Errorf("leat: converting %s: %w", cfg.From, err))
		}
		return skipped, nil
	}, nil)
}
