package leats3

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// location is a parsed bucket URL.
type location struct {
	url              string
	name             string
	prefix           string // empty, or ends in a slash
	endpoint, region string // empty unless the URL has them
	lookup           minio.BucketLookupType
	instanceMetadata bool
	encryption       encryption
}

// parseLocation never quotes its input, which may contain a misplaced secret.
func parseLocation(rawURL string) (location, error) {
	// A slash in a secret key would make the parser take the user info for the host and path.
	if strings.Contains(rawURL, "@") {
		return location{}, errors.New("the URL must not contain credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}
	u, err := url.Parse(rawURL)
	if err != nil || u.Scheme != "s3" || u.Host == "" || u.Fragment != "" {
		return location{}, errors.New("the URL does not have the form s3://name/prefix")
	}
	l := location{name: u.Host, prefix: strings.Trim(u.Path, "/")}
	switch {
	case strings.Contains(l.name, ":") || s3utils.CheckValidBucketName(l.name) != nil:
		return location{}, errors.New("the URL's host is not a valid bucket name; a server's address goes in the endpoint parameter")
	case s3utils.IsS3ExpressBucket(l.name):
		return location{}, errors.New("directory buckets are not supported, because they do not list objects in order")
	case l.prefix == "." || l.prefix != "" && !fs.ValidPath(l.prefix):
		return location{}, errors.New(`the URL's prefix is not UTF-8, or has an empty, "." or ".." element`)
	}
	if err := l.parseQuery(u.RawQuery); err != nil {
		return location{}, err
	}
	canonical := url.URL{Scheme: "s3", Host: l.name, Path: strings.TrimSuffix("/"+l.prefix, "/"), RawQuery: u.RawQuery}
	l.url = strings.ReplaceAll(canonical.String(), "@", "%40")
	if l.prefix != "" {
		l.prefix += "/"
	}
	return l, nil
}

func (l *location) parseQuery(rawQuery string) error {
	query, err := url.ParseQuery(rawQuery)
	if err != nil {
		return errors.New("the URL's parameters are malformed")
	}
	for key, values := range query {
		switch value := values[0]; key {
		case "endpoint":
			l.endpoint = value
		case "region":
			l.region = value
		case "path-style":
			var pathStyle bool
			l.lookup = minio.BucketLookupDNS
			pathStyle, err = strconv.ParseBool(value)
			if pathStyle {
				l.lookup = minio.BucketLookupPath
			}
		case "instance-metadata":
			l.instanceMetadata, err = strconv.ParseBool(value)
		case "sse":
			l.encryption.algorithm = value
		case "sse-kms-key-id":
			l.encryption.keyID = value
		default:
			return errors.New("the URL has a parameter other than endpoint, region, path-style, instance-metadata, sse and sse-kms-key-id")
		}
		if err != nil {
			return fmt.Errorf("the URL's parameter %s is neither true nor false", key)
		}
		// An empty endpoint, as from an unset shell variable, would silently select Amazon S3.
		if len(values) > 1 || values[0] == "" {
			return fmt.Errorf("the URL's parameter %s needs exactly one value", key)
		}
	}
	l.encryption = l.encryption.withDefaults()
	return l.encryption.validate()
}

// resolve returns the endpoint and region, from the URL or else from the environment.
func (l location) resolve(p profile) (endpoint *url.URL, region string, err error) {
	region, err = p.setting(cmp.Or(l.region, os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")), "region", p.Region)
	if err != nil {
		return nil, "", err
	}
	if ok, _ := regexp.MatchString(`^[\w.-]*$`, region); !ok {
		return nil, "", errors.New("the region is not a name such as us-east-1")
	}
	raw, err := p.endpoint("S3", l.endpoint)
	if err != nil {
		return nil, "", err
	}
	if raw == "" {
		region = cmp.Or(region, defaultRegion)
		raw = "https://" + amazonHost("s3", region)
	}
	u, err := url.Parse(raw)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil ||
		u.Path != "" && u.Path != "/" || u.RawQuery != "" || u.Fragment != "" {
		return nil, "", errors.New("the endpoint does not have the form https://host[:port] or http://host[:port]")
	}
	if u.Host == globalHost && region != "" { // Amazon serves the buckets of newer regions only at their own hosts
		u.Host = amazonHost("s3", region)
	}
	// Amazon accepts only signatures for the endpoint's region, so that overrides the environment's.
	own := regionOfHost(u.Hostname())
	if own != "" && l.region != "" && own != l.region {
		return nil, "", fmt.Errorf("the endpoint is in the region %s, but the URL names another region; remove the region or the endpoint", own)
	}
	return u, cmp.Or(own, region, defaultRegion), nil
}

const defaultRegion = "us-east-1"
