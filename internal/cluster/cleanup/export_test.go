package cleanup

import (
	"context"
)

type (
	CompactRequest   = compactRequest
	RemoteCompaction = remoteCompaction
)

// Wait returns the compaction's error once it has ended.
func (job *remoteCompaction) Wait() error {
	<-job.done
	return job.err
}

func (cl *Cleaner) ServeCompact(ctx context.Context, req CompactRequest) (compactReply, error) {
	return cl.serveCompact(ctx, req)
}

func (cl *Cleaner) Forget(id string, job *RemoteCompaction) { cl.compactions.forget(id, job) }

// AnyCompaction returns a compaction that another node has requested, or nil.
func (cl *Cleaner) AnyCompaction() (string, *RemoteCompaction) {
	cl.compactions.mu.Lock()
	defer cl.compactions.mu.Unlock()
	for id, job := range cl.compactions.by {
		return id, job
	}
	return "", nil
}
