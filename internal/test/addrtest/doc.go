// Package addrtest gives tests addresses to listen on that they have to know before.
package addrtest
