// Package sasl has the mechanisms by which Kafka's clients log in: what goes back and forth, and the
// keys that are stored of a password. It knows no connection.
//
// PLAIN and OAUTHBEARER are one message, which [ParsePlain] and [ParseBearer] read; [Tokens] verifies
// the token. SCRAM (RFC 5802, RFC 7677) is two messages each way: [Server] has one side of it, and
// [Client], by which the nodes of a cluster log in to each other, the other. Parsers take any bytes,
// and their errors show nothing of a password or token.
package sasl

// The mechanisms, by the names that clients choose them by.
const (
	Plain       = "PLAIN"
	ScramSHA256 = "SCRAM-SHA-256"
	ScramSHA512 = "SCRAM-SHA-512"
	OAuthBearer = "OAUTHBEARER"
)
