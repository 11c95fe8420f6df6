package leats3

import (
	"net/http"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// Option configures [Open].
type Option func(*options)

type options struct {
	keys             *credentials.Value
	transport        http.RoundTripper
	instanceMetadata bool
}

// WithCredentials signs requests with the given keys instead of those of the environment. sessionToken is empty
// unless the keys are temporary.
func WithCredentials(accessKeyID, secretAccessKey, sessionToken string) Option {
	return func(o *options) {
		o.keys = &credentials.Value{AccessKeyID: accessKeyID, SecretAccessKey: secretAccessKey, SessionToken: sessionToken}
	}
}

// WithTransport sends the requests to the store and to STS through rt. AWS_CA_BUNDLE and the proxy variables then
// have no effect, and [Bucket.Close] leaves rt's connections open.
func WithTransport(rt http.RoundTripper) Option {
	return func(o *options) { o.transport = rt }
}

// WithInstanceMetadata takes credentials from the EC2 instance metadata service if no other source is configured.
// By default that service is never contacted.
func WithInstanceMetadata() Option {
	return func(o *options) { o.instanceMetadata = true }
}
