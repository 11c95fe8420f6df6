package alloctest

import "testing"

var kept []byte

func TestLeast(t *testing.T) {
	runs := 0
	make1MiB := func() {
		runs++
		kept = make([]byte, 1<<20)
	}
	if got := Least(2<<20, make1MiB); got < 1<<20 {
		t.Errorf("%d bytes", got)
	}
	runs = 0
	if got := Least(1<<10, make1MiB); got < 1<<20 || runs != tries {
		t.Errorf("%d bytes in %d runs", got, runs)
	}
	runs = 0
	first := func() {
		if runs++; runs == 1 {
			kept = make([]byte, 1<<20)
		}
	}
	if got := Least(1<<10, first); got > 1<<20 || runs < 2 {
		t.Errorf("%d bytes in %d runs", got, runs)
	}
}
