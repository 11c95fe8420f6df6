package leats3

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// source obtains credentials. Their Expiration is zero if they do not expire.
type source func(context.Context) (credentials.Value, error)

// chooseSource returns the first source that is configured, in the order of the package's documentation.
func chooseSource(o options, p profile, store *url.URL, region string, transport http.RoundTripper) (source, error) {
	if o.source != nil {
		return o.source()
	}
	keys := credentials.Value{
		AccessKeyID:     strings.TrimSpace(os.Getenv("AWS_ACCESS_KEY_ID")),
		SecretAccessKey: strings.TrimSpace(os.Getenv("AWS_SECRET_ACCESS_KEY")),
		SessionToken:    strings.TrimSpace(os.Getenv("AWS_SESSION_TOKEN")),
	}
	if keys.AccessKeyID != "" || keys.SecretAccessKey != "" {
		return fixedKeys(keys, "the environment (AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY)")
	}
	needsProfile := os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") == ""
	if needsProfile && p.err != nil {
		return nil, p.err
	}
	if needsProfile && p.Credentials.HasKeys() && p.RoleARN == "" {
		return p.reloadKeys, nil
	}
	stsEndpoint, err := p.endpoint("STS", "")
	if err != nil {
		return nil, err
	}
	s := sdk{region: region, transport: transport, stsEndpoint: stsEndpoint, atAmazon: isAmazon(store.Hostname(), region),
		instanceMetadata: o.instanceMetadata, skipProfile: p.err != nil}
	_, err = s.provider(context.Background()) // so that Open reports a missing source
	return s.keys, err
}

func checkKeys(keys credentials.Value, origin string) error {
	if keys.AccessKeyID == "" || keys.SecretAccessKey == "" {
		return denied{fmt.Errorf("%s must provide both an access key id and a secret access key", origin)}
	}
	return nil
}

func fixedKeys(keys credentials.Value, origin string) (source, error) {
	return func(context.Context) (credentials.Value, error) { return keys, nil }, checkKeys(keys, origin)
}

// funcKeys returns the source of WithCredentialsFunc.
func funcKeys(get func(context.Context) (Credentials, error)) (source, error) {
	if get == nil {
		return nil, errors.New("the function of WithCredentialsFunc is nil")
	}
	const origin = "the credentials function"
	return func(ctx context.Context) (_ credentials.Value, err error) {
		ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
		defer cancel()
		defer func() { // a Log sends requests on its own goroutines, where the program cannot recover
			if v := recover(); v != nil {
				err = fmt.Errorf("%s panicked: %v", origin, v)
			}
		}()
		c, err := get(ctx)
		if err != nil {
			// The cause is not wrapped: it must not look like the store's response, such as a missing object.
			failure := fmt.Errorf("get credentials from %s: %v", origin, err)
			if errors.Is(err, fs.ErrPermission) {
				failure = denied{failure}
			}
			return credentials.Value{}, failure
		}
		keys := credentials.Value{AccessKeyID: c.AccessKeyID, SecretAccessKey: c.SecretAccessKey, SessionToken: c.SessionToken, Expiration: c.Expires}
		return keys, checkKeys(keys, origin)
	}, nil
}

// fetchTimeout bounds a request for temporary credentials, for which other requests may be waiting.
const fetchTimeout = 10 * time.Second

// denied makes an error match fs.ErrPermission.
type denied struct{ error }

func (denied) Is(target error) bool { return target == fs.ErrPermission }
