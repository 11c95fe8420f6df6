package leats3

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"os"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/logging"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/leatlog/leat/internal/base/textfile"
)

// sdkKeys returns the source of temporary credentials that the AWS SDK finds in the environment.
func sdkKeys(instanceMetadata bool, region string, transport http.RoundTripper) (source, error) {
	client := func(t http.RoundTripper) *http.Client {
		return &http.Client{Transport: t, Timeout: fetchTimeout, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	}
	direct := client(&http.Transport{DisableKeepAlives: true}) // for services on the host, whose requests no proxy may see
	metadata := imds.Options{HTTPClient: direct, Retryer: aws.NopRetryer{}}
	if !instanceMetadata || strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true") {
		metadata.ClientEnableState = imds.ClientDisabled
	}
	cfg, err := config.LoadDefaultConfig(context.Background(), config.WithRegion(region), config.WithLogger(logging.Nop{}),
		config.WithRetryer(func() aws.Retryer { return aws.NopRetryer{} }),
		config.WithEC2RoleCredentialOptions(func(o *ec2rolecreds.Options) { o.Client = imds.New(metadata) }),
		config.WithEndpointCredentialOptions(func(o *endpointcreds.Options) { o.HTTPClient = direct }),
		config.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) { o.Client = withHTTPClient(o.Client, client(transport)) }),
		config.WithAssumeRoleCredentialOptions(func(o *stscreds.AssumeRoleOptions) { o.Client = withHTTPClient(o.Client, client(transport)) }))
	if err != nil {
		return nil, err
	}
	lastResort := aws.IsCredentialsProvider(cfg.Credentials, (*ec2rolecreds.Provider)(nil))
	if lastResort && metadata.ClientEnableState == imds.ClientDisabled {
		return nil, denied{errors.New("no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; " +
			"to use an EC2 instance's role, add instance-metadata=true to the URL, and unset AWS_EC2_METADATA_DISABLED")}
	}
	tokenFile := cmp.Or(os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE"), os.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"))
	return func(ctx context.Context) (credentials.Value, error) {
		ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
		defer cancel()
		// The SDK reads the token file without a limit, and reports its other errors.
		token, err := textfile.Read(tokenFile, textfile.SecretBytesMax)
		if errors.Is(err, textfile.ErrTooLarge) {
			return credentials.Value{}, err
		}
		if cache, ok := cfg.Credentials.(*aws.CredentialsCache); ok {
			cache.Invalidate() // keyCache decides when to renew
		}
		keys, err := cfg.Credentials.Retrieve(ctx)
		if err != nil {
			return credentials.Value{}, sdkError(err, strings.TrimSpace(string(token)))
		}
		return fromSDK(keys), checkKeys(fromSDK(keys), keys.Source)
	}, nil
}

// withHTTPClient returns a copy of an STS client that sends its requests through h. config.WithHTTPClient would fail
// with AWS_CA_BUNDLE.
func withHTTPClient[T any](client T, h *http.Client) T {
	c, ok := any(client).(*sts.Client)
	if !ok {
		return client // the SDK first calls the option without a client
	}
	return any(sts.New(c.Options(), func(o *sts.Options) { o.HTTPClient = h })).(T)
}

// sdkError returns the error of a provider without secrets. It wraps no cause: a missing token file must not look like a
// missing object.
func sdkError(cause error, token string) error {
	text := redact(cause.Error(), token)
	if errors.As(cause, new(*processcreds.ProviderError)) {
		text = "credential_process failed, or its output is invalid; run it by hand" // the cause quotes the output
	}
	err := errors.New("get credentials: " + text)
	api, isAPI := errors.AsType[smithy.APIError](cause)
	resp, isHTTP := errors.AsType[interface {
		error
		HTTPStatusCode() int
	}](cause)
	if isAPI && isDenial(api.ErrorCode()) || isHTTP && (resp.HTTPStatusCode() == http.StatusUnauthorized || resp.HTTPStatusCode() == http.StatusForbidden) {
		return denied{err}
	}
	return err
}

func fromSDK(c aws.Credentials) credentials.Value {
	keys := credentials.Value{AccessKeyID: c.AccessKeyID, SecretAccessKey: c.SecretAccessKey, SessionToken: c.SessionToken}
	if c.CanExpire {
		keys.Expiration = c.Expires
	}
	return keys
}
