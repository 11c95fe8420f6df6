package standalone

import (
	"crypto/rand"
	"time"
)

// A standalone Log has no peers to compare itself with, or to leave its work to.

// NewWorkerID implements engine.Queues.
func (e *Engine) NewWorkerID() string { return rand.Text() }

// Sickness implements engine.Queues.
func (e *Engine) Sickness() (sick, hung bool, changed <-chan struct{}) { return false, false, nil }

// Stretch implements engine.GroupBackend.
func (e *Engine) Stretch(timeout time.Duration) time.Duration { return timeout }
