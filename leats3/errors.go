package leats3

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/leatlog/leat/internal/backup/bucket"
)

// The operations that errors name.
const (
	opCreate = "create"
	opRead   = "read"
	opList   = "list"
	opDelete = "delete"
)

// requestError translates the outcome of a request to the errors of leat.Bucket.
func (b *Bucket) requestError(ctx context.Context, op, name string, err error) error {
	if err == nil {
		return nil
	}
	if resp, ok := errors.AsType[minio.ErrorResponse](err); ok {
		err = b.responseError(op, resp)
	} else if ctx.Err() != nil {
		err = ctx.Err()
	} else if errors.As(err, new(*tls.CertificateVerificationError)) || errors.Is(err, http.ErrSchemeMismatch) {
		err = fmt.Errorf("%w: %w", err, bucket.ErrEndpoint)
	} else if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) {
		err = errors.New(err.Error()) // concerns a file of the transport or of the source, not the object
	}
	return fmt.Errorf("%s %q in %s: %w", op, name, b, err)
}

func (b *Bucket) responseError(op string, resp minio.ErrorResponse) error {
	keys := b.keys.current.Load()
	message := redact(resp.Message, keys.SessionToken, keys.SecretAccessKey, keys.AccessKeyID)
	err := fmt.Errorf("HTTP %d %s: %s", resp.StatusCode, resp.Code, strings.Join(strings.Fields(message), " "))
	if resp.RequestID != "" {
		err = fmt.Errorf("%w (request id %s)", err, resp.RequestID)
	}
	switch {
	case resp.XMLName.Local == "" && (resp.StatusCode == http.StatusNotFound || resp.Region == "" && isWrongServer(resp.StatusCode)):
		// minio-go invents NoSuchKey or NoSuchBucket for any 404, such as that of a proxy without a route.
		return fmt.Errorf("HTTP %d without an S3 error: %w", resp.StatusCode, bucket.ErrEndpoint)
	case resp.Code == minio.NoSuchBucket:
		return fmt.Errorf("%w: create it, or check its name and the endpoint", bucket.ErrNoBucket)
	case resp.Code == minio.NoSuchKey && resp.StatusCode == http.StatusNotFound && (op == opRead || op == opDelete):
		return fs.ErrNotExist
	case resp.StatusCode == http.StatusPreconditionFailed && op == opCreate:
		return fs.ErrExist
	case resp.StatusCode == http.StatusNotImplemented && op == opCreate && b.location.encryption.algorithm != "":
		return fmt.Errorf("%w: the store does not support the server-side encryption that the URL requests, or conditional writes: %w", errors.ErrUnsupported, err)
	case resp.StatusCode == http.StatusNotImplemented && op == opCreate:
		return fmt.Errorf("%w: the store does not support conditional writes (If-None-Match), which leat needs: %w", errors.ErrUnsupported, err)
	case resp.Region != "" && resp.Region != b.region:
		err = fmt.Errorf("%w; the bucket is not in %s: add region=%s to the URL", err, b.region, resp.Region)
	}
	if resp.StatusCode == http.StatusMovedPermanently || isWrongAddress(resp.Code) {
		return fmt.Errorf("%w: %w", bucket.ErrMisconfigured, err)
	}
	if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden || isDenial(resp.Code) {
		b.keys.renewSoon()
		if strings.HasPrefix(resp.Code, "ExpiredToken") || resp.Code == "TokenRefreshRequired" {
			return fmt.Errorf("%w: %w", bucket.ErrExpired, denied{err})
		}
		return denied{err}
	}
	// This includes 409 ConditionalRequestConflict: the competing write may yet fail, so the name may be free.
	return err
}

// isWrongServer reports whether a status is how a web server rejects a request for S3.
func isWrongServer(status int) bool {
	return status >= http.StatusMultipleChoices && status <= http.StatusBadRequest || status == http.StatusMethodNotAllowed
}

// isWrongAddress reports whether an error code of S3 rejects the bucket's region or name.
func isWrongAddress(code string) bool {
	switch code {
	case "AuthorizationHeaderMalformed", "IllegalLocationConstraintException", "IncorrectEndpoint", "InvalidBucketName", "InvalidRegion":
		return true
	}
	return false
}

// isDenial reports whether an error code of S3 or STS rejects the credentials. Some come with status 400.
func isDenial(code string) bool {
	switch code {
	case "AccessDenied", "ExpiredToken", "ExpiredTokenException", "IDPRejectedClaim", "InvalidAccessKeyId",
		"InvalidIdentityToken", "InvalidToken", "InvalidTokenId", "TokenRefreshRequired":
		return true
	}
	return false
}

// redact removes secrets from a server's message, which may quote the request.
func redact(message string, secrets ...string) string {
	for _, secret := range secrets {
		if secret != "" {
			message = strings.ReplaceAll(message, secret, "[redacted]")
		}
	}
	return message
}
