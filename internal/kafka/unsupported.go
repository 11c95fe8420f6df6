package kafka

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// unsupportedLinesMax is the number of unsupported requests that a listener logs per denialLogInterval.
const unsupportedLinesMax = 10

// logUnsupported logs a request whose API or version the listener does not serve. Some clients retry such a request
// forever without telling their application, so this line may be the only sign of it.
func (c *conn) logUnsupported(r *request) {
	s := c.server
	clientID := printable(clip(c.client.ID))
	key := fmt.Sprintf("%s %d %d %s", c.client.Host, r.key, r.version, clientID)
	report, others := s.unsupported.add(s.backend.Clock().Now(), key, unsupportedLinesMax)
	if !report {
		return
	}
	supported := "none"
	if r.api != nil && r.api.served(s) {
		oldest := r.api.Min
		if r.api.Key == kmsg.Produce { // older versions are only advertised
			oldest = produceVersionMin
		}
		supported = fmt.Sprintf("%d-%d", oldest, r.api.Max)
	}
	s.opts.Logger.Warn("kafka: unsupported request rejected", "client", c.client.Host, "client_id", clientID,
		"api", kmsg.NameForKey(r.key), "api_key", r.key, "version", r.version, "supported_versions", supported, "others_since_last_line", others)
}

// printable replaces invalid UTF-8 and the characters that could forge a log line or control a terminal.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, s)
}
