package leats3

import (
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/credentials/ssocreds"
	"github.com/stretchr/testify/require"
)

// The tests in this file open no connection: every request ends in the transport.

const roleProfile = "[profile host]\naws_access_key_id=HOST\naws_secret_access_key=s\n[default]\nrole_arn=arn\nsource_profile=host\n"

// requestedHosts makes one request to a bucket, and returns the hosts that the transport was asked for. It denies all.
func requestedHosts(t *testing.T, url string, opts ...Option) (hosts []string, err error) {
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", "none://metadata") // no HTTP client can dial this scheme
	b := mustOpen(t, url, append(opts, WithTransport(inProcess(func(w http.ResponseWriter, r *http.Request) {
		hosts = append(hosts, r.URL.Host)
		w.WriteHeader(http.StatusForbidden)
	})))...)
	err = b.Delete(t.Context(), "a")
	return hosts, err
}

func TestSTSRequestsGoToConfiguredHost(t *testing.T) {
	const store, other = "http://store.invalid", "http://other.invalid"
	for name, x := range map[string]struct {
		query, profile string
		env            map[string]string
		want           string // empty if nothing is sent
	}{
		"AWS_ENDPOINT_URL":     {env: map[string]string{"AWS_ENDPOINT_URL": store}, want: "store.invalid"},
		"empty for STS":        {env: map[string]string{"AWS_ENDPOINT_URL": store, "AWS_ENDPOINT_URL_STS": ""}, want: "store.invalid"},
		"AWS_ENDPOINT_URL_STS": {env: map[string]string{"AWS_ENDPOINT_URL": store, "AWS_ENDPOINT_URL_STS": other}, want: "other.invalid"},
		"endpoint_url":         {profile: "endpoint_url=" + store, want: "store.invalid"},
		"services":             {query: "?endpoint=" + store, profile: "services=own\n[services own]\nsts =\n  endpoint_url = " + other, want: "other.invalid"},
		"auto in the profile":  {profile: "defaults_mode=auto\nendpoint_url=" + store, want: "store.invalid"},
		"auto in a variable":   {env: map[string]string{"AWS_ENDPOINT_URL": store, "AWS_DEFAULTS_MODE": "auto"}, want: "store.invalid"},
		"only the URL":         {query: "?endpoint=" + store},
		"only for S3":          {env: map[string]string{"AWS_ENDPOINT_URL_S3": store}},
		"Amazon S3":            {query: "?region=eu-west-1", want: "sts.eu-west-1.amazonaws.com"},
	} {
		for _, source := range []string{"role", "web identity"} {
			t.Run(name+"/"+source, func(t *testing.T) {
				setFile(t, "AWS_CONFIG_FILE", roleProfile+x.profile)
				if source == "web identity" {
					setFile(t, "AWS_WEB_IDENTITY_TOKEN_FILE", token)
					t.Setenv("AWS_ROLE_ARN", "arn")
				}
				for name, value := range x.env {
					t.Setenv(name, value)
				}
				hosts, err := requestedHosts(t, "s3://leat"+x.query)
				require.ErrorIs(t, err, fs.ErrPermission)
				require.Equal(t, x.want, strings.Join(hosts, " "))
				if x.want == "" {
					require.ErrorContains(t, err, "set AWS_ENDPOINT_URL_STS")
				}
			})
		}
	}
}

func TestSingleSignOnUsesTransport(t *testing.T) {
	const start = "https://start.invalid"
	t.Setenv("HOME", t.TempDir())
	t.Setenv("USERPROFILE", os.Getenv("HOME"))
	t.Setenv("AWS_ENDPOINT_URL_SSO", "http://sso.invalid")
	setFile(t, "AWS_CONFIG_FILE", "[default]\nsso_region=eu-west-1\nsso_account_id=1\nsso_role_name=backup\nsso_start_url="+start)
	cached, err := ssocreds.StandardCachedTokenFilepath(start)
	require.NoError(t, err)
	require.NoError(t, os.MkdirAll(filepath.Dir(cached), 0o700))
	require.NoError(t, os.WriteFile(cached, []byte(`{"accessToken": "t", "expiresAt": "2100-01-01T00:00:00Z"}`), 0o600))
	hosts, err := requestedHosts(t, "s3://leat?endpoint=http://store.invalid")
	require.ErrorIs(t, err, fs.ErrPermission)
	require.Equal(t, []string{"sso.invalid"}, hosts)
}

func TestRoleReloadsSourceKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const text = "[host]\naws_secret_access_key=s\naws_access_key_id="
		setFile(t, "AWS_CONFIG_FILE", "[default]\nrole_arn=arn\nsource_profile=host")
		path := setFile(t, "AWS_SHARED_CREDENTIALS_FILE", text+"KEY1")
		b, s := openInProcess(t, func(w http.ResponseWriter, r *http.Request) { // a session gets the id of its source keys
			_, signer, _ := strings.Cut(r.Header.Get("Authorization"), "Credential=")
			fmt.Fprintf(w, `<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>%.4s</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
				<SessionToken>t</SessionToken><Expiration>%s</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>`,
				signer, time.Now().Add(time.Hour).Format(time.RFC3339))
		})
		require.Equal(t, "KEY1", signedBy(t, b, s))
		require.NoError(t, os.WriteFile(path, []byte(text+"KEY2"), 0o600))
		time.Sleep(30 * time.Minute)
		require.Equal(t, "KEY2", signedBy(t, b, s))
	})
}

func TestExplicitSettingsNeedNoValidProfile(t *testing.T) {
	const invalid, explicit = "[default]\nrole_arn=arn\nsource_profile=former\n", "s3://leat?endpoint=http://store.invalid&region=local"
	keys := WithCredentials(keyID, secret, "")
	requireStore := func(url string, opts ...Option) {
		t.Helper()
		hosts, _ := requestedHosts(t, url, opts...)
		require.Equal(t, []string{"store.invalid"}, hosts)
	}
	for _, text := range []string{invalid, invalid + "region=x\nendpoint_url=http://other.invalid", "\ufeff[default]", "[default]\naws_access_key_id=x"} {
		setFile(t, "AWS_CONFIG_FILE", text)
		requireStore(explicit, keys)
	}
	path := setFile(t, "AWS_CONFIG_FILE", invalid)
	mustOpen(t, "s3://leat", keys)
	_, err := Open(explicit)
	require.ErrorContains(t, err, path, "the credentials come from the profile")

	// A default must not replace what the profile may set.
	for _, key := range []string{"endpoint_url", "region", "ca_bundle"} {
		setFile(t, "AWS_CONFIG_FILE", invalid+key+"=x")
		_, err = Open("s3://leat", keys)
		require.ErrorContains(t, err, key)
	}

	setFile(t, "AWS_CONFIG_FILE", invalid)
	setFile(t, "AWS_WEB_IDENTITY_TOKEN_FILE", token)
	t.Setenv("AWS_ROLE_ARN", "arn")
	t.Setenv("AWS_ENDPOINT_URL_STS", "http://store.invalid")
	requireStore(explicit)

	t.Setenv("AWS_PROFILE", "missing")
	requireStore(explicit, keys)
	_, err = Open("s3://leat", keys)
	require.ErrorContains(t, err, "neither")
}
