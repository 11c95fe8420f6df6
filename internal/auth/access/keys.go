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

// Keys are what a server stores of a password for a SCRAM mechanism (RFC 5802): enough to verify
// who knows it, too little to log in with.
type Keys struct {
	Salt       []byte
	Iterations int
	Stored     []byte
	Server     []byte
	// Change is greater for keys that were stored after the user's others, whose password may be an
	// earlier one.
	Change int
	// Generation is the same for successive keys that may be of one password. Sessions end when it
	// changes. It is empty for keys that were not stored by With.
	Generation string
}

// Equal reports whether two are the same, whenever they were stored.
func (k Keys) Equal(other Keys) bool {
	return k.Iterations == other.Iterations && bytes.Equal(k.Salt, other.Salt) && bytes.Equal(k.Stored, other.Stored) && bytes.Equal(k.Server, other.Server)
}

// String keeps keys out of logs and errors.
func (k Keys) String() string { return fmt.Sprintf("keys of %d iterations", k.Iterations) }

// GoString is String.
func (k Keys) GoString() string { return k.String() }

// UserKeys are a user's, by the name of the mechanism.
type UserKeys map[string]Keys

// With returns the user's keys with those of a mechanism replaced. Keys with different salts or
// iterations do not reveal whether their passwords differ, and so keep the generation.
func (u UserKeys) With(mechanism string, k Keys) UserKeys {
	next := make(UserKeys, len(u)+1)
	old, had := u[mechanism]
	k.Change, k.Generation = 1, old.Generation
	if !had || bytes.Equal(k.Salt, old.Salt) && k.Iterations == old.Iterations && !k.Equal(old) {
		k.Generation = rand.Text()
	}
	for name, other := range u {
		next[name] = other
		k.Change = max(k.Change, other.Change+1)
	}
	next[mechanism] = k
	return next
}

// text is how keys are stored: as Kafka keeps them in its own metadata.
func (k Keys) text() string {
	b64 := base64.StdEncoding.EncodeToString
	text := fmt.Sprintf("salt=%s,stored_key=%s,server_key=%s,iterations=%d", b64(k.Salt), b64(k.Stored), b64(k.Server), k.Iterations)
	if k.Change > 0 {
		text += fmt.Sprintf(",change=%d", k.Change)
	}
	if k.Generation != "" {
		text += ",generation=" + k.Generation
	}
	return text
}

// parseKeys reads what text wrote. Its errors do not have the text in them.
func parseKeys(text string) (k Keys, err error) {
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
		}
		if err != nil {
			return Keys{}, fmt.Errorf("the %s of stored keys cannot be read", name)
		}
	}
	if len(k.Salt) == 0 || len(k.Stored) == 0 || len(k.Server) == 0 || k.Iterations <= 0 {
		return Keys{}, fmt.Errorf("stored keys lack a part")
	}
	return k, nil
}

// readKeys leaves out keys that cannot be parsed: the user cannot authenticate with them.
func readKeys(configs map[string]string) UserKeys {
	keys := make(UserKeys, len(configs))
	for mechanism, text := range configs {
		if k, err := parseKeys(text); err == nil {
			keys[mechanism] = k
		}
	}
	return keys
}

// AlterUser replaces the keys of a user by what fn makes of them, and returns when that is durable.
// A user without keys is none. fn may be called again.
func (b *Book) AlterUser(ctx context.Context, name string, fn func(now UserKeys) (UserKeys, error)) error {
	stored := false
	err := b.store.AlterConfigured(ctx, raftmeta.Resource{Kind: raftmeta.ResourceUser, Name: name}, func(now map[string]string) (map[string]string, error) {
		keys, err := fn(readKeys(now))
		if err != nil {
			return nil, err
		}
		next := make(map[string]string, len(keys))
		for mechanism, k := range keys {
			next[mechanism] = k.text()
		}
		stored = len(next) > 0
		return next, nil
	})
	if err != nil || !stored {
		return err
	}
	return b.MakeSecret(ctx) // from the first user on somebody may look for others
}

// NodesUser is the name under which the nodes of a cluster log in to each other. No user can have
// it.
const NodesUser = "__leat_nodes"

// nodes is where the secret is stored, and secretConfig its name there.
var nodes = raftmeta.Resource{Kind: raftmeta.ResourceNodes}

const secretConfig = "secret"

// secretBytes is how many random bytes a secret has.
const secretBytes = 32

// Secret returns what the nodes of a cluster know and nobody else, "" if there is none yet. It is
// the password of NodesUser, and what the salts of users that do not exist are made of: these are
// the same on each node, and after a restart.
func Secret(s Store) string { return s.Configured(nodes)[secretConfig] }

// Secret is that of the book's Log.
func (b *Book) Secret() string { return b.open().secret }

// MakeSecret makes the secret, unless there is one, and returns when it is durable.
func (b *Book) MakeSecret(ctx context.Context) error {
	if b.Secret() != "" {
		return nil
	}
	var random [secretBytes]byte
	_, _ = rand.Read(random[:]) // it never fails
	return b.store.AlterConfigured(ctx, nodes, func(now map[string]string) (map[string]string, error) {
		if now[secretConfig] != "" {
			return now, nil
		}
		return map[string]string{secretConfig: base64.RawURLEncoding.EncodeToString(random[:])}, nil
	})
}

// userBytesMax is how long a user's name can be.
const userBytesMax = 255

// ValidateUser returns why nobody can be stored or logged in under a name, nil if he can. The text
// is for who chose it.
func ValidateUser(name string) error {
	switch {
	case name == "":
		return errors.New("a user's name must not be empty")
	case len(name) > userBytesMax:
		return fmt.Errorf("a user's name has %d bytes, at most %d can be", len(name), userBytesMax)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return fmt.Errorf("user %q: a name must be UTF-8 without control characters", name)
	case name == Everybody || name == Anonymous.User || name == NodesUser:
		return fmt.Errorf("user %q: the name has a meaning of its own", name)
	}
	return nil
}
