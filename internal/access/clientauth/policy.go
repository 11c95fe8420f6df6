package clientauth

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/cluster/listen"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/kafka"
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

// declaredAuthentication returns the authentication that a listener's options require.
func declaredAuthentication(o *kafka.Options) (listen.Authentication, error) {
	p := o.Access
	certificates := o.TLS != nil && o.TLS.ClientAuth == tls.RequireAndVerifyClientCert
	switch {
	case p == nil && certificates:
		return listen.Authentication{Mode: listen.AuthCertificate}, nil
	case p == nil:
		return listen.Authentication{Mode: listen.AuthNone}, nil
	case certificates, p.Users != nil, p.PlainUsers != nil, p.Tokens != nil, p.Rules != nil, p.Login != nil, p.Keys != nil, p.Allow != nil:
		return listen.Authentication{Mode: listen.AuthAccess}, nil // depends on the node's files or program
	}
	text, err := json.Marshal(sharedPolicy{SuperUsers: p.SuperUsers, Anonymous: p.Anonymous, AllowWithoutRule: p.AllowWithoutRule,
		Session: p.Session, CertificateNames: p.CertificateNames, Mechanisms: p.Mechanisms, RequireSASL: p.RequireSASL})
	return listen.Authentication{Mode: listen.AuthAccess, Policy: string(text)}, err
}

// inheritedPolicy returns the policy for a node that has none of its own; nil if the cluster
// requires none. If the node cannot enforce the cluster's, the error says so and the policy admits
// only other nodes.
func inheritedPolicy(required listen.Authentication) (*access.Policy, error) {
	if required.Mode == listen.AuthNone || required.Mode == listen.AuthCertificate {
		return nil, nil
	}
	var s sharedPolicy
	in := json.NewDecoder(strings.NewReader(required.Policy))
	in.DisallowUnknownFields() // an unknown field is a restriction from a newer version
	if required.Mode != listen.AuthAccess || in.Decode(&s) != nil {
		return &access.Policy{Users: map[string]access.UserKeys{}, Rules: access.NewRules(nil), RequireSASL: true},
			fmt.Errorf("%w, and this node cannot inherit the settings of node %d: give it the same WithKafkaAccess", engine.ErrAuthenticationRequired, required.Node)
	}
	return &access.Policy{SuperUsers: s.SuperUsers, Anonymous: s.Anonymous, AllowWithoutRule: s.AllowWithoutRule,
		Session: s.Session, CertificateNames: s.CertificateNames, Mechanisms: s.Mechanisms, RequireSASL: s.RequireSASL}, nil
}

// checkInheritance returns why a node without a policy cannot enforce what the cluster requires.
func checkInheritance(own, required listen.Authentication) error {
	if required.Mode == listen.AuthCertificate && own.Mode == listen.AuthNone {
		return fmt.Errorf("%w: node %d requires client certificates, and the TLS configuration of this node does not", engine.ErrAuthenticationRequired, required.Node)
	}
	_, err := inheritedPolicy(required)
	return err
}
