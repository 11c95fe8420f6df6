package serve

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/leats3"
)

const BucketForms = "s3://name/prefix or file:///absolute/path"

// OpenBucket returns the bucket at a URL, without a request to it. The caller must call release. Errors name the
// argument, and not the URL, which may contain credentials.
func OpenBucket(argument, rawURL string, keys settings.KeyFile) (b leat.Bucket, release func(), err error) {
	secrets, err := keys.Read()
	if err != nil {
		return nil, nil, err
	}
	if strings.HasPrefix(rawURL, "s3:") {
		s3, err := leats3.Open(rawURL)
		if errors.Is(err, fs.ErrPermission) || errors.As(err, new(*fs.PathError)) { // credentials may arrive later
			return nil, nil, fmt.Errorf("%s: %w", argument, err)
		} else if err != nil {
			return nil, nil, cli.Usagef("%s: %w", argument, err)
		}
		b, release = s3, func() { _ = s3.Close() } // it never fails
	} else if dir, ok := DirectoryOf(rawURL); ok {
		if err := settings.RejectLiteralDirectory(argument, dir); err != nil {
			return nil, nil, err
		}
		b, release = leat.DirBucket(dir), func() {}
	} else {
		return nil, nil, cli.Usagef("%s must have the form %s", argument, BucketForms)
	}
	if secrets != nil {
		b, err = leat.EncryptedBucket(b, secrets...)
	}
	return b, release, err
}

// DirectoryOf returns the absolute path in a file URL.
func DirectoryOf(rawURL string) (string, bool) {
	u, err := url.Parse(rawURL)
	if err != nil || u.Scheme != "file" || u.Host != "" || u.User != nil || strings.ContainsAny(rawURL, "?#") {
		return "", false
	}
	path := filepath.FromSlash(u.Path)
	if len(path) > 1 && !filepath.IsAbs(path) && filepath.VolumeName(path[1:]) != "" { // file:///C:/backup
		path = path[1:]
	}
	return path, filepath.IsAbs(path)
}

// KeySource reads a key file for leat.Config.Encryption.
func KeySource(k settings.KeyFile) (leat.KeySource, error) {
	keys, err := k.Read()
	if keys == nil {
		return nil, err
	}
	return leat.Keys(keys...), nil
}
