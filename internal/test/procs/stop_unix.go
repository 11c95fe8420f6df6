//go:build unix

package procs

import "syscall"

// Stop suspends the child with SIGSTOP until Continue is called. Its connections stay open.
func (p *Proc) Stop() error { return p.signal(syscall.SIGSTOP) }

// Continue resumes a stopped child.
func (p *Proc) Continue() error { return p.signal(syscall.SIGCONT) }
