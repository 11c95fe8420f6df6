package queueadmin

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/topic/catalog"
)

func TestDefaultDeadLetterTopicsDiffer(t *testing.T) {
	long, seen := strings.Repeat("x", catalog.TopicNameBytesMax), make(map[string]bool)
	for _, group := range []string{"a_b", "a/b", "a:b", long + "1", long + "2"} {
		name := DefaultDeadLetterTopic(group)
		require.Regexp(t, `^dlq\.[\w-]{1,245}$`, name)
		require.False(t, seen[name], name)
		seen[name] = true
	}
	require.True(t, seen["dlq.a_b"])
}
