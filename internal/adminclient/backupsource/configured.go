package backupsource

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// configuredSet holds the configs, ACLs, quotas and users of a backup.
type configuredSet map[raftmeta.Resource]map[string]string

// configuredStore is an access.Store that writes to a configuredSet.
type configuredStore struct {
	mu  sync.Mutex
	set configuredSet
}

func (c *configuredStore) ConfigsChanged() <-chan struct{} { return nil }

func (c *configuredStore) Configured(r raftmeta.Resource) map[string]string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.set[r]
}

func (c *configuredStore) ConfigSet() (set raftmeta.ConfigSet) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for r, configs := range c.set {
		set = set.With(r, configs)
	}
	return set
}

func (c *configuredStore) AlterConfigured(_ context.Context, r raftmeta.Resource, fn func(map[string]string) (map[string]string, error)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	next, err := fn(c.set[r])
	if err == nil && len(next) > 0 {
		c.set[r] = next
	}
	return err
}

// readConfigured reads group configs, ACLs, quotas, the offset retention and, if asked to, users.
// Data that leat cannot store is recorded in leftOut. Any other failure is an error.
func (s *Source) readConfigured(ctx context.Context) error {
	type result struct {
		set              configuredSet
		offsetsRetention int64
		policy           map[string]string
		retentionChosen  bool
		protection       protection
		omissions
	}
	read := func(ctx context.Context) (result, error) {
		r := result{set: make(configuredSet)}
		cache := access.NewBook(&configuredStore{set: r.set})
		var denials []error
		for _, part := range []struct {
			what string
			key  kmsg.Key
			add  func() error
		}{
			{"group configs", kmsg.DescribeConfigs, func() error { return s.addGroups(ctx, r.set) }},
			{"state of share groups", kmsg.ListGroups, func() error { return s.hiddenQueues(ctx) }},
			{"ACLs", kmsg.DescribeACLs, func() error { return s.addRules(ctx, cache) }},
			{"quotas", kmsg.DescribeClientQuotas, func() error { return s.addQuotas(ctx, cache) }},
			{"authentication and encryption", kmsg.DescribeConfigs, func() (err error) {
				r.protection, err = s.readProtection(ctx)
				return err
			}},
			{"whether the default retention was chosen", kmsg.DescribeConfigs, func() (err error) {
				r.retentionChosen, err = s.readRetentionChosen(ctx)
				return err
			}},
			{"offsets.retention.minutes, so committed offsets expire only if the restored broker sets it", kmsg.DescribeConfigs, func() (err error) {
				r.offsetsRetention, err = s.readOffsetsRetention(ctx)
				if err != nil {
					r.offsetsRetention = math.MaxInt32
					return err
				}
				r.policy, err = s.readPolicy(ctx)
				return err
			}},
		} {
			switch err := part.add(); {
			case err == nil:
			case denied(err):
				denials = append(denials, err)
			case errors.Is(err, errors.ErrUnsupported):
				r.leftOut = append(r.leftOut, fmt.Sprintf("%s: %v", part.what, err))
				if part.key != kmsg.DescribeConfigs { // a broker that cannot describe a config does not have it
					r.lost = append(r.lost, part.what)
				}
			case !s.lacks(ctx, part.key, err):
				return r, fmt.Errorf("%s: %w", part.key.Name(), err)
			case part.key == kmsg.DescribeACLs:
				r.unread = append(r.unread, raftmeta.ResourceRules)
			case part.key == kmsg.DescribeClientQuotas:
				r.unread = append(r.unread, raftmeta.ResourceQuota)
			}
		}
		if len(denials) > 0 {
			return r, missingACLs(denials)
		}
		if s.o.Users {
			return r, s.addUsers(ctx, r.set)
		}
		return r, nil
	}
	var r result
	retried := false
	err := s.retry(ctx, func(ctx context.Context) (err error) {
		if retried { // a listed broker may have been fenced
			if _, err := s.list(ctx, nil); err != nil {
				return err
			}
		}
		retried = true
		r, err = readTwice("ACLs, quotas or configs", func() (result, error) { return read(ctx) })
		return err
	})
	if err != nil {
		return err
	}
	s.configured, s.protection, s.defaults.RetentionChosen = nil, r.protection, r.retentionChosen
	for resource, configs := range r.set {
		s.configured = append(s.configured, backup.Configured{Kind: resource.Kind, Name: resource.Name, Configs: configs})
	}
	s.defaults.OffsetsRetentionMinutes, s.defaults.Policy = r.offsetsRetention, r.policy
	s.omissions = r.omissions
	if !s.o.Users {
		s.noteUsers(ctx)
	}
	return nil
}

