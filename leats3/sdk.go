package leats3

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/logging"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/leatlog/leat/internal/base/textfile"
)

// sdk is the source of the temporary credentials that the AWS SDK finds in the environment. It decides where the SDK's
// requests go.
type sdk struct {
	region           string
	transport        http.RoundTripper
	stsEndpoint      string // empty if none is configured
	atAmazon         bool   // the store is Amazon's, and so its STS is too
	instanceMetadata bool
	skipProfile      bool
}

// keys is a source. It loads the configuration each time, because the SDK would keep the keys of a role's source profile.
func (s sdk) keys(ctx context.Context) (credentials.Value, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	// The SDK reads the token file without a limit, and reports its other errors.
	tokenFile := cmp.Or(os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE"), os.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"))
	token, err := textfile.Read(tokenFile, textfile.SecretBytesMax)
	if errors.Is(err, textfile.ErrTooLarge) {
		return credentials.Value{}, err
	}
	var keys aws.Credentials
	provider, err := s.provider(ctx)
	if err == nil {
		keys, err = provider.Retrieve(ctx)
	}
	if err != nil {
		return credentials.Value{}, sdkError(err, strings.TrimSpace(string(token)))
	}
	return fromSDK(keys), checkKeys(fromSDK(keys), keys.Source)
}

// provider reads the environment and the profile. It sends no request.
func (s sdk) provider(ctx context.Context) (aws.CredentialsProvider, error) {
	direct := httpClient(&http.Transport{DisableKeepAlives: true}) // for services on the host, whose requests no proxy may see
	metadata := imds.Options{HTTPClient: direct, Retryer: aws.NopRetryer{}}
	if !s.instanceMetadata || strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true") {
		metadata.ClientEnableState = imds.ClientDisabled
	}
	// The SDK's own HTTP client cannot connect, in case a later version finds a way around s.send.
	blocked := awshttp.NewBuildableClient().WithTransportOptions(func(t *http.Transport) {
		t.Proxy = func(*http.Request) (*url.URL, error) { return nil, errors.New("the host is not configured") }
	})
	opts := []func(*config.LoadOptions) error{
		config.WithRegion(s.region),
		config.WithLogger(logging.Nop{}),
		config.WithRetryer(func() aws.Retryer { return aws.NopRetryer{} }),
		config.WithDefaultsMode(aws.DefaultsModeLegacy), // "auto" would query the instance metadata
		config.WithHTTPClient(blocked),
		config.WithAPIOptions([]func(*middleware.Stack) error{func(stack *middleware.Stack) error {
			return stack.Deserialize.Add(middleware.DeserializeMiddlewareFunc("leats3", s.send), middleware.After)
		}}),
		config.WithEC2RoleCredentialOptions(func(o *ec2rolecreds.Options) { o.Client = imds.New(metadata) }),
		config.WithEndpointCredentialOptions(func(o *endpointcreds.Options) { o.HTTPClient, o.APIOptions = direct, nil }),
		config.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) { o.Client = withEndpoint(o.Client, s.stsEndpoint) }),
		config.WithAssumeRoleCredentialOptions(func(o *stscreds.AssumeRoleOptions) { o.Client = withEndpoint(o.Client, s.stsEndpoint) }),
	}
	if s.skipProfile {
		opts = append(opts, config.WithSharedConfigFiles([]string{}), config.WithSharedCredentialsFiles([]string{}))
	}
	cfg, err := config.LoadDefaultConfig(ctx, opts...)
	if err != nil {
		return nil, err
	}
	lastResort := aws.IsCredentialsProvider(cfg.Credentials, (*ec2rolecreds.Provider)(nil))
	if lastResort && metadata.ClientEnableState == imds.ClientDisabled {
		return nil, denied{errors.New("no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; " +
			"to use an EC2 instance's role, add instance-metadata=true to the URL, and unset AWS_EC2_METADATA_DISABLED")}
	}
	return cfg.Credentials, nil
}

// send is the last step of each request of the clients that the SDK creates, such as those of STS and single sign-on. It
// replaces their HTTP client, which config.WithHTTPClient cannot do with AWS_CA_BUNDLE.
func (s sdk) send(ctx context.Context, in middleware.DeserializeInput, _ middleware.DeserializeHandler) (out middleware.DeserializeOutput, md middleware.Metadata, err error) {
	// The token may be meant for the store or for Amazon, and neither must get the other's.
	hostUnknown := s.stsEndpoint == "" && !s.atAmazon
	if hostUnknown && middleware.GetServiceID(ctx) == sts.ServiceID {
		return out, md, denied{errors.New("the store is not Amazon S3, and no STS endpoint is configured; set AWS_ENDPOINT_URL_STS")}
	}
	out.RawResponse, md, err = smithyhttp.NewClientHandlerWithOptions(httpClient(s.transport)).Handle(ctx, in.Request)
	return out, md, err
}

// httpClient returns a client that follows no redirect.
func httpClient(t http.RoundTripper) *http.Client {
	return &http.Client{Transport: t, Timeout: fetchTimeout, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

// withEndpoint returns a copy of an STS client with an endpoint, unless that is empty. The SDK creates the client before it
// reads AWS_ENDPOINT_URL.
func withEndpoint[T any](client T, endpoint string) T {
	c, ok := any(client).(*sts.Client)
	if !ok || endpoint == "" {
		return client // the SDK first calls the option without a client
	}
	return any(sts.New(c.Options(), func(o *sts.Options) { o.BaseEndpoint = &endpoint })).(T)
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
	refused := isHTTP && (resp.HTTPStatusCode() == http.StatusUnauthorized || resp.HTTPStatusCode() == http.StatusForbidden)
	if refused || (isAPI && isDenial(api.ErrorCode())) || errors.As(cause, new(denied)) {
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
