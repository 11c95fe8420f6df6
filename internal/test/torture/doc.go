// Package torture runs clients against clusters under faults, on the real clock and with new seeds.
// These tests belong to the soak; the Makefile has a target for most of them.
//
//   - TestTorture injects faults into the simulated disks, network and bucket of three nodes, then checks
//     the clients' history and the replicas' contents.
//   - TestYears accelerates the clocks of a cluster whose counters start near their limits.
//   - TestProcesses, TestStoppedProcesses and TestNetworkNamespaces run each node as a process, and
//     kill, stop or partition it.
package torture
