package leats3

import (
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// signedBy returns the access key id of the next request to a fake.
func signedBy(t *testing.T, b *Bucket, s *fakeS3) string {
	t.Helper()
	require.NoError(t, b.Delete(t.Context(), "a"))
	_, header := s.last()
	var id string
	_, _ = fmt.Sscanf(header.Get("Authorization"), "AWS4-HMAC-SHA256 Credential=%4s", &id)
	return id
}

func stsResponse(w http.ResponseWriter, id string) {
	fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">
		<AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
		<SessionToken>t</SessionToken><Expiration>%s</Expiration></Credentials></AssumeRoleWithWebIdentityResult>
		</AssumeRoleWithWebIdentityResponse>`, id, time.Now().Add(time.Hour).Format(time.RFC3339))
}

// TestCredentialOrder adds the sources from the last to the first.
func TestCredentialOrder(t *testing.T) {
	var requests atomic.Int64
	mock := serve(t, func(w http.ResponseWriter, r *http.Request) {
		const keys = `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": "s", "Token": "t", "Expiration": "2100-01-01T00:00:00Z"}`
		const roles = "/latest/meta-data/iam/security-credentials/"
		requests.Add(1)
		switch path, session := r.URL.Path, r.Header.Get("X-Aws-Ec2-Metadata-Token") == "session"; {
		case path == "/latest/api/token":
			w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "300")
			fmt.Fprint(w, "session")
		case path == roles && session:
			fmt.Fprint(w, "role")
		case path == roles+"role" && session:
			fmt.Fprintf(w, keys, "IMDS")
		case path == "/container" && r.Header.Get("Authorization") == token:
			fmt.Fprintf(w, keys, "CONT")
		case r.FormValue("Action") == "AssumeRole" && strings.Contains(r.Header.Get("Authorization"), "Credential=CONF/"):
			fmt.Fprint(w, `<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>ROLE</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
				<SessionToken>t</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>`)
		case r.FormValue("WebIdentityToken") == token && r.FormValue("RoleArn") == "arn":
			stsResponse(w, "WEBI")
		default:
			w.WriteHeader(403)
		}
	})
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", mock+"/")
	t.Setenv("AWS_ENDPOINT_URL_STS", mock)
	s := newFakeS3()
	url := "s3://leat?endpoint=" + serve(t, s.ServeHTTP)

	_, err := Open(url)
	require.ErrorIs(t, err, fs.ErrPermission)
	require.ErrorContains(t, err, "no credentials")
	b := mustOpen(t, url, WithInstanceMetadata())
	require.Zero(t, requests.Load())
	require.Equal(t, "IMDS", signedBy(t, b, s))
	url += "&instance-metadata=true"
	require.Equal(t, "IMDS", signedBy(t, mustOpen(t, url), s))
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	_, err = Open(url)
	require.ErrorIs(t, err, fs.ErrPermission)

	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", mock+"/container")
	require.ErrorIs(t, mustOpen(t, url).Delete(t.Context(), "a"), fs.ErrPermission)
	setFile(t, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token)
	require.Equal(t, "CONT", signedBy(t, mustOpen(t, url), s))

	setFile(t, "AWS_CONFIG_FILE", "[profile work]\naws_access_key_id=CONF\naws_secret_access_key=s\n[profile admin]\nrole_arn=arn\nsource_profile=work\n")
	t.Setenv("AWS_PROFILE", "admin")
	require.Equal(t, "ROLE", signedBy(t, mustOpen(t, url), s))
	t.Setenv("AWS_PROFILE", "work")
	require.Equal(t, "CONF", signedBy(t, mustOpen(t, url), s))
	setFile(t, "AWS_SHARED_CREDENTIALS_FILE", "[work] ; mine\r\naws_access_key_id = CRED # new\r\naws_secret_access_key = s\r\n[default]\r\naws_access_key_id = DFLT")
	require.Equal(t, "CRED", signedBy(t, mustOpen(t, url), s))

	setFile(t, "AWS_WEB_IDENTITY_TOKEN_FILE", token)
	t.Setenv("AWS_ROLE_ARN", "arn")
	require.Equal(t, "WEBI", signedBy(t, mustOpen(t, url), s))

	t.Setenv("AWS_ACCESS_KEY_ID", "ENVI")
	_, err = Open(url)
	require.ErrorContains(t, err, "both")
	t.Setenv("AWS_SECRET_ACCESS_KEY", secret)
	require.Equal(t, "ENVI", signedBy(t, mustOpen(t, url), s))
	require.Equal(t, "OPTI", signedBy(t, mustOpen(t, url, WithCredentials("OPTI", secret, "")), s))
}

