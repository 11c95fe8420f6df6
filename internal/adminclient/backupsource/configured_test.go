package backupsource

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// TestConfiguredStoreKeepsAllACLs adds the ACLs of many topics, which a Book stores concurrently.
func TestConfiguredStoreKeepsAllACLs(t *testing.T) {
	t.Parallel()
	rules, set := make([]access.Rule, 5000), make(configuredSet)
	for i := range rules {
		topic := access.Resource{Type: kmsg.ACLResourceTypeTopic, Pattern: kmsg.ACLResourcePatternTypeLiteral, Name: fmt.Sprint("t", i)}
		rules[i] = access.Rule{Resource: topic, User: "bob", Host: access.AnyHost, Operation: kmsg.ACLOperationRead}
	}
	require.NoError(t, errors.Join(access.NewBook(&configuredStore{set: set}).AddRules(t.Context(), rules)...))
	require.Len(t, set, len(rules))
}
