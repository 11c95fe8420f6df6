package main

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base/textfile"
	"github.com/leatlog/leat/leats3"
)

const (
	bucketForms = "s3://name/prefix or file:///absolute/path"
	keyFileFlag = "bucket-key-file"
)

// keyFile is a flag that names a file of encryption keys. It rejects an empty name, which an unset shell variable
// would turn into a bucket without encryption.
type keyFile string

var _ pflag.Value = (*keyFile)(nil)

func (k *keyFile) Set(s string) error {
	*k = keyFile(s)
	if s == "" {
		return errors.New("must name a file")
	}
	return nil
}

func (k *keyFile) String() string { return string(*k) }
func (*keyFile) Type() string     { return "string" }

// addKeyFileFlag adds --bucket-key-file to a command other than serve, with serve's variable as its default.
func (a *app) addKeyFileFlag(f *pflag.FlagSet, k *keyFile) {
	*k = keyFile(a.getenv(envName(keyFileFlag)))
	f.Var(k, keyFileFlag, "`file` with the bucket's encryption keys ($"+envName(keyFileFlag)+")")
}

// openBucket returns the bucket at a URL, without a request to it. The caller must call release. Errors name the
// argument, and not the URL, which may contain credentials.
func openBucket(argument, rawURL string, keys keyFile) (b leat.Bucket, release func(), err error) {
	var secrets [][]byte
	if keys != "" {
		text, err := textfile.Read(string(keys), textfile.SecretBytesMax)
		if err != nil {
			return nil, nil, fmt.Errorf("key file: %w", err)
		}
		secrets, err = bucket.ParseKeys(text)
		if err != nil {
			return nil, nil, usagef("key file %s: %w", keys, err)
		}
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
