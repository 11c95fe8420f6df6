package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const (
	rights        = "leat-rights" // the system's name
	administrator = "root"
	benchUser     = "bench"
	// rulesStored is the total number of ACLs, including those of the bench user.
	rulesStored = 10_000
	// rulesAtOnce is the number of ACLs per CreateACLs request.
	rulesAtOnce = 1_000
)

// leatRights is leat with authentication and authorization enabled.
func leatRights() system {
	s := leatOf(rights, "")
	open := s.command
	passwords := func(at seat) string { return at.dir + ".password" }
	s.prepare = func(_ context.Context, _ *workshop, at seat) error {
		return os.WriteFile(passwords(at), []byte(administrator), 0o600)
	}
	s.command = func(w *workshop, at seat) []string {
		return append(open(w, at), "--admin", administrator, "--admin-password-file", passwords(at))
	}
	s.options = []kgo.Opt{loginAs(benchUser)}
	s.begun = func(ctx context.Context, c *cluster) error {
		if err := c.reachable(ctx); err != nil {
			return err
		}
		at := c.nodes[0]
		if err := c.shop.do(ctx, c.shop.leat, "user", "set", benchUser, "--new-password-file", passwords(at.at),
			"--brokers", at.addr, "--user", administrator, "--password-file", passwords(at.at)); err != nil {
			return err
		}
		return makeRules(ctx, at.addr)
	}
	return s
}

// loginAs returns the SASL option for user. All users share the administrator's password.
func loginAs(user string) kgo.Opt {
	return kgo.SASL(scram.Auth{User: user, Pass: administrator}.AsSha256Mechanism())
}

// logIn authenticates perMinute new connections per minute until end is called.
func (c *cluster) logIn(ctx context.Context, perMinute int) (end func() error) {
	if perMinute == 0 {
		return func() error { return nil }
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error)
	go func() {
		var err error
		next := time.NewTicker(time.Minute / time.Duration(perMinute))
		defer next.Stop()
		for err == nil && ctx.Err() == nil {
			select {
			case <-next.C:
				err = c.logInOnce(ctx)
			case <-ctx.Done():
			}
		}
		if ctx.Err() != nil {
			err = nil
		}
		ended <- err
	}()
	return func() error {
		cancel()
		return <-ended
	}
}

func (c *cluster) logInOnce(ctx context.Context) error {
	one, err := c.client()
	if err != nil {
		return err
	}
	defer one.Close()
	return one.Ping(ctx)
}

// makeRules creates ACLs that allow the bench user everything, plus filler ACLs for other users.
func makeRules(ctx context.Context, addr string) error {
	admin, err := kgo.NewClient(kgo.SeedBrokers(addr), loginAs(administrator))
	if err != nil {
		return err
	}
	defer admin.Close()
	rule := func(user string, kind kmsg.ACLResourceType, name string) kmsg.CreateACLsRequestCreation {
		return kmsg.CreateACLsRequestCreation{ResourceType: kind, ResourceName: name, ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Principal: "User:" + user, Host: "*", Operation: kmsg.ACLOperationAll, PermissionType: kmsg.ACLPermissionTypeAllow}
	}
	all := []kmsg.CreateACLsRequestCreation{
		rule(benchUser, kmsg.ACLResourceTypeTopic, "*"),
		rule(benchUser, kmsg.ACLResourceTypeGroup, "*"),
		rule(benchUser, kmsg.ACLResourceTypeCluster, "kafka-cluster"),
	}
	for i := len(all); i < rulesStored; i++ {
		all = append(all, rule(fmt.Sprintf("user-%d", i%100), kmsg.ACLResourceTypeTopic, fmt.Sprintf("topic-%d", i)))
	}
	for len(all) > 0 {
		n := min(len(all), rulesAtOnce)
		req := kmsg.NewPtrCreateACLsRequest()
		req.Creations, all = all[:n], all[n:]
		resp, err := req.RequestWith(ctx, admin)
		if err != nil {
			return err
		}
		var errs []error
		for _, r := range resp.Results {
			errs = append(errs, kerr.ErrorForCode(r.ErrorCode))
		}
		if err := errors.Join(errs...); err != nil {
			return err
		}
	}
	return nil
}