// missingACLs returns an error that names the ACLs for the denied requests of readConfigured.
func missingACLs(denials []error) error {
	var on, resources []string
	all := errors.Join(denials...)
	if errors.Is(all, kerr.ClusterAuthorizationFailed) {
		on, resources = append(on, "the cluster"), append(resources, "cluster")
	}
	if errors.Is(all, kerr.GroupAuthorizationFailed) {
		on, resources = append(on, "all groups"), append(resources, "'group:*'")
	}
	return fmt.Errorf("backup requires the describe-configs ACL on %s (leat acl allow USER describe-configs %s): %w",
		strings.Join(on, " and "), strings.Join(resources, " "), denials[0])
}

// protection is how the source keeps its data private.
type protection struct {
	authentication access.Authentication
	encrypted      bool
}

// readProtection returns the strongest protection of the brokers.
func (s *Source) readProtection(ctx context.Context) (p protection, _ error) {
	for _, node := range s.Brokers() {
		values, err := adminclient.OwnProperties(ctx, s.client, node, properties.Authentication, properties.Encrypted, "listeners")
		if err != nil {
			return p, fmt.Errorf("broker %d: %w", node, err)
		}
		var a access.Authentication
		if text, ok := values[properties.Authentication]; ok {
			if err := json.Unmarshal([]byte(text), &a); err != nil {
				return p, fmt.Errorf("broker %d: %s: %w", node, properties.Authentication, err)
			}
		} else if strings.Contains(values["listeners"], "SASL_") { // Kafka, or an earlier release
			a.Mode = access.AuthAccess
		}
		if a.Outranks(p.authentication) || p.authentication.Mode == "" {
			p.authentication = a
		}
		p.encrypted = p.encrypted || values[properties.Encrypted] == "true"
	}
	return p, nil
}

// withQueueTopics returns the configs with the topics that queues remember. DescribeConfigs hides those, so they are
// derived from the queues' state.
func (s *Source) withQueueTopics() []backup.Configured {
	all, attached := slices.Clone(s.configured), s.queues.Attached()
	for i, c := range all {
		if c.Kind != raftmeta.ResourceGroup {
			continue
		}
		all[i].Configs = maps.Clone(c.Configs)
		for t, partitions := range attached[c.Name] {
			queueadmin.RememberTopic(all[i].Configs, t.Name, t.ID, partitions)
		}
	}
	return all
}

// readPolicy returns the deletion policy if all brokers report the same. Otherwise a restore derives it from the other defaults.
func (s *Source) readPolicy(ctx context.Context) (policy map[string]string, err error) {
	var common string
	for i, node := range s.Brokers() {
		values, err := adminclient.OwnProperties(ctx, s.client, node, properties.Policy)
		if err != nil {
			return nil, fmt.Errorf("broker %d: %w", node, err)
		}
		if text := values[properties.Policy]; i == 0 {
			common = text
		} else if text != common {
			return nil, nil
		}
	}
	if common != "" {
		err = json.Unmarshal([]byte(common), &policy)
	}
	return policy, err
}

// addUsers adds the SCRAM credentials of all users. It fails rather than omit any.
func (s *Source) addUsers(ctx context.Context, set configuredSet) error {
	req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	wire.AskStoredKeys(req)
	resp, err := req.RequestWith(ctx, s.client)
	if err == nil {
		err = adminclient.Annotate(kerr.ErrorForCode(resp.ErrorCode), wire.String(resp.ErrorMessage), "users")
	}
	if denied(err) {
		return fmt.Errorf("--users requires the alter ACL on the cluster (leat acl allow USER alter cluster): %w", err)
	} else if err != nil {
		return err
	}
	for _, r := range resp.Results {
		if err := adminclient.Annotate(kerr.ErrorForCode(r.ErrorCode), wire.String(r.ErrorMessage), "user %q", r.User); err != nil {
			return err
		}
		keys := make(map[string]string)
		for _, info := range r.CredentialInfos {
			text, ok := wire.StoredKeys(&info)
			if !ok {
				return fmt.Errorf("--users: %w: %w", errors.ErrUnsupported, ErrNoCredentials)
			}
			if _, err := access.ParseKeys(text); err != nil {
				return fmt.Errorf("user %q: %w", r.User, err)
			}
			keys[kadm.ScramMechanism(info.Mechanism).String()] = text
		}
		set[raftmeta.Resource{Kind: raftmeta.ResourceUser, Name: r.User}] = keys
	}
	return nil
}

// noteUsers records in omissions that SCRAM users, if there are any, are not backed up.
func (s *Source) noteUsers(ctx context.Context) {
	ctx, cancel := s.o.WithTimeout(ctx)
	defer cancel()
	users, err := s.adm.DescribeUserSCRAMs(ctx)
	if err != nil || len(users) > 0 {
		s.unread = append(s.unread, raftmeta.ResourceUser)
	}
	if err != nil && !s.lacks(ctx, kmsg.DescribeUserSCRAMCredentials, err) {
		s.leftOut = append(s.leftOut, fmt.Sprintf("users: %v", err))
	} else if len(users) > 0 {
		s.leftOut = append(s.leftOut, fmt.Sprintf("%d users: --users includes the credentials of leat's users; otherwise recreate them with \"leat user\"", len(users)))
	}
}

