package leat

import (
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/kafka"
)

// ErrAuthenticationRequired is returned by Open for a node that cannot authenticate clients as its
// cluster requires.
var ErrAuthenticationRequired = engine.ErrAuthenticationRequired

// WithKafkaNoAuthentication turns authentication off in a cluster. Omitting [WithKafkaAccess] is
// not enough: the cluster metadata records every node that was opened with it or with mandatory
// client certificates, and the other nodes enforce the same requirement.
//
// In ClusterConfig.Kafka, this option withdraws the requirement of this node and of removed nodes.
// All nodes stop authenticating when the last requirement is withdrawn, with one exception: if the
// cluster requires only client certificates, this node follows its own TLS configuration
// immediately. In KafkaListener.Kafka it does the same for the listeners of that name. The option
// has no effect on ServeKafka and cannot be combined with WithKafkaAccess.
func WithKafkaNoAuthentication() KafkaOption {
	return func(o *kafka.Options) { o.NoAuthentication = true }
}

// InheritsAuthentication reports whether the cluster requires authentication that this node's own
// configuration does not. A program that exposes the Log in another way, such as through
// ServeKafka, DialNode or a console, can use it to fail closed. The channel is closed when the
// result may have changed. On a standalone Log the results are false and nil.
func (l *Log) InheritsAuthentication() (inherits bool, changed <-chan struct{}) {
	if l.inheritsAuthentication == nil {
		return false, nil
	}
	return l.inheritsAuthentication()
}
