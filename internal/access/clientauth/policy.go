package clientauth

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine"
)

// sharedPolicy is the stored form of a policy that a node without one of its own can enforce.
type sharedPolicy struct {
	SuperUsers       []string      `json:"super_users,omitempty"`
	Anonymous        bool          `json:"anonymous,omitempty"`
	AllowWithoutRule bool          `json:"allow_without_rule,omitempty"`
	Session          time.Duration `json:"session_ns,omitempty"`
	CertificateNames string        `json:"certificate_names,omitempty"`
	Mechanisms       []string      `json:"mechanisms,omitempty"`
	RequireSASL      bool          `json:"require_sasl,omitempty"`
}

// Security has those fields of kafka.Options that decide who may connect.
type Security struct {
	TLS                        *tls.Config
	Access                     *access.Policy
	NoAuthentication, Insecure bool
}

// declaredAuthentication returns the authentication that a listener's options require.
func declaredAuthentication(o Security) (access.Authentication, error) {
	p := o.Access
	certificates := o.TLS != nil && o.TLS.ClientAuth == tls.RequireAndVerifyClientCert
	switch {
	case p == nil && certificates:
		return access.Authentication{Mode: access.AuthCertificate}, nil
	case p == nil:
		return access.Authentication{Mode: access.AuthNone}, nil
	case certificates, p.Users != nil, p.PlainUsers != nil, p.Tokens != nil, p.Rules != nil, p.Login != nil, p.Keys != nil, p.Allow != nil:
		return access.Authentication{Mode: access.AuthAccess}, nil // depends on the node's files or program
	}
	text, err := json.Marshal(sharedPolicy{SuperUsers: p.SuperUsers, Anonymous: p.Anonymous, AllowWithoutRule: p.AllowWithoutRule,
		Session: p.Session, CertificateNames: p.CertificateNames, Mechanisms: p.Mechanisms, RequireSASL: p.RequireSASL})
	return access.Authentication{Mode: access.AuthAccess, Policy: string(text)}, err
}

// inheritedPolicy returns the policy for a node that has none of its own; nil if the cluster
// requires none. If the node cannot enforce the cluster's, the error says so and the policy admits
// only other nodes.
func inheritedPolicy(required access.Authentication) (*access.Policy, error) {
	if required.Mode == access.AuthNone || required.Mode == access.AuthCertificate {
		return nil, nil
	}
	var s sharedPolicy
	in := json.NewDecoder(strings.NewReader(required.Policy))
	in.DisallowUnknownFields() // an unknown field is a restriction from a newer version
	if required.Mode != access.AuthAccess || in.Decode(&s) != nil {
		return &access.Policy{Users: map[string]access.UserKeys{}, Rules: access.NewRules(nil), RequireSASL: true},
			fmt.Errorf("%w, and this listener cannot inherit the settings of %s: give it the same WithKafkaAccess (authentication flags), or WithKafkaNoAuthentication (--no-authentication)",
				engine.ErrAuthenticationRequired, source(required))
	}
	return &access.Policy{SuperUsers: s.SuperUsers, Anonymous: s.Anonymous, AllowWithoutRule: s.AllowWithoutRule,
		Session: s.Session, CertificateNames: s.CertificateNames, Mechanisms: s.Mechanisms, RequireSASL: s.RequireSASL}, nil
}

// checkInheritance returns why a node without a policy cannot enforce what the cluster requires.
func checkInheritance(own, required access.Authentication) error {
	if required.Mode == access.AuthCertificate && own.Mode == access.AuthNone {
		return fmt.Errorf("%w: %s requires client certificates, and the TLS configuration of this listener does not; require them, or set WithKafkaNoAuthentication (--no-authentication)",
			engine.ErrAuthenticationRequired, source(required))
	}
	_, err := inheritedPolicy(required)
	return err
}

// source names the origin of a requirement.
func source(required access.Authentication) string {
	if required.Node == 0 {
		return "the listener that secured this data"
	}
	return fmt.Sprint("node ", required.Node)
}

// TLSAloneRule completes the error for a listener on a network address for which HasTLSAlone is true.
const TLSAloneRule = "with TLS alone, anyone who can connect has full access; set WithKafkaAccess (authentication flags), require client certificates, or set WithKafkaNoAuthentication (--no-authentication)"

// HasTLSAlone reports whether a listener has TLS, but neither authenticates clients nor waives that.
func HasTLSAlone(o Security) bool {
	return o.TLS != nil && !o.Insecure && o.IsUndecided()
}

// IsUndecided reports whether a listener neither authenticates clients nor has authentication turned off.
func (o Security) IsUndecided() bool {
	if o.Access != nil || o.NoAuthentication {
		return false
	}
	if o.TLS == nil {
		return true
	}
	verifiesItself := o.TLS.ClientAuth == tls.RequireAnyClientCert && (o.TLS.VerifyPeerCertificate != nil || o.TLS.VerifyConnection != nil)
	return o.TLS.ClientAuth != tls.RequireAndVerifyClientCert && !verifiesItself
}