// denied reports whether err is a cluster or group authorization failure.
func denied(err error) bool {
	return errors.Is(err, kerr.ClusterAuthorizationFailed) || errors.Is(err, kerr.GroupAuthorizationFailed)
}

// lacks reports whether a request failed because the brokers do not have the feature, or have disabled it.
func (s *Source) lacks(ctx context.Context, key kmsg.Key, err error) bool {
	if code := new(kerr.Error); errors.As(err, &code) {
		return code == kerr.SecurityDisabled || code == kerr.UnsupportedVersion
	}
	return adminclient.LacksAPI(ctx, s.client, key)
}

// unsupported joins errs, which concern data that leat cannot store, and wraps them in
// errors.ErrUnsupported.
func unsupported(errs []error) error {
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("%w: %w", errors.ErrUnsupported, err)
	}
	return nil
}

// groupNames returns the groups that exist, and those that have only configs if the brokers list them.
func (s *Source) groupNames(ctx context.Context) ([]string, error) {
	names, err := s.o.GroupNames(ctx, s.client)
	if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrListConfigResourcesRequest()
	req.ResourceTypes = []int8{int8(kmsg.ConfigResourceTypeGroupConfig)}
	resp, err := req.RequestWith(ctx, s.client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
		for _, r := range resp.ConfigResources {
			if resp.Version > 0 { // version 0 lists client metrics
				names = append(names, r.Name)
			}
		}
	}
	if err != nil && !denied(err) && !s.lacks(ctx, kmsg.ListConfigResources, err) { // readProtection needs the same ACL
		return nil, err
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

func (s *Source) addGroups(ctx context.Context, set configuredSet) error {
	names, err := s.groupNames(ctx)
	if err != nil || len(names) == 0 {
		return err
	}
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range names {
		r := kmsg.NewDescribeConfigsRequestResource()
		r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeGroupConfig, name
		req.Resources = append(req.Resources, r)
	}
	resp, err := req.RequestWith(ctx, s.client)
	if err != nil {
		return err
	}
	if missing := len(names) - len(resp.Resources); missing > 0 {
		return fmt.Errorf("%d of %d groups: %w", missing, len(names), adminclient.ErrNoResult)
	}
	slices.SortFunc(resp.Resources, func(a, b kmsg.DescribeConfigsResponseResource) int {
		return cmp.Compare(a.ResourceName, b.ResourceName)
	})
	var leftOut []error
	for _, r := range resp.Resources {
		switch err := adminclient.Annotate(kerr.ErrorForCode(r.ErrorCode), wire.String(r.ErrorMessage), "group %q", r.ResourceName); {
		case errors.Is(err, kerr.InvalidRequest): // groups have no configs before Kafka 4
			leftOut = append(leftOut, unsupported([]error{err}))
		case err != nil:
			return err
		}
		own := make(map[string]string)
		for _, c := range r.Configs {
			if c.Source == kmsg.ConfigSourceGroupConfig && c.Value != nil {
				own[c.Name] = *c.Value
			}
		}
		if len(own) > 0 {
			set[raftmeta.Resource{Kind: raftmeta.ResourceGroup, Name: r.ResourceName}] = own
		}
	}
	return errors.Join(leftOut...)
}

func (s *Source) addRules(ctx context.Context, cache *access.Book) error {
	rules, err := accessadmin.Rules(ctx, s.client, accessadmin.AnyRule())
	if err != nil {
		return err
	}
	return unsupported(cache.AddRules(ctx, rules))
}

func (s *Source) addQuotas(ctx context.Context, cache *access.Book) error {
	quotas, err := s.adm.DescribeClientQuotas(ctx, false, nil)
	if err != nil {
		return err
	}
	var errs []error
	for _, q := range quotas {
		var e access.QuotaEntity
		for _, c := range q.Entity {
			errs = append(errs, e.Add(c.Type, c.Name))
		}
		limits := make(map[access.QuotaKey]*float64)
		for _, v := range q.Values {
			key, err := e.ParseQuota(v.Key, &v.Value)
			errs = append(errs, err)
			if err == nil {
				limits[key] = &v.Value
			}
		}
		errs = append(errs, cache.AlterQuotas(ctx, e, limits))
	}
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	slices.SortFunc(errs, func(a, b error) int { return cmp.Compare(a.Error(), b.Error()) }) // for readTwice
	return unsupported(errs)
}
