package leats3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/leatlog/leat/internal/base/textfile"
)

// source obtains credentials. Their Expiration is zero if they do not expire.
type source func(context.Context) (credentials.Value, error)

// chooseSource returns the first source that is configured, in the order of the package's documentation.
// minio-go's own chain would fall back to the instance metadata service, and then to anonymous requests.
func chooseSource(o options, p profile, region string, transport http.RoundTripper) (source, error) {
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
	if file := os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE"); file != "" {
		iam := credentials.IAM{Endpoint: cmp.Or(os.Getenv("AWS_ENDPOINT_URL_STS"), os.Getenv("AWS_ENDPOINT_URL"), "https://"+amazonHost("sts", region))}
		iam.EKSIdentity.TokenFile = file
		return roleKeys("web identity", iam, transport), nil
	}
	for _, setting := range []string{"role_arn", "credential_process", "sso_session", "sso_start_url"} {
		// Keys take precedence over all of these but a role. Ignoring the role would use the wrong identity.
		if p.settings[setting] != "" && (setting == "role_arn" || p.keys().AccessKeyID == "") {
			return nil, fmt.Errorf("the profile %q uses %s, which is not supported: use keys, web identity or container credentials, or in Go WithCredentialsFunc", p.name, setting)
		}
	}
	if keys := p.keys(); keys.AccessKeyID != "" || keys.SecretAccessKey != "" {
		return p.reloadKeys, checkKeys(keys, fmt.Sprintf("the profile %q", p.name))
	}
	// These services are local to the host, so a proxy must not see the requests.
	direct := &http.Transport{DisableKeepAlives: true}
	var iam credentials.IAM
	iam.Container.CredentialsRelativeURI = os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
	iam.Container.CredentialsFullURI = os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")
	switch {
	case iam.Container.CredentialsRelativeURI != "" || iam.Container.CredentialsFullURI != "":
		iam.Container.AuthorizationTokenFile = os.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
		return roleKeys("the container", iam, direct), nil
	case !o.instanceMetadata:
		return nil, denied{errors.New("no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; " +
			"to use an EC2 instance's role, add instance-metadata=true to the URL")}
	case strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		return nil, denied{errors.New("no credentials: AWS_EC2_METADATA_DISABLED forbids the instance metadata service")}
	}
	iam.Endpoint = strings.TrimSuffix(os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "/")
	return roleKeys("the instance metadata service", iam, direct), nil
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

func (p profile) keys() credentials.Value {
	return credentials.Value{
		AccessKeyID:     p.settings["aws_access_key_id"],
		SecretAccessKey: p.settings["aws_secret_access_key"],
		SessionToken:    p.settings["aws_session_token"],
	}
}

func (p profile) reloadKeys(context.Context) (credentials.Value, error) {
	p, err := p.reload()
	if err != nil {
		return credentials.Value{}, err
	}
	return p.keys(), checkKeys(p.keys(), fmt.Sprintf("the profile %q", p.name))
}

// fetchTimeout bounds a request for temporary credentials, for which other requests may be waiting.
const fetchTimeout = 10 * time.Second

// roleKeys returns a source of temporary credentials.
func roleKeys(origin string, iam credentials.IAM, transport http.RoundTripper) source {
	iam.Client = &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return func(ctx context.Context) (credentials.Value, error) {
		ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
		defer cancel()
		// minio-go reads the token file without a limit, and reports its other errors.
		token, err := textfile.Read(cmp.Or(iam.EKSIdentity.TokenFile, iam.Container.AuthorizationTokenFile), textfile.SecretBytesMax)
		if errors.Is(err, textfile.ErrTooLarge) {
			return credentials.Value{}, fmt.Errorf("get credentials from %s: %w", origin, err)
		}
		keys, err := iam.RetrieveWithCredContext(&credentials.CredContext{Context: ctx})
		if err == nil {
			return keys, checkKeys(keys, origin)
		}
		// minio-go reports the other services' rejections only as their HTTP status.
		text := err.Error()
		rejected := strings.HasPrefix(text, "401 ") || strings.HasPrefix(text, "403 ")
		if sts, ok := errors.AsType[credentials.ErrorResponse](err); ok {
			text = redact(sts.STSError.Code+": "+sts.STSError.Message, strings.TrimSpace(string(token)))
			rejected = isDenial(sts.STSError.Code)
		}
		// The cause is not wrapped: a missing token file must not look like a missing object.
		err = fmt.Errorf("get credentials from %s: %s", origin, text)
		if rejected {
			err = denied{err}
		}
		return credentials.Value{}, err
	}
}

// denied makes an error match fs.ErrPermission.
type denied struct{ error }

func (denied) Is(target error) bool { return target == fs.ErrPermission }
