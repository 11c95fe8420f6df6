package access

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/leatlog/leat/raftmeta"
)

// Keys is the server-side credential for a SCRAM mechanism (RFC 5802). It suffices to verify a
// password, but not to authenticate.
type Keys struct {
	Salt       []byte
	Iterations int
	Stored     []byte
	Server     []byte
	// Change orders a user's keys by when they were stored. Older keys may derive from an earlier
	// password.
	Change int
	// Generation is equal for successive keys that may derive from the same password. Sessions end
	// when it changes. It is empty for keys that were not stored by With.
	Generation string
	// Alone means that a client has set the password for just this mechanism, as Kafka's tools do.
	Alone bool
}

// Equal reports whether two credentials are equal, ignoring Change, Generation and Alone.
func (k Keys) Equal(other Keys) bool {
	return k.Iterations == other.Iterations && bytes.Equal(k.Salt, other.Salt) && bytes.Equal(k.Stored, other.Stored) && bytes.Equal(k.Server, other.Server)
}

// String redacts the keys, to keep them out of logs and errors.
func (k Keys) String() string { return fmt.Sprintf("SCRAM keys (%d iterations)", k.Iterations) }

// GoString redacts the keys like String.
func (k Keys) GoString() string { return k.String() }

// UserKeys holds a user's keys by mechanism name.
type UserKeys map[string]Keys

// With returns the user's keys with those of a mechanism replaced. Keys with different salts or
// iterations do not reveal whether their passwords differ, and so keep the generation.
//
// If k changes a password Alone, the keys that leat has added for other mechanisms are removed,
// because they would still accept the old password.
func (u UserKeys) With(mechanism string, k Keys) UserKeys {
	next := make(UserKeys, len(u)+1)
	old, had := u[mechanism]
	k.Change, k.Generation = 1, old.Generation
	if !had || bytes.Equal(k.Salt, old.Salt) && k.Iterations == old.Iterations && !k.Equal(old) {
		k.Generation = rand.Text()
	}
	changedAlone := k.Alone && had && !k.Equal(old)
	for name, other := range u {
		if other.Alone || !changedAlone {
			next[name] = other
		}
		k.Change = max(k.Change, other.Change+1)
	}
	next[mechanism] = k
	return next
}

// Text returns the stored form of the keys, which follows Kafka's metadata format.
func (k Keys) Text() string {
	b64 := base64.StdEncoding.EncodeToString
	text := fmt.Sprintf("salt=%s,stored_key=%s,server_key=%s,iterations=%d", b64(k.Salt), b64(k.Stored), b64(k.Server), k.Iterations)
	if k.Change > 0 {
		text += fmt.Sprintf(",change=%d", k.Change)
	}
	if k.Generation != "" {
		text += ",generation=" + k.Generation
	}
	if k.Alone {
		text += ",alone=true"
	}
	return text
}

// ParseKeys is the inverse of Text. Its errors never include key material.
func ParseKeys(text string) (k Keys, err error) {
	for part := range strings.SplitSeq(text, ",") {
		name, value, _ := strings.Cut(part, "=")
		switch name {
		case "salt":
			k.Salt, err = base64.StdEncoding.DecodeString(value)
		case "stored_key":
			k.Stored, err = base64.StdEncoding.DecodeString(value)
		case "server_key":
			k.Server, err = base64.StdEncoding.DecodeString(value)
		case "iterations":
			k.Iterations, err = strconv.Atoi(value)
		case "change":
			k.Change, err = strconv.Atoi(value)
		case "generation":
			k.Generation = value
		case "alone":
			k.Alone = value == "true"
		}
		if err != nil {
			return Keys{}, fmt.Errorf("malformed %s in stored SCRAM keys", name)
		}
	}
	if len(k.Salt) == 0 || len(k.Stored) == 0 || len(k.Server) == 0 || k.Iterations <= 0 {
		return Keys{}, fmt.Errorf("stored SCRAM keys are incomplete")
	}
	return k, nil
}

// readKeys parses a user's keys. It omits malformed keys, which the user then cannot authenticate
// with.
func readKeys(configs map[string]string) UserKeys {
	keys := make(UserKeys, len(configs))
	for mechanism, text := range configs {
		if k, err := ParseKeys(text); err == nil {
			keys[mechanism] = k
		}
	}
	return keys
}

// AlterUser replaces a user's keys with the result of fn and returns once the change is durable. A
// user without keys is deleted. fn may be called more than once.
func (b *Book) AlterUser(ctx context.Context, name string, fn func(now UserKeys) (UserKeys, error)) error {
	stored := false
	err := b.store.AlterConfigured(ctx, raftmeta.Resource{Kind: raftmeta.ResourceUser, Name: name}, func(now map[string]string) (map[string]string, error) {
		keys, err := fn(readKeys(now))
		if err != nil {
			return nil, err
		}
		next := make(map[string]string, len(keys))
		for mechanism, k := range keys {
			next[mechanism] = k.Text()
		}
		stored = len(next) > 0
		return next, nil
	})
	if err != nil || !stored {
		return err
	}
	return b.MakeSecret(ctx) // once users exist, decoy salts must prevent user enumeration
}

// NodesUser is the reserved user name with which cluster nodes authenticate to each other.
const NodesUser = "__leat_nodes"

// nodes is the resource that stores the cluster secret, and secretConfig is the secret's config
// name.
var nodes = raftmeta.Resource{Kind: raftmeta.ResourceNodes}

const secretConfig = "secret"

// secretBytes is the number of random bytes in the secret.
const secretBytes = 32

// Secret returns the secret shared by the cluster's nodes, or "" if there is none yet. It is the
// password of NodesUser. It also derives the salts of unknown users, so that they are the same on
// every node and across restarts.
func Secret(s Store) string { return s.Configured(nodes)[secretConfig] }

// Secret returns the cached cluster secret.
func (b *Book) Secret() string { return b.current().secret }

// MakeSecret creates the cluster secret if it does not exist, and returns once it is durable.
func (b *Book) MakeSecret(ctx context.Context) error {
	if b.Secret() != "" {
		return nil
	}
	var random [secretBytes]byte
	_, _ = rand.Read(random[:]) // never fails
	return b.store.AlterConfigured(ctx, nodes, func(now map[string]string) (map[string]string, error) {
		if now[secretConfig] != "" {
			return now, nil
		}
		return map[string]string{secretConfig: base64.RawURLEncoding.EncodeToString(random[:])}, nil
	})
}

// userBytesMax is the maximum length of a user name.
const userBytesMax = 255

// ValidateUser returns an error if name cannot be stored or authenticated as a user. The message is
// suitable for the person who chose the name.
func ValidateUser(name string) error {
	switch {
	case name == "":
		return errors.New("user name must not be empty")
	case len(name) > userBytesMax:
		return fmt.Errorf("user name is %d bytes long, the maximum is %d", len(name), userBytesMax)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return fmt.Errorf("user %q: name must be UTF-8 without control characters", name)
	case name == AnyUser || name == Anonymous.User || name == NodesUser:
		return fmt.Errorf("user %q: name is reserved", name)
	}
	return nil
}
