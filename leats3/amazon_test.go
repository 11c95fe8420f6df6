package leats3

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/minio/minio-go/v7/pkg/signer"
	"github.com/stretchr/testify/require"
)

// unsent is a transport that records a request, and fails it.
type unsent struct{ last *http.Request }

func (u *unsent) RoundTrip(r *http.Request) (*http.Response, error) {
	u.last = r
	return nil, errors.New("not sent")
}

func TestEveryRequestIsSignedForTheConfiguredHost(t *testing.T) {
	for _, c := range []struct{ url, envRegion, want, region string }{
		{"leat?region=eu-central-1", "", "leat.s3.eu-central-1.amazonaws.com/", "eu-central-1"},
		{"leat?region=zz-new-9", "", "leat.s3.zz-new-9.amazonaws.com/", "zz-new-9"},
		{"leat", "zz-new-9", "leat.s3.zz-new-9.amazonaws.com/", "zz-new-9"},
		{"leat?region=zz-new-9&path-style=true", "", "s3.zz-new-9.amazonaws.com/leat/", "zz-new-9"},
		{"le.at?region=zz-new-9", "", "s3.zz-new-9.amazonaws.com/le.at/", "zz-new-9"},
		{"le.at?region=zz-new-9&path-style=false", "", "le.at.s3.zz-new-9.amazonaws.com/", "zz-new-9"},
		{"leat?region=cn-new-9", "", "leat.s3.cn-new-9.amazonaws.com.cn/", "cn-new-9"},
		{"leat?region=us-gov-west-1", "", "leat.s3.us-gov-west-1.amazonaws.com/", "us-gov-west-1"},
		{"leat?region=eusc-de-east-1", "", "s3.eusc-de-east-1.amazonaws.eu/leat/", "eusc-de-east-1"},
		{"leat?region=us-iso-east-1", "", "s3.us-iso-east-1.c2s.ic.gov/leat/", "us-iso-east-1"},
		{"leat?region=us-isob-east-1", "", "s3.us-isob-east-1.sc2s.sgov.gov/leat/", "us-isob-east-1"},
		{"leat?endpoint=https://s3.eusc-de-east-1.amazonaws.eu", "", "s3.eusc-de-east-1.amazonaws.eu/leat/", "eusc-de-east-1"},
		{"leat?endpoint=https://s3.zz-new-9.amazonaws.com", "", "leat.s3.zz-new-9.amazonaws.com/", "zz-new-9"},
		{"leat?endpoint=https://s3.eu-west-2.amazonaws.com", "us-west-1", "leat.s3.eu-west-2.amazonaws.com/", "eu-west-2"},
		{"leat?endpoint=https://s3.eu-west-2.amazonaws.com:8443", "", "leat.s3.eu-west-2.amazonaws.com:8443/", "eu-west-2"},
		{"leat?endpoint=http://s3-eu-west-1.amazonaws.com", "", "leat.s3-eu-west-1.amazonaws.com/", "eu-west-1"},
		{"leat?endpoint=https://s3.dualstack.zz-new-9.amazonaws.com", "", "leat.s3.dualstack.zz-new-9.amazonaws.com/", "zz-new-9"},
		{"leat?endpoint=https://s3-fips.dualstack.us-east-2.amazonaws.com", "", "leat.s3-fips.dualstack.us-east-2.amazonaws.com/", "us-east-2"},
		{"leat?endpoint=https://s3-fips-us-gov-west-1.amazonaws.com", "", "leat.s3-fips-us-gov-west-1.amazonaws.com/", "us-gov-west-1"},
		{"leat?endpoint=https://bucket.vpce-1-a.s3.eu-west-1.vpce.amazonaws.com", "", "leat.bucket.vpce-1-a.s3.eu-west-1.vpce.amazonaws.com/", "eu-west-1"},
		{"leat?endpoint=https://s3-accelerate.amazonaws.com&region=eu-west-1", "", "leat.s3-accelerate.amazonaws.com/", "eu-west-1"},
		{"leat?endpoint=https://s3-accelerate.dualstack.amazonaws.com", "", "leat.s3-accelerate.dualstack.amazonaws.com/", "us-east-1"},
		{"leat?endpoint=https://s3.amazonaws.com", "", "leat.s3.amazonaws.com/", "us-east-1"},
		{"leat?endpoint=https://s3.amazonaws.com&region=zz-new-9", "", "leat.s3.zz-new-9.amazonaws.com/", "zz-new-9"},
		{"leat?endpoint=https://s3.eu-west-1.store.test&region=other", "", "s3.eu-west-1.store.test/leat/", "other"},
	} {
		t.Run(c.url, func(t *testing.T) {
			t.Setenv("AWS_REGION", c.envRegion)
			synctest.Test(t, func(t *testing.T) { // a signature includes the time
				ctx, transport := t.Context(), new(unsent)
				b := mustOpen(t, "s3://"+c.url, WithCredentials(keyID, secret, token), WithTransport(transport))
				check := func(err error) {
					t.Helper()
					r := transport.last
					transport.last = nil
					require.ErrorContains(t, err, "://"+c.want)
					require.Contains(t, r.URL.String(), "://"+c.want)
					require.Equal(t, r.URL.Host, r.Host)
					signed := signer.SignV4(*r.Clone(ctx), keyID, secret, token, c.region)
					require.Equal(t, signed.Header, r.Header)
				}
				check(b.Create(ctx, "d/a", strings.NewReader("x"), 1))
				_, err := b.Read(ctx, "d/a", 1, 2)
				check(err)
				check(b.Delete(ctx, "d/a"))
				for _, err = range b.List(ctx, "p/") {
				}
				check(err)
			})
		})
	}
}

func TestWebIdentityUsesTheDomainOfItsRegion(t *testing.T) {
	setFile(t, "AWS_WEB_IDENTITY_TOKEN_FILE", "token")
	t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::1:role/leat")
	for region, want := range map[string]string{"zz-new-9": "amazonaws.com", "cn-north-1": "amazonaws.com.cn", "eusc-de-east-1": "amazonaws.eu"} {
		transport := new(unsent)
		require.Error(t, mustOpen(t, "s3://leat?region="+region, WithTransport(transport)).Delete(t.Context(), "a"))
		require.Equal(t, "sts."+region+"."+want, transport.last.URL.Host)
	}
}
