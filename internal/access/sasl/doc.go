// Package sasl implements the SASL mechanisms with which Kafka clients authenticate: their
// messages, and the keys derived from a password. It is independent of connections.
//
// PLAIN and OAUTHBEARER consist of one message, parsed by [ParsePlain] and [ParseBearer]; [Tokens]
// verifies the token. SCRAM (RFC 5802, RFC 7677) takes two round trips. [Server] implements its
// server side, and [Client] the client side, which cluster nodes use to authenticate to each other.
// The parsers accept untrusted input, and their errors never include a password or token.
package sasl

// SASL mechanism names.
const (
	Plain       = "PLAIN"
	ScramSHA256 = "SCRAM-SHA-256"
	ScramSHA512 = "SCRAM-SHA-512"
	OAuthBearer = "OAUTHBEARER"
)
