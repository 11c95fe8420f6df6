package goroutine

import "testing"

func BenchmarkLabel(b *testing.B) {
	l := NewLabels("dir")
	done := make(chan struct{})
	go func() {
		defer close(done)
		for b.Loop() {
			l.Set(Append)
		}
	}()
	<-done
}
