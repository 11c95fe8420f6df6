package leats3

import (
	"context"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// Option configures [Open].
type Option func(*options)

type options struct {
	source           func() (source, error) // nil leaves the choice to the environment
	transport        http.RoundTripper
	instanceMetadata bool
}

// WithCredentials signs requests with the given keys instead of those of the environment. sessionToken is empty
// unless the keys are temporary.
func WithCredentials(accessKeyID, secretAccessKey, sessionToken string) Option {
	return func(o *options) {
		keys := credentials.Value{AccessKeyID: accessKeyID, SecretAccessKey: secretAccessKey, SessionToken: sessionToken}
		o.source = func() (source, error) { return fixedKeys(keys, "WithCredentials") }
	}
}

// Credentials are the keys that sign requests.
type Credentials struct {
	AccessKeyID     string
	SecretAccessKey string
	SessionToken    string    // empty unless the keys are temporary
	Expires         time.Time // zero if the keys do not expire
}

// WithCredentialsFunc takes credentials from get instead of the environment, for example from a
// secret store. Of this option and [WithCredentials], the last one applies.
//
// A request calls get if there are no credentials yet, half of their remaining lifetime has passed (five minutes
// without Expires), or the store has denied a request. The calls of one Bucket are not concurrent. get must return
// when its context ends, which is after at most 10 s. Credentials that have already expired count as valid for 10 s.
//
// If get fails or panics, the previous credentials are used until they expire, and it is called again after 10 s. Without
// valid credentials, the request fails with the text of the error, which must not contain secrets. The request's error
// matches fs.ErrPermission if that of get does, which reports a denial instead of an outage.
func WithCredentialsFunc(get func(context.Context) (Credentials, error)) Option {
	return func(o *options) { o.source = func() (source, error) { return funcKeys(get) } }
}

// WithTransport sends the requests to the store, to STS and for single sign-on through rt. AWS_CA_BUNDLE and the proxy
// variables then have no effect, and [Bucket.Close] leaves rt's connections open.
func WithTransport(rt http.RoundTripper) Option {
	return func(o *options) { o.transport = rt }
}

// WithInstanceMetadata takes credentials from the EC2 instance metadata service if no other source is configured.
// By default that service is never contacted.
func WithInstanceMetadata() Option {
	return func(o *options) { o.instanceMetadata = true }
}
