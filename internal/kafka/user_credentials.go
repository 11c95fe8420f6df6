package kafka

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/sasl"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire"
)

// scramMechanisms lists the mechanisms in the order of Kafka's mechanism numbers, which start at 1.
var scramMechanisms = []string{sasl.ScramSHA256, sasl.ScramSHA512}

func scramMechanism(number int8) (string, error) {
	if number < 1 || int(number) > len(scramMechanisms) {
		return "", kafkatype.Errorf(kafkatype.UnsupportedSASLMechanism, "Unknown SCRAM mechanism")
	}
	return scramMechanisms[number-1], nil
}

// storesCredentials reports whether this listener's users are stored in the Log and can therefore
// be altered. It returns an error if the listener cannot list its users.
func (c *conn) storesCredentials() (bool, error) {
	switch d := c.server.auth; {
	case d == nil || d.storesUsers():
		return true, nil
	case d.policy.Users != nil && d.policy.Keys == nil && d.policy.Login == nil:
		return false, nil
	}
	return false, kafkatype.Errorf(kafkatype.PolicyViolation, "the users of this listener are managed by an application callback")
}

// credentials returns the keys of the named users, or of all users if there are no names.
func (c *conn) credentials(stored bool, names []string) map[string]access.UserKeys {
	if !stored {
		return c.server.auth.policy.Users
	}
	cache := c.server.backend.Book()
	if len(names) == 0 {
		return cache.Users()
	}
	users := make(map[string]access.UserKeys, len(names))
	for _, name := range names {
		users[name] = cache.User(name)
	}
	return users
}

// describeUserSCRAMCredentials lists users' SCRAM mechanisms (KIP-554). It includes their stored
// keys only for a backup that asks, by a client that could also replace them.
func describeUserSCRAMCredentials(ctx context.Context, c *conn, req *kmsg.DescribeUserSCRAMCredentialsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeUserSCRAMCredentialsResponse()
	wire.SetUTF8Users(req, resp)
	stored, err := c.storesCredentials()
	if denied := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationDescribe)); denied != nil {
		err = denied
	}
	exports := wire.AsksStoredKeys(req)
	if exports && err == nil {
		err = c.authorize(ctx, access.OnCluster(kmsg.ACLOperationAlter))
	}
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		return resp
	}
	times := make(map[string]int, len(req.Users))
	for _, u := range req.Users {
		times[u.Name]++
	}
	names := slices.Sorted(maps.Keys(times))
	users := c.credentials(stored, names)
	if len(names) == 0 {
		names = slices.Sorted(maps.Keys(users))
	}
	for _, name := range names {
		r := kmsg.NewDescribeUserSCRAMCredentialsResponseResult()
		r.User = name
		for i, mechanism := range scramMechanisms {
			if k, ok := users[name][mechanism]; ok {
				info := kmsg.NewDescribeUserSCRAMCredentialsResponseResultCredentialInfo()
				info.Mechanism, info.Iterations = int8(i+1), int32(k.Iterations)
				wire.SetSalt(req, &info, k.Salt)
				if exports && stored {
					wire.SetStoredKeys(&info, k.Text())
				}
				r.CredentialInfos = append(r.CredentialInfos, info)
			}
		}
		switch {
		case times[name] > 1:
			r.CredentialInfos = nil
			r.ErrorCode, r.ErrorMessage = c.describe(kafkatype.Errorf(kafkatype.DuplicateResource, "Cannot describe SCRAM credentials for the same user twice in a single request: %s", name))
		case len(r.CredentialInfos) == 0:
			r.ErrorCode, r.ErrorMessage = c.describe(kafkatype.Errorf(kafkatype.ResourceNotFound, "Attempt to describe a user credential that does not exist: %s", name))
		}
		resp.Results = append(resp.Results, r)
	}
	return resp
}

