//go:build !linux

package localuser

import "errors"

func userAt(_, _ string) (uint32, error) { return 0, errors.ErrUnsupported }
