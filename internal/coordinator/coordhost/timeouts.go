package coordhost

import "time"

// Stretch is engine.GroupBackend.Stretch.
func (g *Groups) Stretch(timeout time.Duration) time.Duration { return g.o.Backend.Stretch(timeout) }
