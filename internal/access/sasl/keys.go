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

	"github.com/leatlog/leat/internal/access"
)

// The range of SCRAM iteration counts that Kafka accepts.
const (
	IterationsMin = 4096
	IterationsMax = 16384
)

// saltBytes is the length of generated salts.
const saltBytes = 24

// hashOf returns the hash function of a SCRAM mechanism, or nil for other mechanisms.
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
	_, _ = m.Write([]byte(text)) // never fails
	return m.Sum(nil)
}

func digest(h func() hash.Hash, b []byte) []byte {
	d := h()
	_, _ = d.Write(b) // never fails
	return d.Sum(nil)
}

// NewKeys derives the keys for a SCRAM mechanism from a password, with a random salt.
func NewKeys(mechanism, password string) (access.Keys, error) {
	salt := make([]byte, saltBytes)
	_, _ = rand.Read(salt) // never fails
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

func errMechanism(mechanism string) error {
	return fmt.Errorf("%q is not a SCRAM mechanism", mechanism)
}

// saltPassword runs PBKDF2, the expensive step.
func saltPassword(h func() hash.Hash, password string, salt []byte, iterations int) ([]byte, error) {
	return pbkdf2.Key(h, password, salt, iterations, h().Size())
}

// KeysOfSalted derives keys from a salted password, as sent by admin tools. It takes ownership of
// the slices.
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

// Matches reports whether the keys of a SCRAM mechanism derive from password. It takes a few
// milliseconds of CPU time.
func Matches(mechanism, password string, k access.Keys) bool {
	other, err := deriveKeys(mechanism, password, k.Salt, k.Iterations)
	return err == nil && subtle.ConstantTimeCompare(other.Stored, k.Stored) == 1
}

// DecoyKeys returns keys that match no password, to make an unknown user indistinguishable from an
// existing user. The salt is deterministic for a secret and user name.
func DecoyKeys(mechanism, user, secret string) access.Keys {
	h := hashOf(mechanism)
	if h == nil {
		return access.Keys{}
	}
	salt := mac(h, []byte(secret), "salt "+mechanism+" "+user)[:saltBytes]
	never := make([]byte, h().Size())
	_, _ = rand.Read(never) // never fails
	return access.Keys{Salt: salt, Iterations: IterationsMin, Stored: never, Server: never}
}
