package leats3

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/leatlog/leat/internal/backup/bucket"
)

const (
	// errorBytesMax is how much of a body is searched for an error.
	errorBytesMax = 4 << 10
	// listingBytesMax bounds one page of a listing, which has 1,000 keys of up to 1 KiB before their encoding.
	listingBytesMax = 16 << 20
)

// checkResponse rejects the responses that would be misread as success, or as less data than there is.
func checkResponse(req *http.Request, resp *http.Response) error {
	switch {
	case resp.StatusCode < http.StatusMultipleChoices:
		return checkSuccess(req, resp)
	case resp.StatusCode == http.StatusRequestedRangeNotSatisfiable:
		return checkPastEnd(req, resp)
	}
	return nil
}

// checkPastEnd returns an error unless the response shows that the object ends before the requested range.
func checkPastEnd(req *http.Request, resp *http.Response) error {
	body, err := peek(resp, errorBytesMax)
	var offset, size int64
	_, noRange := fmt.Sscanf(req.Header.Get("Range"), "bytes=%d-", &offset)
	_, noSize := fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes */%d", &size)
	if err == nil && (noRange != nil || size > offset || noSize != nil && errorCode(body) == "") {
		return unexpected(resp.StatusCode, body)
	}
	return err
}

// checkSuccess returns an error unless a response with a 2xx status is the store's confirmation of the request. minio-go
// trusts the status, but a store can report an error in the body, and a proxy can send its own page.
func checkSuccess(req *http.Request, resp *http.Response) error {
	if query := req.URL.Query(); query.Has("list-type") {
		resp.Body = bucket.ReportProgress(req.Context(), resp.Body)
		body, err := peek(resp, listingBytesMax)
		if err != nil {
			return err
		}
		return checkListing(query, resp.StatusCode, body)
	}
	if req.Method == http.MethodGet {
		return checkObject(resp)
	}
	body, err := peek(resp, errorBytesMax)
	if err == nil && (len(bytes.TrimSpace(body)) > 0 || len(body) == errorBytesMax) { // a store may send spaces while it works
		return unexpected(resp.StatusCode, body)
	} else if err != nil {
		return err
	}
	return checkEncrypted(req, resp)
}

// peek returns up to limit bytes of a body, and leaves them in it.
func peek(resp *http.Response, limit int64) ([]byte, error) {
	start, err := io.ReadAll(io.LimitReader(resp.Body, limit))
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(start), resp.Body), resp.Body}
	return start, err
}

// errorCode returns the code in an S3 error document, or "" for any other body.
func errorCode(body []byte) string {
	var e struct {
		XMLName xml.Name `xml:"Error"`
		Code    string
	}
	if !bytes.HasPrefix(bytes.TrimSpace(body), []byte("<")) || xml.Unmarshal(body, &e) != nil {
		return ""
	}
	return e.Code
}

// unexpected describes a response without quoting its text, which may repeat the request's credentials. The error
// never says whether an object exists.
func unexpected(status int, body []byte) error {
	if code := errorCode(body); code != "" {
		return fmt.Errorf("HTTP %d with the error %.64q", status, code)
	}
	return fmt.Errorf("HTTP %d is not an S3 response to the request: %w", status, bucket.ErrEndpoint)
}

func checkObject(resp *http.Response) error {
	kind := resp.Header.Get("Content-Type")
	switch {
	case resp.StatusCode != http.StatusOK && (resp.StatusCode != http.StatusPartialContent || resp.Header.Get("Content-Range") == ""),
		strings.HasPrefix(kind, "text/html"):
		return unexpected(resp.StatusCode, nil)
	case resp.StatusCode == http.StatusOK && resp.ProtoMajor == 1 && resp.ContentLength < 0 && len(resp.TransferEncoding) == 0 && !resp.Uncompressed:
		return errors.New("the response has no length, so its truncation could not be detected")
	case strings.HasSuffix(kind, "/octet-stream"): // as Create stores it; a tool that copies objects may change that
		return nil
	}
	body, err := peek(resp, errorBytesMax)
	if err == nil && (errorCode(body) != "" || resp.Header.Get("Last-Modified") == "") {
		return unexpected(resp.StatusCode, body)
	}
	return err
}

// checkListing rejects a page that would make a listing end early, or never.
func checkListing(query url.Values, status int, body []byte) error {
	var page struct {
		XMLName                         xml.Name
		Prefix, NextContinuationToken   string
		IsTruncated                     *bool
		KeyCount                        int
		Contents, CommonPrefixes, Error []struct{}
	}
	err := xml.Unmarshal(body, &page)
	decoded, _ := url.QueryUnescape(page.Prefix) // not all stores encode it
	switch prefix, next := query.Get("prefix"), page.NextContinuationToken; {
	case status != http.StatusOK || !strings.HasPrefix(page.XMLName.Local, "ListBucketResult"):
		return unexpected(status, body)
	case err != nil, len(page.Error) > 0, len(page.CommonPrefixes) > 0, page.KeyCount > len(page.Contents), page.IsTruncated == nil && next != "":
		return errors.New("the listing is incomplete")
	case page.Prefix != "" && page.Prefix != prefix && decoded != prefix:
		return fmt.Errorf("the store listed the prefix %q instead", page.Prefix)
	case page.IsTruncated != nil && *page.IsTruncated && (next == "" || next == query.Get("continuation-token")):
		return errors.New("the listing is truncated, and has no next page")
	}
	return nil
}
