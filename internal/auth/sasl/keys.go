package sasl

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"fmt"
	"hash"

	"github.com/leatlog/leat/internal/auth/access"
)

// Kafka takes no other numbers of iterations.
const (
	IterationsMin = 4096
	IterationsMax = 16384
)

// saltBytes is how long salts are that are made here.
const saltBytes = 24

// hashOf returns the hash of a SCRAM mechanism, nil for any other.
func hashOf(mechanism string) func() hash.Hash {
	switch mechanism {
	case ScramSHA256:
		return sha256.New
	case ScramSHA512:
		return sha512.New
	}
	return nil
}

func mac(h func() hash.Hash, key []byte, text string) []byte {
	m := hmac.New(h, key)
	_, _ = m.Write([]byte(text)) // it never fails
	return m.Sum(nil)
}

func digest(h func() hash.Hash, b []byte) []byte {
	d := h()
	_, _ = d.Write(b) // it never fails
	return d.Sum(nil)
}

// NewKeys returns the keys of a password for a SCRAM mechanism, with a salt of their own.
func NewKeys(mechanism, password string) (access.Keys, error) {
	salt := make([]byte, saltBytes)
	_, _ = rand.Read(salt) // it never fails
	return deriveKeys(mechanism, password, salt, IterationsMin)
}

func deriveKeys(mechanism, password string, salt []byte, iterations int) (access.Keys, error) {
	h := hashOf(mechanism)
	if h == nil {
		return access.Keys{}, errMechanism(mechanism)
	}
	salted, err := saltPassword(h, password, salt, iterations)
	if err != nil {
		return access.Keys{}, err
	}
	return keysOfSalted(h, salted, salt, iterations), nil
}

func errMechanism(mechanism string) error { return fmt.Errorf("%q is no SCRAM mechanism", mechanism) }

// saltPassword is what takes long.
func saltPassword(h func() hash.Hash, password string, salt []byte, iterations int) ([]byte, error) {
	return pbkdf2.Key(h, password, salt, iterations, h().Size())
}

// KeysOfSalted returns the keys of a password that was salted already, as administrators' tools send
// it. It takes the slices.
func KeysOfSalted(mechanism string, salted, salt []byte, iterations int) (access.Keys, error) {
	h := hashOf(mechanism)
	if h == nil {
		return access.Keys{}, errMechanism(mechanism)
	}
	return keysOfSalted(h, salted, salt, iterations), nil
}

func keysOfSalted(h func() hash.Hash, salted, salt []byte, iterations int) access.Keys {
	return access.Keys{Salt: salt, Iterations: iterations,
		Stored: digest(h, mac(h, salted, "Client Key")), Server: mac(h, salted, "Server Key")}
}

// Matches reports whether keys of a SCRAM mechanism are those of a password. It computes for some
// milliseconds.
func Matches(mechanism, password string, k access.Keys) bool {
	other, err := deriveKeys(mechanism, password, k.Salt, k.Iterations)
	return err == nil && subtle.ConstantTimeCompare(other.Stored, k.Stored) == 1
}

// NoKeys returns keys that no password has, for a user that there is not: so that he cannot be told
// from one that there is. Their salt is the same each time for a secret and a name.
func NoKeys(mechanism, user, secret string) access.Keys {
	h := hashOf(mechanism)
	if h == nil {
		return access.Keys{}
	}
	salt := mac(h, []byte(secret), "salt "+mechanism+" "+user)[:saltBytes]
	never := make([]byte, h().Size())
	_, _ = rand.Read(never) // it never fails
	return access.Keys{Salt: salt, Iterations: IterationsMin, Stored: never, Server: never}
}
