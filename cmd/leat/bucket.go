package main

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leats3"
)

const bucketForms = "s3://name/prefix or file:///absolute/path"

// openBucket returns the bucket at a URL, without a request to it. The caller must call release. Errors name the
// argument, and not the URL, which may contain credentials.
func openBucket(argument, rawURL string, keys keyFile) (b leat.Bucket, release func(), err error) {
	secrets, err := keys.read()
	if err != nil {
		return nil, nil, err
	}
	if strings.HasPrefix(rawURL, "s3:") {
		s3, err := leats3.Open(rawURL)
		if errors.Is(err, fs.ErrPermission) || errors.As(err, new(*fs.PathError)) { // credentials may arrive later
			return nil, nil, fmt.Errorf("%s: %w", argument, err)
		} else if err != nil {
			return nil, nil, usagef("%s: %w", argument, err)
		}
		b, release = s3, func() { _ = s3.Close() } // it never fails
	} else if dir, ok := directoryOf(rawURL); ok {
		if err := rejectLiteralDirectory(argument, dir); err != nil {
			return nil, nil, err
		}
		b, release = leat.DirBucket(dir), func() {}
	} else {
		return nil, nil, usagef("%s must have the form %s", argument, bucketForms)
	}
	if secrets != nil {
		b, err = leat.EncryptedBucket(b, secrets...)
	}
	return b, release, err
}

// directoryOf returns the absolute path in a file URL.
func directoryOf(rawURL string) (string, bool) {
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
