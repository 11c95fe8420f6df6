// Package admin administers topics and nodes through metadata commands, and describes them. No
// goroutine outlives its call.
package admin