// alterUserSCRAMCredentials stores and deletes users' SCRAM keys (KIP-554). The client sends a
// salted password, which would suffice to authenticate, so only the keys derived from it are
// stored.
func alterUserSCRAMCredentials(ctx context.Context, c *conn, req *kmsg.AlterUserSCRAMCredentialsRequest) kmsg.Response {
	resp := kmsg.NewPtrAlterUserSCRAMCredentialsResponse()
	stored, all := c.storesCredentials()
	if all == nil && !stored {
		all = kafkatype.Errorf(kafkatype.PolicyViolation, "the users of this listener are fixed in its configuration")
	}
	if denied := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationAlter)); denied != nil {
		all = denied
	}
	times := make(map[string]int, len(req.Deletions)+len(req.Upsertions))
	for _, d := range req.Deletions {
		times[d.Name]++
	}
	for _, u := range req.Upsertions {
		times[u.Name]++
	}
	var batch fanout.Batch
	alter := func(name string, step fanout.Step) {
		n := times[name]
		if n == 0 {
			return // duplicate, already in the response
		}
		times[name] = 0
		batch.Add(name, func() (fanout.Step, error) {
			if all == nil && n > 1 {
				return nil, kafkatype.Errorf(kafkatype.DuplicateResource, "A user credential cannot be altered twice in the same request")
			}
			return step, all
		}, func(err error) {
			r := kmsg.NewAlterUserSCRAMCredentialsResponseResult()
			r.User = name
			r.ErrorCode, r.ErrorMessage = c.describe(err)
			resp.Results = append(resp.Results, r)
		})
	}
	for i := range req.Deletions {
		alter(req.Deletions[i].Name, func() error { return c.deleteCredential(ctx, &req.Deletions[i]) })
	}
	for i := range req.Upsertions {
		alter(req.Upsertions[i].Name, func() error { return c.storeCredential(ctx, &req.Upsertions[i], !wire.SetsAllMechanisms(req)) })
	}
	batch.Flush()
	return resp
}

func (c *conn) deleteCredential(ctx context.Context, d *kmsg.AlterUserSCRAMCredentialsRequestDeletion) error {
	mechanism, err := scramMechanism(d.Mechanism)
	if err != nil {
		return err
	}
	return c.server.backend.Book().AlterUser(ctx, d.Name, func(now access.UserKeys) (access.UserKeys, error) {
		if _, ok := now[mechanism]; !ok {
			return nil, kafkatype.Errorf(kafkatype.ResourceNotFound, "Attempt to delete a user credential that does not exist")
		}
		next := maps.Clone(now)
		delete(next, mechanism)
		return next, nil
	})
}

func (c *conn) storeCredential(ctx context.Context, u *kmsg.AlterUserSCRAMCredentialsRequestUpsertion, alone bool) error {
	mechanism, err := scramMechanism(u.Mechanism)
	if err != nil {
		return err
	}
	switch {
	case u.Name == "":
		return kafkatype.Errorf(kafkatype.UnacceptableCredential, "Username must not be empty")
	case u.Iterations < sasl.IterationsMin:
		return kafkatype.Errorf(kafkatype.UnacceptableCredential, "Too few iterations")
	case u.Iterations > sasl.IterationsMax:
		return kafkatype.Errorf(kafkatype.UnacceptableCredential, "Too many iterations")
	case len(u.Salt) == 0 || len(u.SaltedPassword) == 0 || len(u.Salt)+len(u.SaltedPassword) > credentialBytesMax:
		return kafkatype.Errorf(kafkatype.UnacceptableCredential, "salt and salted password must be non-empty and at most %d bytes in total", credentialBytesMax)
	}
	if err := access.ValidateUser(u.Name); err != nil {
		return kafkatype.Errorf(kafkatype.UnacceptableCredential, "%s", err)
	}
	k, err := sasl.KeysOfSalted(mechanism, u.SaltedPassword, u.Salt, int(u.Iterations))
	if err != nil {
		return err
	}
	k.Alone = alone
	// A connection that sets its own user's password continues with the new keys. If it were closed, it would miss the response,
	// and could not set the next mechanism. authenticator.watch ignores it in the meantime.
	own := c.account.Load()
	isOwn := own != nil && own.user == u.Name && c.account.CompareAndSwap(own, nil)
	var next access.UserKeys
	err = c.server.backend.Book().AlterUser(ctx, u.Name, func(now access.UserKeys) (access.UserKeys, error) {
		next = now.With(mechanism, k)
		return next, nil
	})
	if !isOwn {
		return err
	}
	if err == nil {
		own = &account{user: u.Name, mechanism: mechanism, keys: next[mechanism]}
	}
	c.account.CompareAndSwap(nil, own)
	if !c.server.auth.isCurrent(c, nil) { // another client has changed the user too
		c.close(ClosedLogin)
	}
	return err
}

// credentialBytesMax exceeds the size of any real client's salt and salted password.
const credentialBytesMax = 1024
