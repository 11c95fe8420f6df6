package leats3

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base/textfile"
)

const (
	connectTimeout     = 30 * time.Second
	idleTimeout        = 15 * time.Second // Amazon S3 closes a connection after about 20 idle seconds
	idleConnectionsMax = 64
	socketBufferBytes  = 64 << 10
	// An upload of expectContinueBytes or more waits up to expectContinueTimeout for the store to accept its header.
	expectContinueBytes   = 2 << 20
	expectContinueTimeout = time.Second
	// After a rejection, that applies from rejectedBytes on. A backup repeats its upload every few seconds.
	rejectedBytes = 4 << 10
)

func newTransport(p profile) (*http.Transport, error) {
	t := &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           (&net.Dialer{Timeout: connectTimeout}).DialContext,
		TLSHandshakeTimeout:   connectTimeout,
		IdleConnTimeout:       idleTimeout,
		MaxIdleConnsPerHost:   idleConnectionsMax,
		WriteBufferSize:       socketBufferBytes,
		DisableCompression:    true,
		ExpectContinueTimeout: expectContinueTimeout,
	}
	path, err := p.setting(os.Getenv("AWS_CA_BUNDLE"), "ca_bundle", p.CustomCABundle)
	if err != nil {
		return nil, err
	}
	if path != "" {
		pem, err := textfile.Read(path, textfile.PEMBytesMax)
		if err != nil {
			return nil, fmt.Errorf("read the CA bundle: %w", err)
		}
		t.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		if !t.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("the CA bundle %s has no PEM certificate", path)
		}
	}
	return t, nil
}

// checkedTransport announces large uploads, and applies checkResponse.
type checkedTransport struct {
	http.RoundTripper
	rejecting atomic.Bool // the store has rejected the last upload, other than for its name
}

func (t *checkedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if doubtful := req.ContentLength >= rejectedBytes && t.rejecting.Load(); doubtful || req.ContentLength >= expectContinueBytes {
		// One round trip lets the store reject a taken name before the body is sent.
		req = req.Clone(req.Context())
		req.Header.Set("Expect", "100-continue")
		req.Close = doubtful // to keep a connection, net/http would send the body after a rejection too
	}
	resp, err := t.RoundTripper.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if req.Method == http.MethodPut {
		t.rejecting.Store(resp.StatusCode >= http.StatusBadRequest && resp.StatusCode != http.StatusPreconditionFailed)
	}
	if err := checkResponse(req, resp); err != nil {
		resp.Body.Close()
		return nil, err
	}
	return resp, nil
}
