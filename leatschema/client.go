package leatschema

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

// schemaBytesMax and referencesMax bound a schema together with its direct and indirect references.
const (
	schemaBytesMax = 4 << 20
	referencesMax  = 100
)

// errUnavailable marks a failure that the lookup of any other schema would have too.
var errUnavailable = errors.New("schema registry is unavailable")

var errNotFound = errors.New("schema is not in the registry")

// The queries that select the format of a Protobuf schema.
const (
	asText       = ""
	asDescriptor = "?format=serialized"
)

// client reads schemas through the registry's REST API.
type client struct {
	base      string        // without credentials
	user      *url.Userinfo // nil for none
	timeout   time.Duration
	transport *http.Transport
}

// document is the registry's response for one schema.
type document struct {
	Type       string `json:"schemaType"` // "" means AVRO
	Text       string `json:"schema"`
	References []struct {
		Name    string `json:"name"`
		Subject string `json:"subject"`
		Version int    `json:"version"`
	} `json:"references"`
}

// schema is a document with everything that it refers to.
type schema struct {
	document
	imports []reference // each follows those that it refers to
	size    int         // of all texts
}

// reference is a referenced schema. The name is that of an Avro type or a Protobuf file.
type reference struct{ name, text string }

// fetch returns the schema with an id, in the format asText or asDescriptor.
func (c *client) fetch(ctx context.Context, id int32, format string) (*schema, error) {
	root, err := c.get(ctx, fmt.Sprint("/schemas/ids/", id, format))
	if err != nil {
		return nil, err
	}
	s := &schema{document: root, size: len(root.Text)}
	if s.Type == "JSON" { // its payloads are readable without the schema
		return s, nil
	}
	return s, c.addReferences(ctx, s, root, format, make(map[string]bool))
}

func (c *client) addReferences(ctx context.Context, s *schema, of document, format string, seen map[string]bool) error {
	for _, ref := range of.References {
		if seen[ref.Name] {
			continue
		}
		seen[ref.Name] = true
		if len(seen) > referencesMax {
			return fmt.Errorf("schema has more than %d references", referencesMax)
		}
		d, err := c.version(ctx, ref.Subject, ref.Version, format)
		if err != nil {
			return fmt.Errorf("reference %.100q: %w", ref.Name, err)
		}
		s.size += len(d.Text)
		if s.size > schemaBytesMax {
			return fmt.Errorf("schema and its references are larger than %d MiB", schemaBytesMax>>20)
		}
		if err := c.addReferences(ctx, s, d, format, seen); err != nil {
			return err
		}
		s.imports = append(s.imports, reference{ref.Name, d.Text})
	}
	return nil
}

// version returns a version of a subject, even a soft-deleted one: old records still refer to it.
func (c *client) version(ctx context.Context, subject string, version int, format string) (document, error) {
	path := fmt.Sprintf("/subjects/%s/versions/%d%s", url.PathEscape(subject), version, format)
	d, err := c.get(ctx, path)
	if !errors.Is(err, errNotFound) {
		return d, err
	}
	if format == asText {
		return c.get(ctx, path+"?deleted=true")
	}
	return c.get(ctx, path+"&deleted=true")
}

// get sends one request. Its errors quote no part of the response, which could repeat the credentials.
func (c *client) get(ctx context.Context, path string) (d document, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.base+path, nil)
	if err != nil {
		return d, err
	}
	req.Header.Set("Accept", "application/vnd.schemaregistry.v1+json, application/json")
	if c.user != nil {
		password, _ := c.user.Password()
		req.SetBasicAuth(c.user.Username(), password)
	}
	resp, err := c.transport.RoundTrip(req)
	if err != nil {
		return d, fmt.Errorf("%w: %w", errUnavailable, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, schemaBytesMax+1))
	status := fmt.Sprint("HTTP ", resp.StatusCode, " ", http.StatusText(resp.StatusCode))
	switch code := resp.StatusCode; {
	case err != nil:
		return d, fmt.Errorf("%w: %w", errUnavailable, err)
	case code == http.StatusNotFound:
		return d, errNotFound
	case code == http.StatusUnauthorized:
		return d, fmt.Errorf("%w: authentication failed (%s)", errUnavailable, status)
	case code == http.StatusTooManyRequests, code >= http.StatusBadGateway:
		return d, fmt.Errorf("%w: %s", errUnavailable, status)
	case code != http.StatusOK:
		return d, fmt.Errorf("schema registry responded with %s", status)
	case len(body) > schemaBytesMax:
		return d, fmt.Errorf("schema is larger than %d MiB", schemaBytesMax>>20)
	case json.Unmarshal(body, &d) != nil || d.Text == "":
		return d, errors.New("schema registry's response is not a schema")
	}
	return d, nil
}
