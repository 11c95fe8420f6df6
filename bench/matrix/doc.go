// Package matrix looks for slow corners. It times each feature through each interface, with the default config, at a usual
// size and at ten times that. It prints each time as a ratio to a floor, worst first:
//
//	make matrix
//
// A floor is the simplest call that moves the same data through the same interface, timed in the same run.
//
// The interfaces "dialed" and "three nodes" run on a virtual clock, with round trips of 1 ms and, on the nodes, fsyncs of 1 ms.
// Their times therefore count waits and no CPU time, and their sizes are a tenth of the others.
//
// The variable MATRIX is a regular expression for "interface/scale/feature", such as 'embedded/1x/Index'.
package matrix
