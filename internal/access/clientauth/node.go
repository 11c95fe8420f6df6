package clientauth

import (
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/sasl"
	"github.com/leatlog/leat/internal/base"
)

// Credential is a superuser's name and password, with which a node that has no certificate joins a cluster.
type Credential struct {
	User     string `json:"user"`
	Password string `json:"password"`
}

// CredentialOf returns the first Admin of a node's policies, or the zero value.
func CredentialOf(own []*access.Policy) Credential {
	for _, p := range own {
		if p.Admin != "" {
			return Credential{User: p.Admin, Password: p.AdminPassword}
		}
	}
	return Credential{}
}

// ErrNoCredential is matched by the refusals of CheckCredential.
var ErrNoCredential = errors.New("the cluster requires authentication; " +
	"give this node the name and current password of a superuser with KafkaAccess.Admin (--admin), or use mTLS between the nodes")

// CheckCredential returns ErrNoCredential if a cluster has an access policy, and c is not the credential of a superuser in that
// policy or in one of a member's own. Other errors are worth a retry.
func CheckCredential(c Credential, stored access.Store, own []*access.Policy) error {
	required := access.ClusterRequirement(stored.ConfigSet())
	switch hasPolicy := required.Mode.Strength() >= access.AuthAccess.Strength(); {
	case !hasPolicy && len(own) > 0:
		return errors.New("the member is starting and has not stored its authentication")
	case !hasPolicy:
		return nil
	}
	inherited, _ := inheritedPolicy(required) // with an error, the policy has no superuser
	for _, p := range append([]*access.Policy{inherited}, own...) {
		if !slices.Contains(p.SuperUsers, c.User) {
			continue
		}
		keys := p.Users[c.User]
		if p.Users == nil {
			keys = access.NewBook(stored).User(c.User)
		}
		for mechanism, k := range keys {
			if sasl.Matches(mechanism, c.Password, k) {
				return nil
			}
		}
	}
	if c.User == "" {
		return fmt.Errorf("this node has presented no superuser's password: %w", ErrNoCredential)
	}
	// One text for both causes tells a stranger nothing about the users.
	return fmt.Errorf("user %s is not a superuser, or its password is wrong or outdated: %w", base.QuoteShort(c.User), ErrNoCredential)
}
