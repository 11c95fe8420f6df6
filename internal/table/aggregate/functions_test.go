package aggregate

import (
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/leatlog/leat/internal/engine"
)

func TestCanKeep(t *testing.T) {
	type counts map[string]int
	type event struct {
		engine.Record
		Items []struct{ Counts map[string]int }
		Next  *event
	}
	for _, c := range []struct {
		row, record any
		want        bool
	}{
		{struct{ Last time.Time }{}, event{}, false},
		{map[string]float64{}, event{}, false},
		{[]string{}, event{}, false},
		{[]string{}, struct{ Value any }{}, true},
		{[]byte{}, event{}, true},
		{[1]counts{}, event{}, true},
		{map[string]counts{}, event{}, true},
		{struct{ First *int }{}, event{}, true},
		{[]any{}, event{}, true},
	} {
		assert.Equal(t, c.want, canKeep(reflect.TypeOf(c.row), reflect.TypeOf(c.record)), "%T of %T", c.row, c.record)
	}
}