func TestUnusableProfile(t *testing.T) {
	t.Setenv("AWS_PROFILE", "work")
	for config, want := range map[string]string{
		"[profile other]":                              "neither",
		"[profile work]\nhidden":                       "no credentials",
		"[profile work]\naws_secret_access_key=hidden": "partial credentials",
		"[profile work]\nrole_arn=x\nsource_profile=y": "role",
		"[profile work]\nsso_session=x":                "SSO session",
		"\ufeff[profile work]\nregion=x":               "byte-order mark",
	} {
		setFile(t, "AWS_CONFIG_FILE", config)
		_, err := Open("s3://leat?endpoint=http://127.0.0.1")
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "hidden")
	}
}

func TestCredentialProcess(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the command needs a POSIX shell")
	}
	s := newFakeS3()
	url := "s3://leat?endpoint=" + serve(t, s.ServeHTTP)
	output := filepath.Join(t.TempDir(), "output")
	setFile(t, "AWS_CONFIG_FILE", "[default]\ncredential_process = cat "+output)
	require.NoError(t, os.WriteFile(output, []byte(`{"Version": 1, "AccessKeyId": "PROC", "SecretAccessKey": "s"}`), 0o600))
	require.Equal(t, "PROC", signedBy(t, mustOpen(t, url), s))

	require.NoError(t, os.WriteFile(output, []byte(secret), 0o600))
	err := mustOpen(t, url).Delete(t.Context(), "a")
	require.ErrorContains(t, err, "credential_process")
	require.NotContains(t, err.Error(), secret)
}

// A role that takes its keys from the instance must not reach the metadata service unasked.
func TestProfileDoesNotEnableInstanceMetadata(t *testing.T) {
	var requests atomic.Int64
	mock := serve(t, func(http.ResponseWriter, *http.Request) { requests.Add(1) })
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", mock)
	t.Setenv("AWS_ENDPOINT_URL", mock)
	setFile(t, "AWS_CONFIG_FILE", "[default]\nrole_arn=arn\ncredential_source=Ec2InstanceMetadata")
	require.ErrorContains(t, mustOpen(t, "s3://leat").Delete(t.Context(), "a"), "disabled")
	require.Zero(t, requests.Load())
}

// openInProcess returns a bucket whose requests go to a fake, except for those to STS.
func openInProcess(t *testing.T, sts http.HandlerFunc) (*Bucket, *fakeS3) {
	t.Setenv("AWS_ENDPOINT_URL", "http://127.0.0.1")
	s := newFakeS3()
	return mustOpen(t, "s3://leat", WithTransport(inProcess(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			sts(w, r)
			return
		}
		r.Body = http.NoBody
		s.ServeHTTP(w, r)
	}))), s
}

func TestProfileKeysAreReloaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const text = "[default]\naws_secret_access_key=s\naws_access_key_id="
		path := setFile(t, "AWS_SHARED_CREDENTIALS_FILE", text+"KEY1")
		b, s := openInProcess(t, nil)
		require.Equal(t, "KEY1", signedBy(t, b, s))
		require.NoError(t, os.WriteFile(path, []byte(text+"KEY2"), 0o600))
		time.Sleep(reloadInterval)
		require.Equal(t, "KEY2", signedBy(t, b, s))
	})
}

func TestTemporaryKeysAreRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := setFile(t, "AWS_WEB_IDENTITY_TOKEN_FILE", token)
		t.Setenv("AWS_ROLE_ARN", "arn")
		var issued int
		b, s := openInProcess(t, func(w http.ResponseWriter, _ *http.Request) {
			if issued++; issued > 2 {
				w.WriteHeader(400)
				fmt.Fprintf(w, "<ErrorResponse><Error><Code>InvalidIdentityToken</Code><Message>%s</Message></Error></ErrorResponse>", token)
				return
			}
			stsResponse(w, fmt.Sprint("KEY", issued))
		})
		for _, want := range []string{"KEY1", "KEY1", "KEY2", "KEY2", "KEY2"} { // the last survives a failed renewal
			require.Equal(t, want, signedBy(t, b, s))
			time.Sleep(25 * time.Minute)
		}
		_, err := b.Read(t.Context(), "a", 0, 1)
		require.ErrorIs(t, err, fs.ErrPermission)
		require.NotContains(t, err.Error(), token)

		require.NoError(t, os.Remove(path))
		_, err = b.Read(t.Context(), "a", 0, 1)
		require.ErrorContains(t, err, path)
		require.NotErrorIs(t, err, fs.ErrNotExist)
	})
}

func TestSlowRenewalDelaysOneRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		setFile(t, "AWS_WEB_IDENTITY_TOKEN_FILE", token)
		t.Setenv("AWS_ROLE_ARN", "arn")
		var issued int
		b, s := openInProcess(t, func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(time.Second)
			issued++
			stsResponse(w, fmt.Sprint("KEY", issued))
		})
		require.Equal(t, "KEY1", signedBy(t, b, s))
		time.Sleep(45 * time.Minute)
		renewed := make(chan error)
		go func() { renewed <- b.Delete(t.Context(), "a") }()
		synctest.Wait()
		require.Equal(t, "KEY1", signedBy(t, b, s))
		require.NoError(t, <-renewed)
		require.Equal(t, "KEY2", signedBy(t, b, s))
	})
}
