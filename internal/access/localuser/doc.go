// Package localuser gives a loopback port without authentication the same users as a private directory: the user of this
// process, and root.
//
// Both ends of a loopback connection are sockets of the same kernel, and Linux tells every process which user has created a
// socket. Other systems do not, so they admit every local user.
package localuser
