package console

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSharedProducerHasBoundedTopics(t *testing.T) {
	var c Console
	for range 2 {
		for i := range 2 * producedTopicsMax {
			require.Equal(t, i < producedTopicsMax, c.sharesProducer(&topic{Name: strconv.Itoa(i)}))
		}
	}
	require.Len(t, c.produced, producedTopicsMax)
}
