// Package sharetype has the interface of a share partition, and its requests and results. Workers and the listener import it
// instead of package share, which runs share partitions on the store.
package sharetype
