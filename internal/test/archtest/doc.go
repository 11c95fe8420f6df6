// Package archtest enforces the module's structure: packages import only from their own tier or a lower one, each heavy
// dependency is confined to a few packages, and the largest units stay within limits.
//
// The package contains only tests, which read the output of go list. The import rules are tables in rules_test.go, and the
// limits are in limits_test.go. A package that needs something from a higher tier declares a small interface and has it
// injected.
package archtest
