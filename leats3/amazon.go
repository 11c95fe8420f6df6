package leats3

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"
)

// globalHost is the endpoint of Amazon S3 that belongs to no region.
const globalHost = "s3.amazonaws.com"

// amazonHost returns the host of a service in a region.
func amazonHost(service, region string) string {
	return service + "." + region + "." + amazonDomain(region)
}

// isAmazon reports whether a host belongs to the partition of a region.
func isAmazon(host, region string) bool {
	return strings.HasSuffix(strings.ToLower(host), "."+amazonDomain(region))
}

// amazonDomain returns the domain of a region. Each of Amazon's partitions has its own.
func amazonDomain(region string) string {
	domain := "amazonaws.com"
	for prefix, own := range map[string]string{
		"cn-":      "amazonaws.com.cn",
		"eusc-":    "amazonaws.eu",
		"eu-isoe-": "cloud.adc-e.uk",
		"us-iso-":  "c2s.ic.gov",
		"us-isob-": "sc2s.sgov.gov",
		"us-isof-": "csp.hci.ic.gov",
	} {
		if strings.HasPrefix(region, prefix) {
			domain = own
		}
	}
	return domain
}

// regionalHost matches the regional hosts of Amazon S3, and captures the region and the domain.
var regionalHost = regexp.MustCompile(`(?:^|\.)s3(?:-accesspoint|-fips|-outposts)*(?:\.dualstack)?[.-]([a-z]{2,4}(?:-[a-z]+)+-\d+)\.(?:vpce\.)?(.+)$`)

// regionOfHost returns the region in the name of a host of Amazon S3, or "".
func regionOfHost(host string) string {
	m := regionalHost.FindStringSubmatch(strings.ToLower(host))
	if m == nil || !strings.HasSuffix(amazonHost("s3", m[1]), "."+m[2]) {
		return ""
	}
	return m[1]
}

// pinHost returns a transport that sends the requests of b to endpoint. minio-go replaces a host that looks like
// Amazon's by one from its own table of regions, and uses us-east-1 for a region that the table lacks.
func (b *Bucket) pinHost(next http.RoundTripper, endpoint *url.URL) http.RoundTripper {
	if !s3utils.IsAmazonEndpoint(*endpoint) {
		return next
	}
	host, lookup := endpoint.Host, b.location.lookup
	if lookup == minio.BucketLookupDNS || lookup == minio.BucketLookupAuto && s3utils.IsVirtualHostSupported(*endpoint, b.location.name) {
		host = b.location.name + "." + host
	}
	return pinnedTransport{next, b, host}
}

// pinnedTransport signs a request again if it corrects the host.
type pinnedTransport struct {
	next   http.RoundTripper
	bucket *Bucket
	host   string
}

func (t pinnedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Host != t.host {
		req.URL.Host = t.host // in place, because http.Client names this URL in its errors
		req = req.Clone(req.Context())
		req.Host = t.host
		req.Header.Del("X-Amz-Security-Token") // the credentials may have been renewed
		keys := t.bucket.keys.current.Load()
		req = signer.SignV4(*req, keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken, t.bucket.region)
	}
	return t.next.RoundTrip(req)
}
