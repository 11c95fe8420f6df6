package access

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
)

// EnsureAdmin stores the policy's initial admin user. It returns ErrNoAdmin if no administrator could
// authenticate on a listener with that policy, which may ask for client certificates.
func (b *Book) EnsureAdmin(ctx context.Context, p *Policy, certificates bool, logger *slog.Logger) error {
	if err := b.MakeSecret(ctx); err != nil {
		return fmt.Errorf("creating the inter-node secret: %w", err)
	}
	if p.Admin != "" && p.Users == nil {
		if err := b.storeAdmin(ctx, p, logger); err != nil {
			return fmt.Errorf("storing user %q: %w", p.Admin, err)
		}
	}
	fixed := p.Users != nil && (p.Rules != nil || p.Allow != nil)
	if fixed || p.Login != nil || p.Keys != nil || p.Tokens != nil || certificates && !p.RequireSASL && (len(p.SuperUsers) > 0 || p.AllowWithoutRule) {
		return nil // the users are fixed or managed outside the Log
	}
	users := p.Users
	if users == nil {
		users = b.Users()
	}
	exists := func(name string) bool {
		_, plain := p.PlainUsers[name]
		return plain || len(users[name]) > 0 || p.Anonymous && name == Anonymous.User
	}
	anyUser := p.Anonymous || len(p.PlainUsers) > 0 || len(users) > 0
	if slices.ContainsFunc(p.SuperUsers, exists) || p.AllowWithoutRule && anyUser {
		return nil
	}
	return ErrNoAdmin
}

// storeAdmin creates the policy's admin user, or resets the password if the policy asks for that.
func (b *Book) storeAdmin(ctx context.Context, p *Policy, logger *slog.Logger) error {
	reset, created := false, false
	err := b.AlterUser(ctx, p.Admin, func(now UserKeys) (next UserKeys, _ error) {
		created = len(now) == 0
		if created {
			return p.AdminKeys, nil
		}
		if p.KeepAdmin == nil || p.KeepAdmin(now) {
			return now, nil
		}
		reset = true
		for mechanism, keys := range p.AdminKeys {
			next = next.With(mechanism, keys) // a new generation, which ends the user's sessions
		}
		return next, nil
	})
	if reset && err == nil {
		logger.Warn("kafka: password was reset", "user", p.Admin)
	}
	if created && p.KeepAdmin != nil && err == nil {
		logger.Warn("kafka: user to reset did not exist and was created as a superuser", "user", p.Admin)
	}
	return err
}
