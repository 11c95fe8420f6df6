package leats3

import (
	"encoding/pem"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base/textfile"
)

func TestOpenRejectsURL(t *testing.T) {
	for url, want := range map[string]string{
		"":                              "form s3://",
		"https://hidden/b":              "form s3://",
		"s3:///hidden":                  "form s3://",
		"s3://leat/%hidden":             "form s3://",
		"s3://key:hidden@leat":          "credentials",
		"s3://key:1/hidden@leat":        "credentials",
		"s3://localhost:9000/leat":      "endpoint parameter",
		"s3://leat--usw2-az1--x-s3":     "directory buckets",
		"s3://leat/a/../b":              "prefix",
		"s3://leat?secret=hidden":       "other than",
		"s3://leat?hidden":              "other than",
		"s3://leat?path-style=hidden":   "neither true nor false",
		"s3://leat?region=a&region=b":   "one value",
		"s3://leat?sse=hidden":          "aws:kms",
		"s3://leat?sse-kms-key-id=":     "one value",
		"s3://leat?endpoint=":           "one value",
		"s3://leat?region=hidden/":      "region",
		"s3://leat?endpoint=hidden:900": "https://host",

		"s3://leat?endpoint=http://a:hidden%40127.0.0.1": "https://host",
		"s3://leat?sse=AES256&sse-kms-key-id=hidden":     "does not apply",
		"s3://leat?sse-kms-key-id=hidden%0A":             "alias or ARN",
		"s3://leat?endpoint=http://127.0.0.1/hidden":     "https://host",

		"s3://leat?endpoint=https://s3.eu-west-1.amazonaws.com&region=hidden": "another region",
	} {
		_, err := Open(url, WithCredentials(keyID, secret, ""))
		require.ErrorContains(t, err, want, url)
		require.NotContains(t, err.Error(), "hidden")
	}
}

func TestRequestAddress(t *testing.T) {
	const config = "[default]\nregion = ap-south-1\nservices = local\n[services local]\ns3 =\n  endpoint_url = http://profile.test\n"
	for _, c := range []struct {
		url, config  string
		env          map[string]string
		want, region string
	}{
		{url: "s3://leat", want: "https://leat.s3.us-east-1.amazonaws.com/a", region: "us-east-1"},
		{url: "s3://leat/p/?region=eu-west-1", env: map[string]string{"AWS_REGION": "x"}, want: "https://leat.s3.eu-west-1.amazonaws.com/p/a", region: "eu-west-1"},
		{url: "s3://leat?endpoint=https://s3.eu-west-2.amazonaws.com&path-style=true", want: "https://s3.eu-west-2.amazonaws.com/leat/a", region: "eu-west-2"},
		{url: "s3://leat?endpoint=https://s.test/&path-style=false", want: "https://leat.s.test/a", region: "us-east-1"},
		{url: "s3://leat", config: config, want: "http://profile.test/leat/a", region: "ap-south-1"},
		{url: "s3://leat", config: config, env: map[string]string{"AWS_ENDPOINT_URL": "http://all.test", "AWS_REGION": "auto"}, want: "http://all.test/leat/a", region: "auto"},
		{url: "s3://leat", env: map[string]string{"AWS_ENDPOINT_URL": "http://all.test", "AWS_ENDPOINT_URL_S3": "http://s3.test"}, want: "http://s3.test/leat/a", region: "us-east-1"},
	} {
		t.Run(c.want, func(t *testing.T) {
			setFile(t, "AWS_CONFIG_FILE", c.config)
			for name, value := range c.env {
				t.Setenv(name, value)
			}
			var got *http.Request
			b := mustOpen(t, c.url, WithCredentials(keyID, secret, ""), WithTransport(inProcess(func(w http.ResponseWriter, r *http.Request) {
				got = r
				w.WriteHeader(204)
			})))
			require.Nil(t, got, "Open sends no request")
			require.NoError(t, b.Delete(t.Context(), "a"))
			require.Equal(t, c.want, got.URL.String())
			require.Contains(t, got.Header.Get("Authorization"), "/"+c.region+"/s3/")
		})
	}
}

func TestCABundle(t *testing.T) {
	server := httptest.NewTLSServer(newFakeS3())
	defer server.Close()
	url, keys := "s3://leat?endpoint="+server.URL, WithCredentials(keyID, secret, "")
	setFile(t, "AWS_CA_BUNDLE", "text")
	_, err := Open(url, keys)
	require.ErrorContains(t, err, "no PEM certificate")
	setFile(t, "AWS_CA_BUNDLE", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	require.NoError(t, mustOpen(t, url, keys).Delete(t.Context(), "a"))
}

func TestFilesHaveASizeLimit(t *testing.T) {
	server := httptest.NewServer(newFakeS3())
	defer server.Close()
	for _, variable := range []string{"AWS_CA_BUNDLE", "AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE",
		"AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"} {
		t.Run(variable, func(t *testing.T) {
			t.Setenv("AWS_ENDPOINT_URL_STS", server.URL)
			t.Setenv("AWS_ROLE_ARN", "arn")
			t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", server.URL)
			path := setFile(t, variable, strings.Repeat("x", textfile.PEMBytesMax+1))
			b, err := Open("s3://leat?endpoint=" + server.URL)
			if err == nil { // a token is read for the first request
				defer b.Close()
				err = b.Delete(t.Context(), "a")
			}
			require.ErrorContains(t, err, path+": file is too large")
		})
	}
}

// A server is restarted after these errors, because the file may arrive later.
func TestOpenWithMissingFile(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	t.Setenv("AWS_CA_BUNDLE", missing)
	_, err := Open("s3://leat", WithCredentials(keyID, secret, ""))
	require.ErrorIs(t, err, fs.ErrNotExist)

	t.Setenv("AWS_PROFILE", "backup")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", missing)
	_, err = Open("s3://leat")
	require.ErrorIs(t, err, fs.ErrPermission)
}

func FuzzParseLocation(f *testing.F) {
	f.Add("s3://leat/a%20b/c/?endpoint=http://127.0.0.1:9000&path-style=true")
	f.Fuzz(func(t *testing.T, url string) {
		if l, err := parseLocation(url); err == nil {
			again, err := parseLocation(l.url)
			require.NoError(t, err)
			require.Equal(t, l, again)
		}
	})
}
