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
	aclSystem     = "leat-rights" // the system's name
	administrator = "root"
	benchUser     = "bench"
	// aclCount is the total number of ACLs, including those of the bench user.
	aclCount = 10_000
	// aclsPerRequest is the number of ACLs per CreateACLs request.
	aclsPerRequest = 1_000
)

// leatWithACLs is leat with authentication and authorization enabled.
func leatWithACLs() system {
	s := leatBinary(aclSystem, "")
	open := s.command
	passwords := func(cfg nodeConfig) string { return cfg.dir + ".password" }
	s.prepare = func(_ context.Context, _ *workspace, cfg nodeConfig) error {
		return os.WriteFile(passwords(cfg), []byte(administrator), 0o600)
	}
	s.command = func(w *workspace, cfg nodeConfig) []string {
		return append(open(w, cfg), "--admin", administrator, "--admin-password-file", passwords(cfg))
	}
	s.options = []kgo.Opt{saslUser(benchUser)}
	s.afterStart = func(ctx context.Context, c *cluster) error {
		if err := c.awaitListening(ctx); err != nil {
			return err
		}
		node := c.nodes[0]
		if err := c.workspace.execute(ctx, c.workspace.leat, "user", "set", benchUser, "--new-password-file", passwords(node.cfg),
			"--brokers", node.addr, "--user", administrator, "--password-file", passwords(node.cfg)); err != nil {
			return err
		}
		return createACLs(ctx, node.addr)
	}
	return s
}

// saslUser returns the SASL option for user. All users share the administrator's password.
func saslUser(user string) kgo.Opt {
	return kgo.SASL(scram.Auth{User: user, Pass: administrator}.AsSha256Mechanism())
}

// startAuthenticating authenticates perMinute new connections per minute until stop is called.
func (c *cluster) startAuthenticating(ctx context.Context, perMinute int) (stop func() error) {
	if perMinute == 0 {
		return func() error { return nil }
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error)
	go func() {
		var err error
		next := time.NewTicker(time.Minute / time.Duration(perMinute))
		defer next.Stop()
		for err == nil && ctx.Err() == nil {
			select {
			case <-next.C:
				err = c.authenticate(ctx)
			case <-ctx.Done():
			}
		}
		if ctx.Err() != nil {
			err = nil
		}
		done <- err
	}()
	return func() error {
		cancel()
		return <-done
	}
}

func (c *cluster) authenticate(ctx context.Context) error {
	one, err := c.client()
	if err != nil {
		return err
	}
	defer one.Close()
	return one.Ping(ctx)
}

// createACLs creates ACLs that allow the bench user everything, plus filler ACLs for other users.
func createACLs(ctx context.Context, addr string) error {
	admin, err := kgo.NewClient(kgo.SeedBrokers(addr), saslUser(administrator))
	if err != nil {
		return err
	}
	defer admin.Close()
	acl := func(user string, kind kmsg.ACLResourceType, name string) kmsg.CreateACLsRequestCreation {
		return kmsg.CreateACLsRequestCreation{ResourceType: kind, ResourceName: name, ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Principal: "User:" + user, Host: "*", Operation: kmsg.ACLOperationAll, PermissionType: kmsg.ACLPermissionTypeAllow}
	}
	all := []kmsg.CreateACLsRequestCreation{
		acl(benchUser, kmsg.ACLResourceTypeTopic, "*"),
		acl(benchUser, kmsg.ACLResourceTypeGroup, "*"),
		acl(benchUser, kmsg.ACLResourceTypeCluster, "kafka-cluster"),
	}
	for i := len(all); i < aclCount; i++ {
		all = append(all, acl(fmt.Sprintf("user-%d", i%100), kmsg.ACLResourceTypeTopic, fmt.Sprintf("topic-%d", i)))
	}
	for len(all) > 0 {
		n := min(len(all), aclsPerRequest)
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
