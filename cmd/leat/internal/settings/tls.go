package settings

import (
	"crypto/tls"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// pemBlock matches a PEM block also after a properties file has dropped its line breaks.
var pemBlock = regexp.MustCompile(`(-----BEGIN [A-Z0-9 ]+-----)([A-Za-z0-9+/=\s]*)(-----END [A-Z0-9 ]+-----)`)

// RestorePEM returns the PEM blocks in a property's value, with their line breaks.
func RestorePEM(value string) (string, error) {
	var text strings.Builder
	for _, block := range pemBlock.FindAllStringSubmatch(value, -1) {
		text.WriteString(block[1] + "\n" + strings.Join(strings.Fields(block[2]), "") + "\n" + block[3] + "\n")
	}
	if text.Len() == 0 {
		return "", errors.New("must contain PEM text")
	}
	return text.String(), nil
}

// TlsVersions holds the TLS versions and suites that a server or a client allows, as in tls.Config.
type TlsVersions struct {
	MinVersion, MaxVersion uint16
	CipherSuites           []uint16
}

// SetProtocols applies ssl.enabled.protocols. It never enables a version below TLS 1.2.
func (t *TlsVersions) SetProtocols(value string) error {
	names := SplitList(value)
	switch v12, v13 := slices.Contains(names, "TLSv1.2"), slices.Contains(names, "TLSv1.3"); {
	case len(names) == 0, v12 && v13:
	case v12:
		t.MaxVersion = tls.VersionTLS12
	case v13:
		t.MinVersion = tls.VersionTLS13
	default:
		return errors.New("must include TLSv1.2 or TLSv1.3")
	}
	return nil
}

// SetCipherSuites applies ssl.cipher.suites, after SetProtocols. It restricts the TLS 1.2 suites; Go
// cannot disable individual TLS 1.3 suites.
func (t *TlsVersions) SetCipherSuites(value string) error {
	names := SplitList(value)
	if len(names) == 0 {
		return nil
	}
	var missing13 []string
	any13 := false
	for _, suite := range tls.CipherSuites() {
		switch listed, v13 := slices.Contains(names, suite.Name), slices.Contains(suite.SupportedVersions, tls.VersionTLS13); {
		case listed && v13:
			any13 = true
		case listed:
			t.CipherSuites = append(t.CipherSuites, suite.ID)
		case v13:
			missing13 = append(missing13, suite.Name)
		}
	}
	if !any13 {
		t.MaxVersion = tls.VersionTLS12
	}
	if len(t.CipherSuites) == 0 {
		t.MinVersion = tls.VersionTLS13
	}
	switch only12 := t.MaxVersion == tls.VersionTLS12; {
	case only12 && t.MinVersion == tls.VersionTLS13:
		return errors.New("has no suite that leat supports in an enabled TLS version")
	case !only12 && len(missing13) > 0:
		return fmt.Errorf("individual TLS 1.3 suites cannot be disabled: add %s, or remove all TLS 1.3 suites", strings.Join(missing13, " and "))
	}
	return nil
}
