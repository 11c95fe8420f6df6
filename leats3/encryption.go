package leats3

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7/pkg/encrypt"
)

// The values of the URL's parameter sse, which are those of the header.
const (
	sseS3      = "AES256"
	sseKMS     = "aws:kms"
	sseDualKMS = "aws:kms:dsse"
)

var errNotEncrypted = fmt.Errorf("%w: the store accepted an upload without confirming the server-side encryption that the URL requests", errors.ErrUnsupported)

// encryption is the server-side encryption that uploads request. The zero value leaves it to the bucket.
type encryption struct{ algorithm, keyID string }

var _ encrypt.ServerSide = encryption{}

func (e encryption) withDefaults() encryption {
	if e.algorithm == "" && e.keyID != "" {
		e.algorithm = sseKMS
	}
	return e
}

func (e encryption) validate() error {
	switch {
	case e.algorithm != "" && e.algorithm != sseS3 && e.algorithm != sseKMS && e.algorithm != sseDualKMS:
		return fmt.Errorf("the URL's parameter sse is not %s, %s or %s", sseS3, sseKMS, sseDualKMS)
	case e.algorithm == sseS3 && e.keyID != "":
		return fmt.Errorf("the URL's parameter sse-kms-key-id does not apply to sse=%s", sseS3)
	case strings.ContainsFunc(e.keyID, func(r rune) bool { return r <= ' ' || r > '~' }):
		return errors.New("the URL's parameter sse-kms-key-id is not a key's id, alias or ARN")
	}
	return nil
}

// Type implements encrypt.ServerSide.
func (e encryption) Type() encrypt.Type {
	if e.algorithm == sseS3 {
		return encrypt.S3
	}
	return encrypt.KMS
}

// Marshal implements encrypt.ServerSide.
func (e encryption) Marshal(h http.Header) {
	if e.algorithm != "" {
		h.Set(encrypt.SseGenericHeader, e.algorithm)
	}
	if e.keyID != "" {
		h.Set(encrypt.SseKmsKeyID, e.keyID)
	}
}

// checkEncrypted rejects the response of a store that has ignored a request for encryption. A response without an ETag
// may be a proxy's, and says nothing about the store.
func checkEncrypted(req *http.Request, resp *http.Response) error {
	switch requested := req.Header.Get(encrypt.SseGenericHeader); {
	case requested == "" || requested == resp.Header.Get(encrypt.SseGenericHeader):
		return nil
	case resp.Header.Get("ETag") == "":
		return errors.New("the store has not confirmed the upload and its encryption")
	}
	return errNotEncrypted
}
