//go:build wine

package main

import _ "unsafe" // for go:linkname, which needs -ldflags=-checklinkname=0

// Wine 8 lacks the call that os.RemoveAll uses. This selects Go's code for older versions of Windows.
//
//go:linkname deleteFallback internal/syscall/windows.TestDeleteatFallback
var deleteFallback bool

func init() { deleteFallback = true }
