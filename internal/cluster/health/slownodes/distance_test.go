package slownodes

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

func TestDistance(t *testing.T) {
	for name, tc := range map[string]struct {
		millis []int64
		want   []base.NodeID
	}{
		"remote minority":    {[]int64{300, 300, 1, 1, 1}, []base.NodeID{1, 2}},
		"all far apart":      {[]int64{300, 100, 100, 100, 100}, nil},
		"nearby region":      {[]int64{60, 1, 1, 1, 1}, nil},
		"unknown round trip": {[]int64{300, 1, 1, 1, 0}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c fakeCluster) {
				for id, n := range c {
					n.roundTrip.Store(tc.millis[id-1] * int64(time.Millisecond))
				}
				time.Sleep(5 * time.Second)
				require.Empty(t, c[1].Alerts(), "it may be a burst")
				time.Sleep(10 * time.Second)
				for _, n := range c {
					require.Equal(t, tc.want, n.Verdicts().Distant)
					require.Empty(t, n.sick())
					require.False(t, n.status().Measured, "the disk is probed")
				}
			})
		})
	}
}
